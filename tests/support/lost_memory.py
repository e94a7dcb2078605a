"""Hand-made messages and worlds for hosts with lost or copied data."""

from dataclasses import replace

from ringipam.api.views import ShowStatus
from ringipam.core.wire.claims import Claim, Segment
from ringipam.core.wire.fields import Body
from ringipam.core.wire.gossip import Members, Rumour
from ringipam.core.wire.links import Position
from ringipam.core.wire.members import Health, Introduce, Introduced, Member, Ping, Standing
from ringipam.model.address import ALL_ADDRESSES, Range
from support.peers import ALL, B
from support.solo import ME, Solo, ip, request

HALF = Range(ip("10.0.0.8"), ip("10.0.0.16"))


def entry(where: Range, owner: str, writer: str, version: int = 1, epoch: int = 0) -> Segment:
    return Segment(*where, Claim(epoch, version, owner, writer))


def owner_of_all() -> Solo:
    """The owner of the whole range, linked to B."""
    solo = Solo("10.0.0.0/28")
    solo.link(B)
    return solo


def sent_position(solo: Solo) -> Position:
    """The latest position in its history that the peer has told B."""
    solo.sent.clear()
    solo.wait(3_000)
    return [body.position for body in solo.sent_to(B) if isinstance(body, Ping) and body.position is not None][-1]


def status(solo: Solo) -> dict[str, object]:
    found = solo.answer(ShowStatus())
    assert isinstance(found, dict)
    return found


def removed() -> Solo:
    """A host with a lease that was removed while it was running. B has taken over all its ranges."""
    solo = owner_of_all()
    solo.allocate("web")
    solo.receive(B, Members((Member(ME, "me:6783", 50, Health.DEAD, (), Standing.REMOVED),), ()))
    solo.receive(B, Rumour(1, (entry(ALL, B, B, 2, epoch=1),), ()))

    def witness(body: Body) -> Introduced | None:
        if not isinstance(body, Introduce):
            return None
        return Introduced(body.member.peer, solo.peer.register.fingerprint(*ALL_ADDRESSES, b""), body.attempt)

    solo.replies[B] = witness
    return solo


def restarted_with_verify() -> tuple[Solo, Position]:
    """A member of a ring of two that was restarted with `--on-restart verify`, and its latest position known to B."""
    solo = owner_of_all()
    solo.receive(B, request(1, solo))
    known = sent_position(solo)
    solo.settings = replace(solo.settings, verify=True)
    solo.restart()
    return solo, known
