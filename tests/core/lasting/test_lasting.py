"""Users and machines keep their addresses, whatever happens to a host (safety.md S29)."""

from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace
from support.holders import in_doubt
from support.solo import ip, keeping_copies
from support.verbs import answer, answer_or_refusal, lose_disk, refusal, restart, submit, warnings
from support.worlds import lease_of, world_of

from ringipam.api.cluster import Leave, RemovePeers, Resolve
from ringipam.api.leases import Allocate, ClaimAddress, Leased, LeaseList, Leases, Release
from ringipam.api.views import ShowConflicts, Why
from ringipam.core.durable import Stored
from ringipam.core.effects import Effects
from ringipam.core.lasting.register import Register
from ringipam.core.wire.claims import Claim
from ringipam.core.wire.gossip import CompareRegister
from ringipam.core.wire.leases import ChangeLasting, Registration
from ringipam.errors import (
    InUseError,
    NoSpaceError,
    NotFoundError,
    NotReadyError,
    RequestError,
    RequestTimeoutError,
)
from ringipam.model.address import IPV4, Address
from ringipam.model.lease import Lease
from sim.assembly import World

pytestmark = pytest.mark.long


BOB = "user:bob"


def address_of(world: World, host: str, holder: str = BOB) -> Lease:
    found = answer(world, host, Allocate(holder, None, 5_000))
    assert isinstance(found, Leased), found
    return found.lease


def test_a_user_gets_the_same_address_from_every_host() -> None:
    world = world_of()

    lease = address_of(world, "h1")

    assert lease.class_ == "user"
    assert {address_of(world, host) for host in world.hosts} == {lease}


def test_a_user_keeps_the_address_when_its_host_is_lost_and_removed() -> None:
    world = world_of()
    lease = address_of(world, "h1")

    world.crash("h1")
    world.run_for(12_000)
    removed = answer(world, "h2", RemovePeers(("h1",), 20_000, off=True))

    assert isinstance(removed, dict), removed
    assert address_of(world, "h3") == lease
    refusal(world, "h4", ClaimAddress("other", lease.at, 24, 5_000), InUseError)


def test_a_user_keeps_the_address_when_its_host_leaves() -> None:
    world = world_of()
    lease = address_of(world, "h1")

    left = answer(world, "h1", Leave(20_000, drop_leases=True))

    assert isinstance(left, dict), left
    assert address_of(world, "h3") == lease


def test_the_end_of_a_lease_is_sent_to_all_before_the_answer() -> None:
    world = world_of()
    lease = address_of(world, "h1")

    released = answer(world, "h2", Release(BOB))

    assert released == LeaseList((lease,))
    assert not any(world.hosts[name].peer.register.changes[lease.at].held for name in ("h1", "h2"))
    world.run_for(50)  # the time on the way
    assert not any(host.peer.register.changes[lease.at].held for host in world.hosts.values())
    refusal(world, "h3", Release(BOB), NotFoundError)
    assert answer(world, "h1", Leases(BOB)) == LeaseList(())


def test_a_machine_returns_the_addresses_of_its_interfaces_with_its_own() -> None:
    world = world_of()
    leases = {address_of(world, "h1", holder) for holder in ("machine:m1", "machine:m1@02:00:00:00:00:01")}
    other = address_of(world, "h1", "machine:m12")

    released = answer(world, "h2", Release("machine:m1"))

    assert isinstance(released, LeaseList)
    assert set(released.leases) == leases
    assert address_of(world, "h2", "machine:m12") == other


def test_the_address_of_one_interface_is_released_by_the_id_that_is_listed() -> None:
    world = world_of()
    first, second = (address_of(world, "h1", holder) for holder in ("machine:m1", "machine:m1@02:00:00:00:00:01"))

    assert answer(world, "h2", Release(second.id, second.at)) == LeaseList((second,))
    assert answer(world, "h1", Leases(second.id)) == LeaseList(())
    assert address_of(world, "h1", first.id) == first


def test_one_host_that_can_be_reached_is_enough_to_promise_an_address() -> None:
    world = world_of(hosts=3)
    world.crash("h3")
    world.run_for(12_000)

    lease = answer(world, "h1", Allocate(BOB, None, 3_000))

    assert isinstance(lease, Leased)
    assert lease.lease.at in world.hosts["h2"].disk.durable.register
    world.restart("h3")
    world.run_for(12_000)
    assert lease.lease.at in world.hosts["h3"].disk.durable.register


