"""A host gives its own addresses to no container, also if it has not told them to the others (S37)."""

from __future__ import annotations

from holders import allocate_all, answer, leased
from solo import ip

from ringipam.api.host import LookAround
from ringipam.api.leases import Allocate, ClaimAddress, Leased, Release
from ringipam.core.space.needs import OWN
from ringipam.core.wire.gossip import CompareMembers
from ringipam.errors import InUseError
from ringipam.model.address import address_text
from sim.cluster import World


def test_not_to_the_request_that_forms_the_ring() -> None:
    world = World(checked=False)
    answer(world, "h1", LookAround((), (), {ip("10.0.0.1"): OWN}, {}))

    assert leased(answer(world, "h1", Allocate("first", None, 20_000))).at == ip("10.0.0.2")


def test_nor_if_it_has_more_than_it_can_tell() -> None:
    world = World(hosts=1, address_range="10.100.100.0/23", init="alone", checked=False)
    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    own = range(ip("10.100.100.3"), ip("10.100.101.200"), 2)
    answer(world, "h1", LookAround((), (), dict.fromkeys(own, OWN), {}))
    world.run_for(7_000)

    assert not {*map(address_text, own)} & allocate_all(world, "h1").keys()


def test_each_host_can_claim_an_address_that_several_have() -> None:
    """Such as the gateway on the bridge of each. No host is sent to another one."""
    world, address = World(checked=False), ip("10.0.0.9")
    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    for host in world.hosts:
        answer(world, host, LookAround((), (), {address: OWN}, {}))
    world.run_for(12_000)

    for host in world.hosts:
        leased(answer(world, host, ClaimAddress("gateway", address, 24, 5_000)))
        answer(world, host, Release("gateway"))


def test_a_host_that_was_down_gets_no_address_of_another_one_before_it_has_heard_of_that() -> None:
    """The grant can be faster than the comparison of documents, above all if there are many."""
    world, address = World(checked=False), ip("10.0.0.9")
    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    world.run_for(5_000)
    world.crash("h3")
    answer(world, "h2", LookAround((), (), {address: OWN}, {}))
    world.run_for(20_000)

    world.restart("h3")
    for _ in range(4):
        world.network.drop_next(CompareMembers)

    fixed = ClaimAddress("fixed", address, 24, 20_000, class_="container", is_new=True)
    assert not isinstance(answer(world, "h3", fixed), Leased)
    assert isinstance(answer(world, "h3", fixed), InUseError)
