"""The rules for the coordinator of a removal (safety.md S4, S8, S9, S24)."""

from copy import deepcopy

import pytest
from support.peers import ALL, B
from support.removal import (
    HALF,
    A,
    X,
    Z,
    answered,
    coordinator,
    dead,
    denial,
    entry,
    gossip,
    member,
    only,
    promise,
    records,
)
from support.solo import ME, Solo, granted, request

from ringipam.api.cluster import Forget, RemovePeers
from ringipam.api.leases import Allocate, Leased
from ringipam.api.views import ShowPeers
from ringipam.core.durable import DropRound, PutRound, PutTokens, Round
from ringipam.core.events import Cancelled, Persist
from ringipam.core.rounds.unannounced import ANSWERED_MS
from ringipam.core.wire.claims import Claim, Segment
from ringipam.core.wire.fields import Body
from ringipam.core.wire.members import Standing
from ringipam.core.wire.rounds import (
    AskRemoval,
    DenyRemoval,
    QueryRound,
    RoundOver,
)
from ringipam.core.wire.space import Denial, Denied, Grant, Rest
from ringipam.errors import NotFoundError, RequestError, RequestTimeoutError
from ringipam.model.address import Range


def reports_link(solo: Solo, peer: str, target: str = X) -> None:
    """Let `peer` report from now on that it has a link with `target`."""

    def denying(ask: Body) -> DenyRemoval | None:
        return DenyRemoval(ask.epoch, 0, "", "", (target,)) if isinstance(ask, AskRemoval) else None

    solo.replies[peer] = denying


def refused(solo: Solo, number: int) -> str:
    """The operator's error message, after a check that nothing was taken over."""
    answer = solo.answers[number]
    assert isinstance(answer, RequestError)
    assert solo.peer.possessed() == []
    assert X not in solo.stored.members or solo.stored.members[X].standing is Standing.MEMBER
    return answer.message


def test_no_host_is_removed_unless_its_operator_says_that_it_is_off() -> None:
    solo = member(A)
    before = deepcopy(solo.stored)
    solo.sent.clear()

    for force in (False, True):
        number = solo.ask(RemovePeers((X,), 20_000, force=force))
        assert "say so with --off" in refused(solo, number)

    assert solo.sent == []
    assert solo.stored == before


def test_a_host_that_a_member_hears_at_the_end_is_not_removed_though_nobody_heard_it_at_the_beginning() -> None:
    solo, number = coordinator(A, B)
    answered(solo, A)
    solo.wait(7_000)

    reports_link(solo, A)
    answered(solo, B)

    assert "a has a connection with x" in refused(solo, number)


def test_a_host_that_a_member_hears_after_its_last_word_is_not_removed_if_others_took_long() -> None:
    solo, number = coordinator(A, B)
    answered(solo, A)
    answers = solo.replies[A]
    answered(solo, B)
    assert number in solo.answers, "as both answer at once"

    solo, number = coordinator(A, B)
    solo.wait(7_000)
    answered(solo, A)
    last_lap = solo.now
    solo.replies[B] = lambda ask: answers(ask) if isinstance(ask, AskRemoval) and ask.asked_ms < last_lap else None
    solo.receive(B, answers(solo.latest[B, AskRemoval]) or QueryRound(1))
    reports_link(solo, A)
    solo.wait(6_000)
    assert number not in solo.answers
    answered(solo, B)

    assert "a has a connection with x" in refused(solo, number)


def test_a_host_that_the_operators_own_host_hears_meanwhile_is_not_removed() -> None:
    solo, number = coordinator(A, B)
    answered(solo, A)
    solo.wait(7_000)

    solo.link(X)
    answered(solo, B)

    assert "me has a connection with x" in refused(solo, number)


