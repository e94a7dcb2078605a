"""A block whose addresses a container engine issues serves nobody else, until the engine has given it up (S42)."""

import pytest
from support.holders import leased
from support.verbs import answer, lose_disk, refusal
from support.worlds import SOON_MS, with_old_host, world_of

from ringipam.api.cluster import Leave, Rejoin, RemovePeers
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Reconcile, Release
from ringipam.api.request import Verb
from ringipam.core.holders import book
from ringipam.errors import InUseError, NoSpaceError, RequestError
from ringipam.model.address import Cidr
from ringipam.model.lease import RETURNED_BY, Lease
from sim.assembly import World

COMMAND = "ringipam podman remove web"


def lend(world: World) -> Lease:
    return leased(answer(world, "h2", AllocateBlock("podman:web", 28, None, 5_000, {RETURNED_BY: COMMAND})))


def leases(world: World) -> list[Lease]:
    return list(world.hosts["h2"].disk.durable.leases.values())


@pytest.mark.parametrize("verb", [Leave(5_000), Leave(5_000, drop_leases=True), Release("podman:web")], ids=repr)
def test_nothing_ends_it_but_a_release_by_its_number(verb: Verb) -> None:
    world = world_of(3)
    block = lend(world)

    error = refusal(world, "h2", verb, RequestError)
    answer(world, "h2", Reconcile(frozenset(), 0))

    assert f"{block.subnet} by itself: first run `{COMMAND}`" in error.message
    assert leases(world) == [block]
    answer(world, "h2", Release("podman:web", lease=block.lease))
    answer(world, "h2", Leave(20_000))


def test_a_removed_host_does_not_drop_it_when_it_rejoins() -> None:
    world = world_of(3)
    block = lend(world)
    world.crash("h2")
    world.run_for(30_000)
    answer(world, "h1", RemovePeers(("h2",), 20_000, off=True))
    world.restart("h2")
    world.run_for(SOON_MS)

    error = refusal(world, "h2", Rejoin(drop_leases=True), RequestError)

    assert COMMAND in error.message
    assert leases(world) == [block]
    answer(world, "h2", Release("podman:web", lease=block.lease))
    answer(world, "h2", Rejoin(drop_leases=True))


@pytest.mark.parametrize("host", ["h1", "h2"])
@pytest.mark.parametrize("prefix_len", [28, 29])
def test_no_request_gets_an_address_of_it_by_naming_it(host: str, prefix_len: int) -> None:
    world = world_of(3)
    block = lend(world)
    subnet = Cidr(block.at, prefix_len)

    refusal(world, host, Allocate("vm", subnet, 5_000), NoSpaceError)
    refusal(world, host, ClaimAddress("vm", block.at + 2, prefix_len, 5_000), InUseError, "podman:web")

    answer(world, "h2", Release("podman:web", lease=block.lease))
    assert answer(world, host, Allocate("vm", subnet, 5_000)).lease.at in block.span


def test_the_error_names_the_block() -> None:
    world = world_of(3)

    refusal(world, "h2", Allocate("vm", lend(world).block, 5_000), NoSpaceError, "in the block of podman:web")


def test_a_lease_that_the_release_before_has_issued_inside_it_stays(monkeypatch: pytest.MonkeyPatch) -> None:
    world = world_of(3, checked=False)
    block = lend(world)
    verb = Allocate("vm", block.block, 5_000)
    with monkeypatch.context() as before:
        before.setattr(book, "is_open", lambda block: True)
        inside = answer(world, "h2", verb).lease
    world.run_for(SOON_MS)

    lose_disk(world, "h2", run_ms=15_000)

    assert {lease.lease for lease in leases(world)} == {block.lease, inside.lease}
    assert answer(world, "h2", verb).lease.lease == inside.lease


@pytest.mark.long
def test_a_host_of_the_release_before_gets_no_address_of_it() -> None:
    world = with_old_host()
    block = lend(world)

    refusal(world, "h3", Allocate("vm", block.block, 5_000), NoSpaceError)
    refusal(world, "h3", ClaimAddress("vm", block.at + 2, 28, 5_000), InUseError)
