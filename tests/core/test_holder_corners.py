"""An address keeps its one holder in the corners of blocks and devices."""

from __future__ import annotations

from dataclasses import replace

from holders import answer, leased
from solo import ip

from ringipam.api.cluster import Apply
from ringipam.api.leases import Allocate, ClaimAddress, Leased, Release
from ringipam.model.plan import Plan, Pool
from sim.cluster import World

DEVICE = ClaimAddress("db", ip("10.0.0.35"), 24, 5_000)


def namesakes() -> World:
    """h2 and h3 have one name, and a device was claimed on h2."""
    world = World(hosts=3, copies=2, address_range="10.0.0.0/24", init="consensus=3", checked=False, start=False)
    world.hosts["h3"].settings = replace(world.hosts["h3"].settings, peer="h2.00000000beef")
    for host in world.hosts.values():
        host.start()
    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    answer(world, "h1", Apply(Plan(pool={"fixed": Pool("10.0.0.32/28", managed=False)})))
    world.run_for(25_000)
    leased(answer(world, "h2", DEVICE))
    world.run_for(3_000)
    return world


def test_a_container_does_not_get_the_address_of_a_device_of_a_host_with_the_same_name() -> None:
    assert leased(answer(namesakes(), "h3", Allocate("db", None, 5_000))).at != DEVICE.address


def test_nor_does_its_release_end_that_device() -> None:
    world = namesakes()

    answer(world, "h3", Release("db"))

    assert not isinstance(answer(world, "h1", ClaimAddress("other", DEVICE.address, 24, 5_000)), Leased)