def test_addresses_taken_over_are_issued_after_a_rest_and_not_before_though_no_others_are_free() -> None:
    """In that time, a host that was running after all can report its leases."""
    for restarts in (False, True):
        solo = member(B, quarantine_ms=0)
        solo.submit(RemovePeers((X,), 20_000, off=True))
        answered(solo, B)
        assert solo.peer.possessed() == [ALL]
        solo.wait(ANSWERED_MS)
        if restarts:
            solo.restart()

        number = solo.ask(Allocate("web", None, 60_000))
        solo.wait(29_000 - ANSWERED_MS)
        assert solo.stored.leases == {}
        solo.wait(2_000)

        assert isinstance(solo.answers[number], Leased)


def test_addresses_taken_over_rest_on_with_the_host_that_gets_them() -> None:
    solo = member(B, quarantine_ms=0)
    solo.submit(RemovePeers((X,), 20_000, off=True))
    answered(solo, B)
    solo.wait(10_000)

    denied = only(solo.receive(B, request(1, solo)), Denied)
    assert isinstance(denied, Denied)
    assert denied.reason is Denial.RESTING
    grant = granted(solo.receive(B, request(2, solo, exact="10.0.0.5")))
    heir = member(A, quarantine_ms=0)
    heir.receive(
        A, Grant(1, (entry(HALF, ME, A, 2),), (Rest(*HALF, grant.rests[0].remaining_ms, grant.rests[0].strict),))
    )
    number = heir.ask(Allocate("web", None, 60_000))
    heir.wait(19_000)
    assert heir.stored.leases == {}
    heir.wait(2_000)

    assert isinstance(heir.answers[number], Leased)


def test_a_dead_owners_ranges_are_taken_over_once_every_member_has_answered() -> None:
    solo, number = coordinator(A, B)

    answered(solo, A)
    assert number not in solo.answers
    assert solo.peer.possessed() == []
    answered(solo, B)

    assert solo.answers[number] == {"removed": [X], "taken": 16, "without": [], "also": [], "adopted": []}
    assert solo.peer.possessed() == [ALL]
    assert solo.peer.ring is not None
    assert list(solo.peer.ring.segments(*ALL)) == [Segment(*ALL, Claim(1, 2, ME, ME))]


def test_a_host_that_is_gone_is_forgotten_by_the_views_and_by_nobody_else() -> None:
    solo, _ = coordinator(A)
    answered(solo, A)

    solo.answer(Forget("x"))
    solo.restart()

    shown = solo.answer(ShowPeers())
    assert isinstance(shown, dict)
    assert "x" not in [peer["name"] for peer in shown["peers"]]
    assert solo.stored.members[X].standing is Standing.REMOVED


@pytest.mark.slow
def test_a_view_too_large_for_one_round_is_taken_over_in_several_whoever_possesses_the_first_part() -> None:
    """In the lower half A possesses ranges that X once wrote. In the upper half X owns every second range."""
    solo = Solo("10.0.0.0/16", init="observer")
    solo.link(A, cluster="thering")
    start, end = solo.settings.ranges[0].range
    pieces = [Range(at, at + 8) for at in range(start, end, 8)]
    lower, upper = pieces[:4096], pieces[4096:]
    gossip(solo, *(entry(piece, A, X, 2 + at % 2) for at, piece in enumerate(lower)))
    gossip(solo, *(entry(piece, *((X, X) if at % 2 else (A, A))) for at, piece in enumerate(upper)))
    dead(solo, X)
    number = solo.ask(RemovePeers((X,), 60_000, off=True))
    answered(solo, A, entry(upper[0], A, A), possessed=(Range(start, upper[0].start),))
    solo.wait(10_000)

    assert len([done for done in solo.stored.rounds.values() if done.done]) == 4
    assert solo.answers[number] == {"removed": [X], "taken": 2048 * 8, "without": [], "also": [], "adopted": []}


def test_s4_members_that_only_another_member_knows_must_answer_too() -> None:
    """X granted a range to Z, which this coordinator does not know."""
    solo, number = coordinator(B)
    late = entry(HALF, Z, X, 2)

    answered(solo, B, members=(Z,))
    assert number not in solo.answers
    solo.link(Z)
    solo.wait(600)
    assert any(isinstance(body, AskRemoval) for body in solo.sent_to(Z))
    answered(solo, Z, entry(Range(ALL.start, HALF.start), X, X), late, possessed=(HALF,))

    assert number in solo.answers
    assert solo.peer.possessed() == [Range(ALL.start, HALF.start)]


