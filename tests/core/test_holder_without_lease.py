"""An old disk issues an address again. `conflicts` names the first holder until it has stopped using it."""

from __future__ import annotations

import pytest
from holders import answer, in_doubt, leased
from test_replicas import world_of

from ringipam.api.cluster import Resolve
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Leases, Release
from ringipam.api.request import Verb
from ringipam.api.views import ShowConflicts
from ringipam.model.attachment import INTERFACE
from ringipam.model.lease import ANONYMOUS, Lease
from sim.cluster import World


def allocate(world: World, holder: str, interface: str = "eth0") -> Lease:
    return leased(answer(world, "h1", Allocate(holder, None, 5_000, labels={INTERFACE: interface})))


def advice(world: World) -> str:
    return " ".join(conflict["advice"] for conflict in answer(world, "h1", ShowConflicts())["conflicts"])


def issued_again(first: Verb, *later: str) -> tuple[World, Lease]:
    """h1 forgets the lease that `first` gets, and serves `later` while it is cut off."""
    world = world_of(hosts=3, checked=False)
    assert any(allocate(world, ANONYMOUS).at % 8 == 7 for _ in range(8)), "a block can begin at the next address"
    world.run_for(4_000)
    earlier = world.hosts["h1"].disk.read()
    forgotten = leased(answer(world, "h1", first))
    world.run_for(4_000)
    world.crash("h1")
    world.went_back(world.hosts["h1"], earlier, "its disk was put back")
    world.network.cut_between(["h1"], ["h2", "h3"])
    world.restart("h1")
    world.run_for(4_000)
    assert all(allocate(world, holder).at in forgotten.span for holder in later)
    world.network.mend_all()
    world.run_for(30_000)
    return world, forgotten


def test_a_container_stays_named_if_it_only_gets_a_further_address() -> None:
    world, forgotten = issued_again(Allocate("web", None, 5_000, labels={INTERFACE: "eth0"}), "db")

    allocate(world, "web", "eth1")
    assert advice(world).startswith("web had ")
    leased(answer(world, "h1", ClaimAddress("web", forgotten.at + 200, 24, 5_000, labels={INTERFACE: "eth0"})))
    assert advice(world).startswith("web had ")


def test_a_container_is_no_longer_named_once_it_was_restarted() -> None:
    world, _ = issued_again(Allocate("web", None, 5_000, labels={INTERFACE: "eth0"}), "db")
    assert advice(world).startswith("web had ")

    allocate(world, "web")

    assert "web" not in advice(world)


def test_a_block_is_named_as_a_whole_and_gets_its_lease_back_although_one_address_was_resolved() -> None:
    world, block = issued_again(AllocateBlock("net", 29, None, 5_000), "one", "two")
    assert advice(world).startswith(f"net had {block.block} ")

    answer(world, "h1", Release("one"))
    assert isinstance(answer(world, "h1", Resolve(block.at, block.at + 1, take=True)), dict)
    world.run_for(40_000)
    assert f"net had {block.block} " in advice(world)

    answer(world, "h1", Release("two"))
    assert answer(world, "h1", Leases("net")).leases == (block,)


def issued_again_before_a_late_replica(first: str, second: str) -> tuple[World, Lease]:
    """Only h2 knows the lease of `first`, and is still down."""
    world = world_of(hosts=3, checked=False)
    allocate(world, "early")
    world.run_for(4_000)
    earlier = world.hosts["h1"].disk.read()
    world.crash("h1")
    world.restart("h1")
    world.run_for(8_000)
    world.crash("h3")
    forgotten = allocate(world, first)
    world.run_for(4_000)
    world.crash("h1")
    world.crash("h2")
    world.went_back(world.hosts["h1"], earlier, "its disk was put back")
    world.restart("h1")
    world.run_for(4_000)
    assert allocate(world, second).at == forgotten.at
    world.restart("h3")
    world.run_for(25_000)
    return world, forgotten


@pytest.mark.parametrize(
    ("first", "second", "shown"), [("web", "db", "web"), (ANONYMOUS, ANONYMOUS, "another container")]
)
def test_a_late_replica_shows_the_first_container_also_if_ids_are_addresses(
    first: str, second: str, shown: str
) -> None:
    world, forgotten = issued_again_before_a_late_replica(first, second)

    world.restart("h2")
    world.run_for(60_000)

    assert advice(world).startswith(f"{shown} had {forgotten.address} ")


def test_a_resolution_does_not_count_for_a_holder_that_becomes_known_after_it() -> None:
    world, forgotten = issued_again_before_a_late_replica("web", "db")
    peer = world.hosts["h1"].peer
    assert peer is not None
    peer.disputes.possession.add_conflict(*forgotten.span, (world.hosts["h2"].settings.peer,), "", "h2 has reported it")
    assert isinstance(answer(world, "h1", Resolve(*forgotten.span)), dict)

    world.restart("h2")
    world.run_for(60_000)

    assert in_doubt(world, "h1") == [str(forgotten.address)]
    assert advice(world).startswith("web had ")