@pytest.mark.parametrize("hosts", [2, 3])
def test_nothing_is_promised_while_no_other_host_can_store_it(hosts: int) -> None:
    world = world_of(hosts=hosts)
    for number in range(2, hosts + 1):
        world.crash(f"h{number}")
    world.run_for(12_000)

    refused = refusal(world, "h1", Allocate(BOB, None, 3_000), NotReadyError)

    assert "h2" in refused.message
    assert "cannot be reached" in refused.message
    assert not world.hosts["h1"].disk.durable.register


def test_a_host_without_copies_gives_no_lasting_leases() -> None:
    refusal(world_of(copies=0), "h1", Allocate(BOB, None, 3_000), RequestError, "--copies 0")


# ── the histories that end badly without a rule (docs/safety.md, S29) ─────────────────────────────


def removed(world: World, host: str, *targets: str, force: bool = False) -> None:
    """Remove hosts that are down."""
    done = answer(world, host, RemovePeers(targets, 20_000, off=True, force=force))
    assert isinstance(done, dict), done


def fill(world: World, host: str, holder: str = "filler") -> set[Address]:
    """Allocate on this host until no address is left anywhere."""
    found: set[Address] = set()
    while isinstance(got := answer_or_refusal(world, host, Allocate(f"{holder}{len(found)}", None, 5_000)), Leased):
        found.add(got.lease.address)
    assert isinstance(got, NoSpaceError | RequestTimeoutError), got
    return found


def test_a_lease_survives_the_removal_of_its_host_together_with_one_that_has_a_copy() -> None:
    world = world_of(address_range="10.0.0.0/27")
    lease = address_of(world, "h1")
    world.crash("h1")
    world.crash("h2")
    world.run_for(12_000)

    removed(world, "h3", "h1", "h2")

    assert address_of(world, "h4") == lease
    assert lease.address not in fill(world, "h3")


def test_a_lease_survives_a_leave_and_then_the_removal_of_the_heir() -> None:
    world = world_of(hosts=4, address_range="10.0.0.0/27")
    lease = address_of(world, "h1")
    answer(world, "h1", Leave(20_000, drop_leases=True))
    heir = world.owner_of(str(lease.address))

    world.crash(heir)
    world.run_for(12_000)
    other = next(name for name in ("h2", "h3", "h4") if name != heir)
    removed(world, other, heir)

    assert address_of(world, other) == lease
    assert lease.address not in fill(world, other)


def test_a_lease_survives_a_removal_whose_coordinator_is_lost_after_the_takeover() -> None:
    world = world_of(hosts=5, address_range="10.0.0.0/27")
    lease = address_of(world, "h1")
    world.crash("h1")
    world.run_for(12_000)

    removed(world, "h2", "h1")
    world.crash("h2")
    world.run_for(12_000)
    removed(world, "h3", "h2")

    assert address_of(world, "h4") == lease
    assert lease.address not in fill(world, "h5")


def test_a_lease_survives_the_loss_of_other_hosts_while_its_owner_is_down_for_long() -> None:
    world = world_of(hosts=5, address_range="10.0.0.0/27")
    lease = address_of(world, "h1")
    world.crash("h1")
    for lost in ("h2", "h3"):
        world.run_for(12_000)
        world.crash(lost)
    world.run_for(12_000)

    removed(world, "h4", "h1", "h2", "h3")

    assert address_of(world, "h5") == lease
    assert lease.address not in fill(world, "h4")


def test_an_old_disk_does_not_bring_back_a_lease_that_was_given_back() -> None:
    world = world_of(address_range="10.0.0.0/27")
    lease = address_of(world, "h1")
    peer, earlier = world.hosts["h1"].settings.peer, world.hosts["h1"].disk.read()
    assert answer(world, "h2", Release(BOB)) == LeaseList((lease,))
    world.run_for(world.hosts["h2"].settings.strict_rest_ms + 1_000)
    ann = answer(world, "h1", ClaimAddress("user:ann", lease.at, 27, 5_000))
    assert isinstance(ann, Leased), ann

    world.crash("h1")
    world.went_back(world.hosts["h1"], earlier, "its disk was put back")
    world.restart("h1")
    world.run_for(20_000)
    refusal(world, "h1", Allocate("user:ann", None, 5_000), NotReadyError, f"ringipam remove-peer {peer} --off")
    removed(world, "h2", peer)

    assert address_of(world, "h1", "user:ann") == ann.lease
    assert address_of(world, "h1").address != lease.address