def test_s4_a_member_shows_its_list_of_members_unless_it_is_the_coordinators() -> None:
    solo = member(A, B, Z)

    assert set(promise(solo).members) >= {A, B, Z}


def test_s8_what_a_dead_peer_granted_to_one_that_does_not_possess_it_is_taken_over_too() -> None:
    """B learned of the grant after its promise. So it never possesses the range, and neither would anybody else."""
    solo, number = coordinator(A, B)

    answered(solo, B, entry(Range(ALL.start, HALF.start), X, X), entry(HALF, B, X, 2))
    assert number not in solo.answers, "A was not asked about what X wrote"
    answered(solo, A)

    assert solo.peer.possessed() == [ALL]
    assert number in solo.answers


def test_s8_what_a_dead_peer_granted_to_one_that_possesses_it_stays_there() -> None:
    solo, number = coordinator(A, B)

    answered(solo, B, entry(Range(ALL.start, HALF.start), X, X), entry(HALF, B, X, 2), possessed=(HALF,))
    answered(solo, A)

    assert number in solo.answers
    assert solo.peer.possessed() == [Range(ALL.start, HALF.start)]


def test_s8_everybody_is_asked_about_what_one_member_shows() -> None:
    solo = member(A, B)
    gossip(solo, entry(ALL, A, A, 2))  # so this peer does not know that X owns anything
    solo.sent.clear()
    solo.submit(RemovePeers((X,), 20_000, off=True))
    first = only(solo.sent_to(A), AskRemoval)
    assert isinstance(first, AskRemoval)
    assert first.ranges == ()
    solo.sent.clear()

    answered(solo, B, entry(HALF, X, A, 3))

    again = [body for body in solo.sent_to(A) if isinstance(body, AskRemoval)]
    assert [body.ranges for body in again][-1:] == [(HALF,)]


def test_s9_what_was_done_is_durable_before_it_is_announced_with_takeover_and_tombstone_in_one_record() -> None:
    solo, _ = coordinator(B)

    answered(solo, B)

    done = [
        effect
        for effect in solo.effects
        if isinstance(effect, Persist) and any(isinstance(change, PutRound) for change in effect.changes)
    ]
    assert len(done) == 1
    assert PutRound(1, Round((X,), True, (ALL,))) in done[0].changes
    assert PutTokens in {type(change) for change in done[0].changes}
    assert solo.effects.index(done[0]) == 0
    assert solo.sent_to(B)[-1] == RoundOver(1, True, (X,), (), (entry(ALL, ME, ME, 2, epoch=1),))
    assert solo.stored.members[X].standing is Standing.REMOVED


def test_s9_of_two_coordinators_the_one_of_lower_priority_gives_way_durably_before_it_promises() -> None:
    solo, number = coordinator(A, B)

    said = promise(solo, A, 2)

    assert said.epoch == 2
    assert DropRound(1) in records(solo.effects)
    assert isinstance(solo.effects[0], Persist)
    assert RoundOver(1, False, (), (), ()) in solo.sent_to(B)
    answered(solo, B)
    assert solo.peer.possessed() == [], "nothing is ever written in an aborted round"
    assert number not in solo.answers


def test_s9_of_two_coordinators_the_one_of_higher_priority_goes_on() -> None:
    solo, number = coordinator(Z, B)

    assert denial(solo, Z, 2).coordinator == ME
    answered(solo, Z)
    answered(solo, B)

    assert number in solo.answers


def test_s9_a_coordinator_that_meets_one_bound_to_another_of_higher_priority_gives_way_and_tries_again() -> None:
    solo, number = coordinator(A, B)

    solo.receive(B, DenyRemoval(1, 0, A, ""))
    assert solo.stored.rounds == {}
    solo.sent.clear()
    solo.wait(5_000)

    epochs = {body.epoch for body in solo.sent_to(B) if isinstance(body, AskRemoval)}
    assert epochs == {2}
    assert number not in solo.answers


