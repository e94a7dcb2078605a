"""Fuzzes a peer with messages from an authenticated attacker, who has greeted like a member.

An input is the number of a world, and frames. Each frame is one byte for the time that passes before it, in units of
100 ms, three bytes for the length, and the payload.
"""

import random
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).parent.parent))

from forge import KINDS, MessageGenerator
from spoil import damaged
from support.solo import ME, Solo, request

from ringipam.api.leases import Allocate, ClaimAddress, Leases
from ringipam.api.views import ShowStatus
from ringipam.core.events import Asked, LinkDown, Persist, Received
from ringipam.core.peer import Peer
from ringipam.core.rng import Rng
from ringipam.core.wire.claims import Claim
from ringipam.core.wire.codec import decode, encode
from ringipam.core.wire.links import Message
from ringipam.core.wire.members import Introduced
from ringipam.errors import PeerError, RingIpamError
from ringipam.model.address import ALL_ADDRESSES, Range

STRANGER = "b.00000000bbbb"
HONEST = "c.00000000cccc"
FRAMES_MAX = 24
STATUS_REQUEST = 1 << 40


def _with_ring(address_range: str) -> Solo:
    solo = Solo(address_range)
    solo.allocate("c1")
    solo.allocate("c2")
    solo.link(HONEST)
    solo.link(STRANGER)
    solo.receive(HONEST, request(1, solo))
    solo.receive(STRANGER, Introduced(HONEST))  # so that HONEST gets its grant (S4)
    solo.submit(Leases(cluster=True), may_fail=RingIpamError)
    solo.submit(ClaimAddress("c3", _granted_to(solo, HONEST), 24, 60_000), may_fail=RingIpamError)
    return solo


def _granted_to(solo: Solo, peer: str) -> int:
    """An address that `peer` owns, so that a claim of it must wait for this peer."""
    ring = solo.peer.ring
    assert ring is not None
    return ring.ranges_of(peer)[0].start + 1


def _electing() -> Solo:
    solo = Solo(init=None, dial=("b:1", "c:1"))
    solo.link(HONEST, dialled="c:1")
    solo.link(STRANGER, dialled="b:1")
    solo.submit(Allocate("c1", None, 60_000), may_fail=RingIpamError)
    solo.wait(1_000)
    return solo


def _observing() -> Solo:
    solo = Solo(init="observer")
    solo.link(STRANGER, cluster="thering")
    solo.submit(Allocate("c1", None, 60_000), may_fail=RingIpamError)
    solo.wait(1_000)
    return solo


WORLDS = (lambda: _with_ring("10.0.0.0/24"), _electing, _observing, lambda: _with_ring("fd00::/64"))


class Attacked:
    """A peer that is attacked, with checks of its state."""

    def __init__(self, world: int) -> None:
        self.solo = WORLDS[world % len(WORLDS)]()
        self.leases = dict(self.solo.peer.leases)
        self.refused = 0

    def hear(self, message: Message) -> None:
        """Process a message. Raises AssertionError, or any exception except PeerError that the peer raises."""
        solo = self.solo
        before, claims = solo.peer.possessed(), self._claims()
        try:
            effects = solo.step(Received(solo._links[STRANGER], message))
        except PeerError:
            self.refused += 1
            self._check_nothing_came_of_it(before)
            return
        if solo.peer.possessed() != before:
            assert any(isinstance(effect, Persist) for effect in effects), "possession changed and nothing is durable"
        for start, end, claim in claims:
            assert solo.peer.ring is not None, "a ring was given up"
            _, held = solo.peer.ring.columns(start, end)
            assert all(now >= claim for now in held), f"the ring went back at {start}: {claim} to {held}"

    def wait(self, ms: int) -> None:
        self.solo.wait(ms)

    def check_end(self) -> None:
        """Check that all leases are kept, and that a restart restores the same state."""
        solo = self.solo
        for number, lease in self.leases.items():
            assert solo.peer.leases.get(number) == lease, f"{lease} is gone"
        if solo.peer.ring is not None:
            solo.peer.ring.check()
        for lease in solo.peer.leases.values():
            assert not solo.peer.space.count(lease.at, lease.at + 1), f"{lease} is free"
        again = Peer(solo.settings, solo.stored, Rng(7), solo.now)
        assert again.possessed() == solo.peer.possessed(), "a restart possesses something else"
        assert dict(again.leases) == dict(solo.peer.leases)

    def _claims(self) -> list[tuple[int, int, Claim]]:
        ring = self.solo.peer.ring
        if ring is None:
            return []
        starts = [start for start, _ in ring.tokens()]
        ends = [*starts[1:], ALL_ADDRESSES.end]
        return [(start, end, claim) for (start, claim), end in zip(ring.tokens(), ends, strict=True)]

    def _check_nothing_came_of_it(self, before: list[Range]) -> None:
        """Check that a refused message left no changes, which the next event would store. The runtime closes the
        link."""
        solo = self.solo
        effects = solo.step(Asked(STATUS_REQUEST + self.refused, ShowStatus()))
        assert not any(isinstance(effect, Persist) for effect in effects), "a refused message left changes behind"
        assert solo.peer.possessed() == before
        solo.step(LinkDown(solo._links[STRANGER], "closed"))
        if self.solo.peer.cluster or self.refused < 3:
            solo.link(STRANGER)


def check(data: bytes) -> None:
    """Send the frames in `data` to a peer."""
    attacked = Attacked(data[0] if data else 0)
    rest = data[1:]
    for _ in range(FRAMES_MAX):
        if len(rest) < 4:
            break
        pause, length = rest[0], int.from_bytes(rest[1:4], "big")
        payload, rest = rest[4 : 4 + length], rest[4 + length :]
        attacked.wait(min(pause, 50) * 100)
        try:
            message = decode(payload)
        except PeerError:
            continue
        attacked.hear(message)
    attacked.wait(3_000)
    attacked.check_end()


def framed(payload: bytes, pause: int = 0) -> bytes:
    return bytes([pause]) + len(payload).to_bytes(3, "big") + payload


def forge_in(world: int, rng: random.Random) -> MessageGenerator:
    """A forge for messages that this world's peer accepts as from its own ring."""
    if world % len(WORLDS) not in _SCENES:
        solo = WORLDS[world % len(WORLDS)]()
        _SCENES[world % len(WORLDS)] = solo.settings.ranges[0].range, solo.ring_id(), [body for _, body in solo.sent]
    within, ring_id, heard = _SCENES[world % len(WORLDS)]
    return MessageGenerator(rng, within, (ME, STRANGER, HONEST), ring_id, heard)


_SCENES: dict[int, tuple[Range, bytes, list[Any]]] = {}


def seeds() -> Iterator[bytes]:
    """Every kind of message, in every world."""
    for world in range(len(WORLDS)):
        for number, kind in enumerate(KINDS):
            yield bytes([world]) + framed(encode(forge_in(world, random.Random(number)).of(kind)))


def mutate(data: bytes, seed: int) -> bytes:
    """Append a few frames to `data`, or replace it. Most frames are valid, and some are damaged."""
    rng = random.Random(seed)
    world = data[0] if data and rng.random() < 0.9 else rng.randrange(len(WORLDS))
    rest = data[1:] if rng.random() < 0.7 else b""
    forge = forge_in(world, rng)
    for _ in range(rng.randint(1, 4)):
        payload = encode(forge.message())
        if rng.random() < 0.15:
            payload = damaged(payload, rng)
        rest += framed(payload, rng.choice((0, 0, 0, 1, 10, 50)))
    return bytes([world]) + rest
