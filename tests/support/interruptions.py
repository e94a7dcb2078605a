"""Worlds in which a command was interrupted."""

from ringipam.api.cluster import RemovePeers
from sim.assembly import World
from support.verbs import cut_off, submit, until
from support.worlds import world_of


def small_world(hosts: int = 4) -> World:
    return world_of(hosts, address_range="10.0.0.0/27", checked=False)


def about_to_announce(world: World) -> World:
    """h1 is storing the removal of h3."""
    world.crash("h3")
    world.run_for(20_000)
    target, h1 = world.hosts["h3"].settings.peer, world.hosts["h1"]
    submit(world, "h1", RemovePeers((target,), 20_000, off=True))
    until(world, lambda: h1.peer.state.members.gone(target), 10_000)
    return world


def removed_unannounced(world: World) -> World:
    """h1 has stored the removal of h3, and has failed before anybody heard of it."""
    about_to_announce(world)
    cut_off(world, "h1")
    world.run_for(500)
    world.crash("h1")
    world.network.mend_all()
    return world
