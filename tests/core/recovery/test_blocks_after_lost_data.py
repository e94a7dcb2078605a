"""A block and the containers in it keep their addresses when their host has lost data."""

from collections.abc import Sequence

import pytest
from support.holders import allocate_all, lease_for
from support.solo import ip
from support.two_rings import give_up, two_rings
from support.verbs import answer, refusal
from support.worlds import SOON_MS, leases_on, world_of

from ringipam.api.cluster import RemovePeers, Resolve
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Release
from ringipam.api.request import Verb
from ringipam.errors import RequestError, RequestTimeoutError
from ringipam.model.address import address_text, parse_cidr
from ringipam.model.forming import parse_init
from ringipam.model.lease import Lease
from sim.assembly import World

pytestmark = pytest.mark.long


BLOCK = AllocateBlock("net", 28, None, 5_000)


def issued_twice(before: Sequence[Verb], after: Sequence[Verb]) -> tuple[World, list[Lease], str]:
    """The disk of h2 goes back, and it issues again while it is cut off. Returns the first leases and the old peer."""
    world = world_of(checked=False)
    host = world.hosts["h2"]
    earlier, peer = host.disk.read(), host.settings.peer
    first = [lease_for(world, "h2", verb) for verb in before]
    world.run_for(SOON_MS)
    world.crash("h2")
    world.went_back(host, earlier, "its disk was put back")
    for other in ("h1", "h3", "h4"):
        world.cut("h2", other)
    world.restart("h2")
    world.run_for(5_000)
    for verb in after:
        lease_for(world, "h2", verb)
    world.network.mend_all()
    world.run_for(25_000)
    return world, first, peer


def test_forgotten_containers_keep_their_addresses_in_a_block_that_was_made_again() -> None:
    c1, c2, new = (Allocate(holder, parse_cidr("10.0.0.64/28"), 5_000) for holder in ("c1", "c2", "new"))
    world, _, _ = issued_twice([BLOCK, c1, c2], [BLOCK, new])

    answer(world, "h2", Release("new"))

    assert leases_on(world, "h2") == {"net", "c1", "c2"}


def test_a_forgotten_container_keeps_both_of_its_addresses() -> None:
    interfaces = [Allocate("pod", None, 5_000, labels={"if": name}, same=("if",)) for name in ("eth0", "eth1")]
    world, first, _ = issued_twice(interfaces, [Allocate(holder, None, 5_000) for holder in ("n1", "n2")])

    for holder in ("n1", "n2"):
        answer(world, "h2", Release(holder))

    assert sorted(world.hosts["h2"].disk.durable.leases) == [lease.lease for lease in first]


def test_a_forgotten_block_in_conflict_outlives_the_removal_of_the_old_peer() -> None:
    world, [block], peer = issued_twice([BLOCK], [Allocate("new", None, 5_000)])

    answer(world, "h1", RemovePeers((peer,), 10_000, off=True))
    world.run_for(40_000)

    assert not {*map(address_text, range(*block.span))} & allocate_all(world, *world.hosts).keys()


def block_taken_over(*, is_released: bool) -> World:
    """A container of the ring that stays has an address in a block of h5. Its host is cut off when h5 takes that."""
    world, _ = two_rings()
    block = parse_cidr("10.0.0.12/30")
    lease_for(world, "h2", ClaimAddress("stays", ip("10.0.0.13"), 27, 9_000))
    lease_for(world, "h5", AllocateBlock("net", 30, block, 9_000))
    give_up(world)
    world.run_for(20_000)
    if is_released:
        answer(world, "h2", Release("stays"))
    world.network.cut_between(["h2"], sorted(world.hosts.keys() - {"h2"}))
    answer(world, "h5", Resolve(*block.range, take=True))
    world.run_for(60_000)
    return world


def test_s34_a_block_that_is_taken_over_issues_no_address_before_the_other_host_was_heard() -> None:
    world = block_taken_over(is_released=False)
    inside = ClaimAddress("new", ip("10.0.0.13"), 30, 5_000, is_new=True)
    refusal(world, "h5", inside, RequestTimeoutError)

    world.network.mend_all()
    world.run_for(90_000)

    refusal(world, "h5", inside, RequestTimeoutError)  # it still has the address


def test_a_block_that_is_taken_over_issues_its_addresses_once_the_other_host_has_not_objected() -> None:
    world = block_taken_over(is_released=True)

    world.network.mend_all()
    world.run_for(90_000)

    assert lease_for(world, "h5", ClaimAddress("new", ip("10.0.0.13"), 30, 5_000, is_new=True))


def test_s34_a_block_that_is_taken_over_also_waits_for_a_host_that_only_its_former_owner_has_heard() -> None:
    world, _ = two_rings()
    block, address, h2 = parse_cidr("10.0.0.12/30"), ip("10.0.0.13"), world.hosts["h2"]
    lease_for(world, "h2", ClaimAddress("stays", address, 27, 9_000))
    lease_for(world, "h5", AllocateBlock("net", 30, block, 9_000))
    world.run_for(SOON_MS)
    old = h2.settings.peer
    world.crash("h2")
    world.lose_disk(h2, parse_init("observer", ()))
    world.restart("h2")
    world.run_for(20_000)
    give_up(world)
    answer(world, "h1", RemovePeers((old,), 10_000, off=True))
    world.run_for(20_000)
    assert world.owner_of("10.0.0.13") == "h1"
    world.crash("h2")

    answer(world, "h5", Resolve(*block.range, take=True))
    world.run_for(90_000)

    refusal(world, "h5", ClaimAddress("new", address, 30, 5_000, is_new=True), RequestTimeoutError)


def test_a_block_is_not_taken_over_while_a_user_has_an_address_in_it() -> None:
    world, _ = two_rings()
    user = lease_for(world, "h2", ClaimAddress("user:ann", ip("10.0.0.13"), 27, 9_000))
    lease_for(world, "h5", AllocateBlock("net", 30, parse_cidr("10.0.0.12/30"), 9_000))
    give_up(world)
    world.run_for(20_000)

    refusal(world, "h5", Resolve(*user.span, take=True), RequestError, "user:ann and net both have")
