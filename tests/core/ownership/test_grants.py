"""A grant is made once, by the owner, and keeps the rests of its addresses."""

import pytest
from support.peers import C
from support.solo import ME, Solo, ip, request

from ringipam.api.leases import Release
from ringipam.core.wire.claims import Claim, Segment
from ringipam.core.wire.gossip import Rumour
from ringipam.core.wire.members import Introduced
from ringipam.core.wire.space import Grant
from ringipam.errors import PeerError

B = "b.00000000bbbb"


def test_s16_a_copy_of_a_denied_request_is_not_granted_later() -> None:
    solo = Solo("10.0.0.0/30")
    solo.link(B)
    solo.allocate("one")
    solo.allocate("two")
    solo.receive(B, request(7, solo))
    solo.answer(Release("one"))

    assert solo.receive(B, request(7, solo)) == []


def test_s4_a_newcomer_cannot_vouch_for_itself() -> None:
    solo = Solo()
    solo.link(B)
    solo.link(C)
    solo.receive(C, request(1, solo))

    solo.receive(C, Introduced(C))

    assert not any(isinstance(body, Grant) for body in solo.sent_to(C))


@pytest.mark.parametrize(("owner", "writer"), [(C, B), (ME, C)], ids=["to-another", "by-another"])
def test_a_grant_is_taken_only_from_its_writer_and_by_its_owner(owner: str, writer: str) -> None:
    """Otherwise a member could give away what another one owns, and two hosts would issue it."""
    solo = Solo("10.0.0.0/28", init="observer")
    solo.link(B, cluster="thering")
    solo.receive(B, Rumour(1, (Segment(ip("10.0.0.0"), ip("10.0.0.16"), Claim(0, 1, C, C)),), ()))
    assert solo.peer.ring is not None
    before = solo.peer.ring.tokens()

    with pytest.raises(PeerError):
        solo.receive(B, Grant(1, (Segment(ip("10.0.0.0"), ip("10.0.0.8"), Claim(0, 2, owner, writer)),), ()))

    assert solo.peer.ring.tokens() == before
    assert solo.peer.possessed() == []


def test_s20_a_grant_that_comes_by_gossip_before_all_else_rests_too() -> None:
    solo = Solo("10.0.0.0/28", init="observer")
    solo.link(B, cluster="thering")

    solo.receive(B, Rumour(1, (Segment(ip("10.0.0.0"), ip("10.0.0.8"), Claim(0, 7, ME, B)),), ()))

    assert [rest[:2] for rest in solo.stored.quarantine.values()] == [(ip("10.0.0.0"), ip("10.0.0.8"))]