def test_who_takes_a_conflict_over_knows_the_leases_there() -> None:
    world = world_of(address_range="10.0.0.0/27", checked=False)
    lease = address_of(world, "h1")
    old = world.hosts["h2"].disk.durable
    old.leases["L1"] = replace(lease_of("c1", str(lease.address)), lease="L1")
    restart(world, "h2", run_ms=20_000)
    assert BOB in str(answer(world, "h2", ShowConflicts()))

    answer(world, "h2", Release("c1"))
    taken = answer(world, "h2", Resolve(lease.at, lease.at + 1, take=True))
    answer(world, "h1", Resolve(lease.at, lease.at + 1))  # and then on the other hosts that list it
    world.run_for(25_000)  # until both were heard

    assert isinstance(taken, dict), taken
    assert {address_of(world, host) for host in world.hosts} == {lease}
    assert lease.address not in fill(world, "h2")


def test_an_address_that_was_given_back_is_free_after_the_removal_of_its_host() -> None:
    world = world_of(address_range="10.0.0.0/27")
    lease = address_of(world, "h1")
    assert answer(world, "h2", Release(BOB)) == LeaseList((lease,))
    world.crash("h1")
    world.run_for(12_000)

    removed(world, "h2", "h1")
    world.run_for(world.hosts["h2"].settings.strict_rest_ms + 1_000)

    assert lease.address in fill(world, "h2")


def test_an_owner_that_is_cut_off_confirms_nothing() -> None:
    """It may have been removed, and its table may name a lease that was given back since."""
    world = world_of()
    lease = address_of(world, "h1")
    for other in ("h2", "h3", "h4"):
        world.cut("h1", other)
    world.run_for(12_000)

    refusal(world, "h1", Allocate(BOB, None, 3_000), NotReadyError)
    refusal(world, "h2", Allocate(BOB, None, 3_000), NotReadyError, "h1, which owns the address, cannot be reached")
    world.heal()
    world.run_for(5_000)
    assert address_of(world, "h2") == lease


@pytest.mark.parametrize("away_ms", [0, 20_000], ids=["back at once", "back later"])
def test_a_member_that_agreed_to_a_removal_confirms_nothing_for_the_target(away_ms: int) -> None:
    """Neither before it knows the outcome, nor after it has seen the target alive again.

    The target is back before or after the member has given up on the coordinator.
    """
    world = world_of(hosts=4)
    lease = address_of(world, "h1")
    for other in ("h2", "h3", "h4"):
        world.cut("h1", other)
    world.run_for(12_000)
    world.cut("h2", "h4")
    world.cut("h3", "h4")
    asked = submit(world, "h2", RemovePeers(("h1",), 60_000, off=True))  # h3 agrees, and h4 does not answer
    world.run_for(3_000)
    assert asked.open
    world.crash("h2")
    world.run_for(away_ms)
    world.mend("h1", "h3")
    world.run_for(30_000)

    refusal(world, "h1", Allocate(BOB, None, 3_000), NotReadyError)

    assert world.hosts["h3"].disk.durable.awaited or world.hosts["h3"].disk.durable.pledges
    assert "h2 may have removed h1" in warnings(world, "h3")
    world.heal()
    world.restart("h2")
    world.run_for(15_000)
    assert "may have removed" not in warnings(world, "h3")
    assert address_of(world, "h1") == lease


def test_a_late_request_to_end_a_lease_does_not_end_the_next_one() -> None:
    solo = keeping_copies()
    first = solo.allocate(BOB)
    solo.answer(Release(BOB))
    assert isinstance(solo.answer(ClaimAddress("user:ann", first.at, 28, 5_000)), Leased)

    solo.link("b.00000000bbbb")
    solo.receive("b.00000000bbbb", CompareRegister(bytes(8), ()))
    solo.receive("b.00000000bbbb", ChangeLasting(1, first.at, first.lease, 9, release=True))

    assert solo.stored.register[first.at].lease.id == "user:ann"
    assert solo.stored.register[first.at].held
    assert not solo.stored.register[first.at].lease.is_ending