def test_s9_who_removes_the_same_peer_is_content_with_what_the_other_did_and_says_who_it_was() -> None:
    solo, number = coordinator(A, B)
    promise(solo, A, 2)

    solo.receive(A, RoundOver(2, True, (X,), (), (entry(ALL, A, A, 2, epoch=2),)))
    solo.wait(5_000)

    assert solo.answers[number] == {"removed": [X], "taken": 0, "without": [], "also": ["a"], "adopted": []}


def test_s9_a_restarted_coordinator_aborts_what_it_had_not_committed() -> None:
    """Otherwise it could take over ranges based on answers of members that were not bound for a while."""
    solo, _ = coordinator(B)

    solo.restart()
    solo.link(B)

    assert solo.stored.rounds == {}
    assert solo.receive(B, QueryRound(1)) == [RoundOver(1, False, (), (), ())]
    answered(solo, B)
    assert solo.peer.possessed() == []


def test_s9_what_was_done_is_told_after_a_restart_too() -> None:
    solo, _ = coordinator(B)
    answered(solo, B)

    solo.restart()
    solo.link(B)

    assert solo.receive(B, QueryRound(1)) == [RoundOver(1, True, (X,), (), (entry(ALL, ME, ME, 2, epoch=1),))]


def test_a_coordinator_that_waits_only_for_the_host_that_it_removes_tells_the_end_of_earlier_rounds() -> None:
    """Strict seeds 746 and 835: a member was still bound, and blocked the removal for which both waited."""
    solo, _ = coordinator(B)
    history = solo.peer.state.history
    history.doubt(verify=True)
    assert solo.receive(B, QueryRound(900)) == []

    history.hear(B)

    assert history.on_hold
    assert solo.receive(B, QueryRound(900)) == [RoundOver(900, False, (), (), ())]


def test_s9_a_round_that_is_under_way_is_not_called_over() -> None:
    solo, _ = coordinator(B)

    assert solo.receive(B, QueryRound(1)) == []


def test_s9_an_epoch_that_somebody_has_seen_already_is_tried_no_more() -> None:
    solo, _ = coordinator(B)
    solo.sent.clear()

    solo.receive(B, DenyRemoval(1, 4, "", ""))
    solo.wait(2_000)

    assert {body.epoch for body in solo.sent_to(B) if isinstance(body, AskRemoval)} == {5}


def test_s9_a_coordinator_whose_caller_has_gone_aborts() -> None:
    solo, number = coordinator(B)

    solo.step(Cancelled(number))
    solo.wait(1_000)

    assert solo.stored.rounds == {}
    assert RoundOver(1, False, (), (), ()) in solo.sent_to(B)


def test_members_that_do_not_answer_block_a_removal_and_are_named() -> None:
    solo, number = coordinator(A, B)
    dead(solo, B)
    answered(solo, A)

    solo.wait(21_000)

    error = solo.answers[number]
    assert isinstance(error, RequestTimeoutError)
    assert "b has been unreachable" in error.message
    assert "bring missing members back" in error.message
    assert "--force" not in error.message, "b may serve what it has from x"
    assert solo.peer.possessed() == []


def test_a_forced_removal_goes_on_without_who_cannot_be_reached_and_says_so() -> None:
    solo = member(A, B)
    gossip(solo, entry(HALF, B, X, 2))
    dead(solo, B)
    number = solo.ask(RemovePeers((X,), 20_000, off=True, force=True))

    answered(solo, A)

    answer = solo.answers[number]
    assert isinstance(answer, dict)
    assert answer["without"] == ["b"]
    assert solo.peer.possessed() == [Range(ALL.start, HALF.start)], "B may possess what it was granted"


def test_a_host_is_not_removed_by_itself_nor_where_nobody_knows_it() -> None:
    solo = member()

    solo.refusal(RemovePeers(("me",), 5_000, off=True), RequestError)
    solo.refusal(RemovePeers(("nobody",), 5_000, off=True), NotFoundError, "no peer nobody")
    assert solo.stored.rounds == {}
