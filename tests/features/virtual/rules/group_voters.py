"""A single voter with hand-made messages."""

from msgspec import json
from support.peers import B, C
from support.solo import ME, Solo

from ringipam.core.wire.gossip import DocumentVersion, Members, Seen
from ringipam.features.virtual.messages import (
    SUPPORT_MS,
    VOTERS,
)

GROUP = '{"addresses":["192.0.2.1/24"],"mode":"majority"}'


def voters(number: int, *members: str) -> DocumentVersion:
    before = (Seen(ME, 1),) if number == 2 else (Seen(members[0], number - 1),)
    return DocumentVersion(VOTERS, number, members[0], json.encode(members).decode(), before)


def voter() -> Solo:
    """One of three voters, which started a while ago."""
    solo = Solo()
    for peer in (B, C):
        solo.link(peer)
    solo.receive(B, Members((), (), (voters(2, ME, B, C), DocumentVersion("group/web", 1, B, GROUP, ()))))
    solo.wait(SUPPORT_MS)
    return solo