def test_a_late_request_does_not_end_a_lease_that_was_confirmed_again_since() -> None:
    solo = keeping_copies()
    lease = solo.allocate(BOB)
    known = solo.stored.register[lease.at].number
    assert solo.allocate(BOB) == lease

    solo.link("b.00000000bbbb")
    solo.receive("b.00000000bbbb", CompareRegister(bytes(8), ()))
    solo.receive("b.00000000bbbb", ChangeLasting(1, lease.at, lease.lease, known, release=True))

    assert solo.stored.register[lease.at].held
    assert not solo.stored.register[lease.at].lease.is_ending


def test_a_release_whose_caller_has_gone_does_not_end_a_lease_that_was_confirmed_since() -> None:
    world = world_of()
    lease = address_of(world, "h1")
    world.cut("h3", "h1")
    for other in ("h2", "h4"):
        world.cut("h3", other)
    cancelled = world.ask("h3", Release(BOB))
    world.run_for(500)
    world.cancel(cancelled)
    assert address_of(world, "h2") == lease

    world.heal()
    world.run_for(10_000)

    assert address_of(world, "h4") == lease
    refusal(world, "h1", ClaimAddress("user:ann", lease.at, 24, 2_000), InUseError)


def test_a_host_that_has_just_started_knows_the_leases_that_it_missed() -> None:
    world = world_of()
    address_of(world, "h4", "user:ann")
    world.crash("h4")
    lease = address_of(world, "h1")

    world.restart("h4")

    assert address_of(world, "h4") == lease


def test_a_host_that_was_cut_off_gives_a_user_no_second_address_on_its_return() -> None:
    world = world_of()
    others = ("h2", "h3", "h4")
    for other in others:
        world.cut("h1", other)
    world.run_for(20_000)
    lease = address_of(world, "h2")
    for other in others:
        world.mend("h1", other)

    assert address_of(world, "h1") == lease


def test_a_host_with_a_lease_at_the_address_of_a_user_does_not_block_removals() -> None:
    """Its lease came from a replica, which lacked the last second."""
    world = world_of(hosts=4, checked=False)
    lease = address_of(world, "h1")
    old = world.hosts["h2"].disk.durable
    old.leases["L1"] = replace(lease_of("c1", str(lease.address)), lease="L1")
    restart(world, "h2", run_ms=5_000)
    world.crash("h1")
    world.run_for(12_000)

    removed(world, "h3", "h1")

    assert in_doubt(world, "h3") == [str(lease.address)]
    answer(world, "h2", Release("c1"))
    answer(world, "h3", Resolve(lease.at, lease.at + 1))
    world.run_for(60_000)
    assert address_of(world, "h4") == lease


changes = st.builds(
    lambda version, number, lease, held: Registration(IPV4 + 1, Claim(0, version, "a.1", "a.1"), number, lease, held),
    st.integers(0, 2),
    st.integers(0, 2),
    st.sampled_from([lease_of("user:ann", "0.0.0.1"), replace(lease_of("user:bob", "0.0.0.1"), lease="L2")]),
    st.booleans(),
)


@given(st.lists(changes, max_size=6), st.randoms())
def test_in_whatever_order_changes_arrive_all_hosts_keep_the_newest(found: list[Registration], rng: Random) -> None:
    registers = []
    for _ in range(2):
        register = Register(Stored({}), Effects(0))
        for change in found:
            register.put(change)
        registers.append(dict(register.changes))
        rng.shuffle(found)

    assert registers[0] == registers[1]


def test_a_former_peer_that_did_not_answer_is_not_called_by_the_name_of_its_host() -> None:
    world = world_of(hosts=3)
    host = world.hosts["h2"]
    former = host.settings.peer
    lose_disk(world, "h2", run_ms=20_000)

    found = answer(world, "h1", Why(ip("10.0.0.10")))

    assert isinstance(found, dict)
    assert found["missing"] == [former]
