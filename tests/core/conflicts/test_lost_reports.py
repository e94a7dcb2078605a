"""`--take` drops no user if a message is lost that the owner has sent ahead of its answer (S34)."""

from collections.abc import Callable

import pytest
from msgspec.structs import replace
from support.disputes import with_carried_leases
from support.holders import leased
from support.kept_leases import granted_while_cut_off, issued_while_cut_off, part
from support.peers import B, C
from support.solo import Solo
from support.two_rings import FAR, give_up
from support.verbs import answer, answer_or_refusal

from ringipam.api.cluster import Resolve
from ringipam.api.leases import ClaimAddress, Leases
from ringipam.api.views import ShowConflicts
from ringipam.core.conflicts.disputes import TELL_INTERVAL_MS
from ringipam.core.wire.claims import Claim, Segment
from ringipam.core.wire.gossip import Members, Ranges
from ringipam.core.wire.leases import Registration, StoreLasting
from ringipam.core.wire.members import Health, Member
from ringipam.core.wire.space import Dispute, Disputed
from ringipam.errors import NotReadyError
from ringipam.model.lease import Lease

pytestmark = pytest.mark.long


@pytest.mark.parametrize("wait_ms", [375, 875, 1_375])
def test_s34_take_drops_no_user_if_the_message_with_its_lease_is_lost(wait_ms: int) -> None:
    world = issued_while_cut_off(wait_ms)

    world.network.mend_all()
    world.drop_next(StoreLasting)
    for _ in range(100):
        world.run_for(100)
        if not isinstance(answer_or_refusal(world, "h4", Resolve(FAR[2], FAR[2] + 1, take=True)), NotReadyError):
            break
    world.run_for(60_000)

    shown = [answer(world, host, ShowConflicts()) for host in ("h1", "h2", "h3", "h4", "h6")]
    assert "user:eve" in str([answer(world, "h3", Leases("user:eve")), shown])


@pytest.mark.parametrize("seed", [1_375, 2_875, 4_500])
def test_s34_take_drops_no_user_if_the_message_with_the_claims_is_lost(seed: int) -> None:
    """h3 returns alone. It does not know that h2 has given the address to eve."""
    world, address = granted_while_cut_off(seed)
    world.network.cut_between(["h3"], ["h2", "h7"])
    world.run_for(15_000)
    leased(answer(world, "h2", ClaimAddress("user:eve", address, 27, 5_000)))
    give_up(world)
    world.run_for(15_000)

    part(world, "h2", "h7")
    world.drop_next(Ranges)
    for _ in range(1_000):
        world.run_for(10)
        if not isinstance(answer_or_refusal(world, "h4", Resolve(address, address + 1, take=True)), NotReadyError):
            break
    world.network.mend_all()
    world.run_for(60_000)

    shown = [answer(world, host, ShowConflicts()) for host in world.hosts]
    assert "user:eve" in str([answer(world, "h2", Leases("user:eve")), shown])


def reporting() -> tuple[Solo, Lease]:
    """A peer that has reported its lease to the owner B, and waits for the answer."""
    solo, [lease] = with_carried_leases(1)
    solo.wait(TELL_INTERVAL_MS)
    solo.receive(B, Members((Member(B, "", 9, Health.ALIVE, ()),), ()))
    return solo, lease


def answer_report(solo: Solo, ahead: Ranges | StoreLasting) -> None:
    """B answers the report. Its view includes what it has sent `ahead`, whether or not that message has arrived."""
    dispute = solo.latest[B, Dispute]
    assert isinstance(dispute, Dispute)
    informed, _ = reporting()
    informed.receive(B, ahead)
    solo.receive(B, Disputed(dispute.number, informed.peer.disputes._view(B, dispute.ranges)))


def granted_to_c(lease: Lease) -> Ranges:
    return Ranges((Segment(*lease.span, Claim(0, 8, C, B)),), answer=False)


def leased_to_eve(lease: Lease) -> StoreLasting:
    of_eve = replace(lease, id="user:eve", lease="e" * 16, class_="user")
    return StoreLasting(number=0, segments=(), changes=(Registration(lease.at, Claim(0, 7, B, B), 1, of_eve, True),))


@pytest.mark.parametrize("lost", [leased_to_eve, granted_to_c])
def test_s34_an_answer_does_not_count_if_the_message_ahead_of_it_is_lost(
    lost: Callable[[Lease], Ranges | StoreLasting],
) -> None:
    solo, lease = reporting()

    answer_report(solo, ahead=lost(lease))

    solo.refusal(Resolve(*lease.span, take=True), NotReadyError, "b owns the address, and does not know yet")


def test_s34_a_report_asks_a_former_owner_for_the_claim_of_the_new_owner() -> None:
    solo, lease = reporting()
    grant = granted_to_c(lease)
    solo.replies[B] = lambda body: grant if isinstance(body, Ranges) and body.answer else None
    solo.wait(TELL_INTERVAL_MS)

    answer_report(solo, ahead=grant)

    solo.refusal(Resolve(*lease.span, take=True), NotReadyError, "c owns the address, and does not know yet")
