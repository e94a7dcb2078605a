"""Worlds in which a host has lost its disk."""

from ringipam.api.leases import Allocate, Leased
from sim.assembly import World
from support.verbs import answer
from support.worlds import SOON_MS, world_of

OTHERS = "h1", "h3", "h4"


def user_forgotten() -> tuple[World, Leased]:
    """The disk of h2 was put back to before it gave a user an address. It is running again, and is cut off."""
    world = world_of(checked=False)
    host = world.hosts["h2"]
    earlier = host.disk.read()
    users = answer(world, "h2", Allocate("user:eve", None, 5_000))
    assert isinstance(users, Leased)
    world.run_for(SOON_MS)
    world.crash("h2")
    world.went_back(host, earlier, "its disk was put back")
    for other in OTHERS:
        world.cut("h2", other)
    world.restart("h2")
    world.run_for(5_000)
    return world, users
