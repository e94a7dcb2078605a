"""A message that no correct peer sends changes nothing."""

import pytest
from support.peers import C
from support.solo import ME, Solo, ip

from ringipam.core.events import LinkDown, Received
from ringipam.core.wire.claims import Claim, Segment
from ringipam.core.wire.election import Ballot, Prepare, Terms
from ringipam.core.wire.gossip import Compare, Members, RangeFingerprint, Ranges, Rumour
from ringipam.core.wire.links import Envelope, Hello
from ringipam.core.wire.members import Health, Introduce, Member
from ringipam.errors import PeerError

B = "b.00000000bbbb"
HUGE = 1 << 62


def test_one_link_cannot_speak_for_two_peers() -> None:
    solo = Solo()
    solo.link(B)
    imposture = Hello(1, 1, C, "10.0.0.0/24", solo.peer.cluster, "c:6783", 1, False, 1)

    with pytest.raises(PeerError, match="now says it is"):
        solo.step(Received(1, imposture))
    solo.step(LinkDown(1, "closed"))
    solo.wait(5_000)


def test_a_member_record_beyond_all_reason_cannot_silence_its_victim() -> None:
    solo = Solo()
    solo.link(B)

    solo.receive(B, Rumour(1, (), (Member(ME, "", HUGE, Health.DEAD, ()),)))
    solo.sent.clear()
    solo.wait(10_000)

    members = [member for _, body in solo.sent if isinstance(body, Rumour | Members) for member in body.members]
    assert all(member.incarnation < HUGE for member in members)


@pytest.mark.parametrize("claim_", [Claim(HUGE, 1, B, B), Claim(0, HUGE, B, B)])
def test_a_version_beyond_all_reason_is_refused_and_changes_nothing(claim_: Claim) -> None:
    solo = Solo()
    solo.link(B)
    ring = solo.peer.ring
    assert ring is not None
    before = ring.tokens()

    with pytest.raises(PeerError):
        solo.receive(B, Rumour(1, (Segment(ip("10.0.0.0"), ip("10.0.0.9"), claim_),), ()))

    assert ring.tokens() == before


@pytest.mark.parametrize(
    "ranges",
    [
        ((ip("10.0.0.0"), ip("10.0.0.9")), (ip("10.0.0.4"), ip("10.0.0.12"))),
        ((ip("10.0.0.8"), ip("10.0.0.9")), (ip("10.0.0.0"), ip("10.0.0.1"))),
    ],
    ids=["overlapping", "out of order"],
)
def test_ranges_that_would_cost_more_than_they_say_are_refused(ranges: tuple[tuple[int, int], ...]) -> None:
    solo = Solo()
    solo.link(B)

    with pytest.raises(PeerError):
        solo.receive(B, Ranges(tuple(Segment(start, end, Claim(0, 2, B, B)) for start, end in ranges), True))
    with pytest.raises(PeerError):
        solo.receive(B, Compare(b"salt", tuple(RangeFingerprint(start, end, b"12345678") for start, end in ranges)))


def test_nobody_owns_anything_outside_of_the_ranges_whoever_says_so() -> None:
    solo = Solo()
    solo.link(B)
    ring = solo.peer.ring
    assert ring is not None

    solo.receive(B, Ranges((Segment(ip("9.0.0.0"), ip("11.0.0.0"), Claim(0, 2, B, B)),), False))

    assert ring.ranges_of(B) == [solo.settings.ranges[0].range]


def test_a_ballot_of_a_host_that_is_not_linked_introduces_nobody() -> None:
    solo = Solo(init="consensus=3")
    solo.link(B)
    solo.link(C)
    ballot = Prepare(Ballot(1, "d.00000000dddd"), Terms("consensus", 3, ()))

    solo.step(Received(solo._links[B], Envelope(solo.ring_id(), ballot, "d.00000000dddd", ME, 1, 1)))

    assert not [body for _, body in solo.sent if isinstance(body, Introduce)]
