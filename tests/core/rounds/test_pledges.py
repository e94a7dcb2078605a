"""What members and coordinators promise in a round, and when a promise ends."""

import pytest
from support.peers import ALL, B
from support.removal import HALF, A, X, answered, asking, coordinator, entry, fenced, gossip, member, promise
from support.solo import ME

from ringipam.core.wire.gossip import Members
from ringipam.core.wire.members import Standing
from ringipam.core.wire.rounds import PromiseRemoval, QueryRound, RoundOver
from ringipam.core.wire.space import Dispute
from ringipam.errors import PeerError
from ringipam.model.address import ALL_ADDRESSES, Range


def test_s9_a_promise_is_given_up_for_a_later_round_only_when_it_is_known_what_became_of_its_own() -> None:
    """The message about the end of the first round was lost, so the peer must still suspend what its targets
    granted."""
    solo = member()
    promise(solo, A, 1, X)

    assert solo.receive(A, asking(2, "z.00000000000e")) == [QueryRound(1)]
    gossip(solo, entry(HALF, ME, X, 2), by=B)

    assert solo.peer.possessed() == []
    assert solo.stored.pledges[A].targets == (X,)


def test_s8_what_is_in_doubt_stays_with_its_owner_over_a_removal() -> None:
    solo = member()
    gossip(solo, entry(HALF, ME, X, 2))
    doubtful = Range(HALF.start, HALF.start + 2)
    solo.receive(B, Dispute(1, (doubtful,), ""))
    assert solo.peer.possessed() == [Range(doubtful.end, HALF.end)]

    assert promise(solo, A, 1, X).possessed == (HALF,)


def test_s23_a_fenced_coordinator_does_not_say_that_a_round_was_aborted_which_it_may_have_forgotten() -> None:
    solo = fenced()

    assert [body for body in solo.receive(A, QueryRound(3)) if isinstance(body, RoundOver)] == []


def test_a_member_cannot_empty_a_removal_by_showing_nothing() -> None:
    solo, number = coordinator(A)

    with pytest.raises(PeerError):
        solo.receive(A, PromiseRemoval(1, ALL_ADDRESSES.start, (), (), (), (), (), solo.now))

    assert number not in solo.answers
    answered(solo, A)
    assert solo.peer.possessed() == [ALL]


def test_a_round_ends_without_a_takeover_when_a_member_goes_meanwhile() -> None:
    """The ranges of this member may now belong to a host that answered before it got them."""
    solo, number = coordinator(A, B)
    answered(solo, A)
    gone = solo.peer.state.members.get(A)
    assert gone is not None

    solo.receive(B, Members((gone._replace(standing=Standing.LEFT),), ()))
    answered(solo, B)

    assert number not in solo.answers
    assert solo.peer.possessed() == []
    solo.wait(600)
    assert solo.peer.ring is not None
    assert solo.peer.ring.at(ALL.start).epoch == 2, "a round of its own, in which everybody was asked anew"
