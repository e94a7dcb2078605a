"""Worlds with a conflict over an address."""

from ringipam.api.cluster import Rejoin, RemovePeers
from ringipam.api.leases import ClaimAddress, Leased
from sim.assembly import World
from support.holders import in_doubt
from support.verbs import answer, cut_off
from support.worlds import allocate, world_of


def conflict() -> tuple[World, int]:
    """h2 was removed by mistake, and h1 has issued an address of its containers again. Then h2 is cut off again."""
    world = world_of(address_range="10.0.0.0/27", checked=False)
    [lease] = allocate(world, "h2", ["stays"])
    cut_off(world, "h2", run_ms=12_000)
    answer(world, "h1", RemovePeers((world.hosts["h2"].settings.peer,), 10_000, off=True))
    world.run_for(35_000)
    assert isinstance(answer(world, "h1", ClaimAddress("moves", lease.at, 27, 10_000)), Leased)
    world.network.mend_all()
    world.run_for(12_000)
    answer(world, "h2", Rejoin())
    world.run_for(12_000)
    assert in_doubt(world, "h1") == in_doubt(world, "h2") == [str(lease.address)]
    cut_off(world, "h2", run_ms=12_000)
    return world, lease.at


def remove(world: World, host: str) -> None:
    answer(world, "h1", RemovePeers((world.hosts[host].settings.peer,), 10_000, off=True))
