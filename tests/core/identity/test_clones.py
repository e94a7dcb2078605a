"""Clones of a template whose daemon ran before there was a ring become hosts of their own (safety.md S13)."""

from dataclasses import replace

import pytest
from support.verbs import answer, submit

from ringipam.api.cluster import Prime
from ringipam.api.leases import Allocate, Leased
from ringipam.core.settings import name_of
from sim.assembly import World

CLONES = "h1", "h2", "h3"


def clones_of_a_template(seed: int) -> World:
    """Five hosts, three of them with a copy of one disk, on which an election has begun."""
    world = World(
        seed=seed, hosts=5, address_range="10.0.0.0/24", init="consensus=5", copies=1, start=False, checked=False
    )
    template = world.hosts["h1"]
    template.start()
    submit(world, "h1", Prime(20_000))
    world.run_for(5_000)
    world.crash("h1")
    for name in CLONES[1:]:
        host = world.hosts[name]
        host.disk.durable = template.disk.read()
        host.settings = replace(host.settings, peer=template.settings.peer)
    return world


def rings(world: World) -> set[str]:
    return {ring for host in world.hosts.values() if (ring := host.disk.durable.meta.get("cluster"))}


def test_clones_form_a_ring_without_anybodys_help() -> None:
    world = clones_of_a_template(0)
    for host in world.hosts.values():
        host.start()
    world.run_for(10_000)

    found = [answer(world, name, Allocate(f"on-{name}", None, 40_000)) for name in world.hosts]

    assert all(isinstance(one, Leased) for one in found), found
    assert len({host.settings.peer for host in world.hosts.values()}) == 5


@pytest.mark.long
@pytest.mark.parametrize("seed", range(12))
def test_clones_never_form_two_rings(seed: int) -> None:
    """A proposer would count a host twice if that gave one promise under two names."""
    world = clones_of_a_template(seed)
    rng = world.stream("clones")
    for host in world.hosts.values():
        world.loop.after(rng.below(8_000), world.restart, host.name)
    found: set[str] = set()
    for _ in range(40):
        one, other = rng.shuffled(list(world.hosts))[:2]
        match rng.below(4):
            case 0:
                world.cut(one, other)
            case 1:
                world.network.mend_all()
            case 2 if world.hosts[one].up:
                world.crash(one)
                world.loop.after(rng.below(3_000), world.restart, one)
            case _:
                if world.hosts[one].up:
                    submit(world, one, Prime(20_000))
        world.run_for(rng.below(2_000))
        found |= rings(world)
    world.network.mend_all()
    world.run_for(30_000)

    assert len(found | rings(world)) <= 1
    assert {name_of(host.settings.peer) for host in world.hosts.values()} == {"h1", "h4", "h5"}
