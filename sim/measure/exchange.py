"""Measures anti-entropy between two peers, in bytes of the real messages."""

from ringipam.core.gossip.antientropy import (
    find_differences,
    first_message,
    newer_segments,
    part_fingerprints,
    segments_in,
)
from ringipam.core.gossip.ringparts import RingParts
from ringipam.core.gossip.roster import Roster
from ringipam.core.members.hashes import ring_id_of
from ringipam.core.ring.ring import Ring
from ringipam.core.rng import Rng
from ringipam.core.wire.claims import Claim
from ringipam.core.wire.codec import encode
from ringipam.core.wire.fields import Body
from ringipam.core.wire.gossip import Compare, Digest, Ranges
from ringipam.core.wire.links import Envelope
from ringipam.model.address import Cidr, parse_cidr
from sim.measure.standing import CLUSTER

ADDRESS_RANGE = parse_cidr("10.32.0.0/12")
OWNERS = 100


def ring_of(tokens: int, rng: Rng, address_range: Cidr = ADDRESS_RANGE) -> Ring:
    """A ring as churn leaves it: tokens of any size, neighbours with different owners."""
    starts = {address_range.start}
    while len(starts) < tokens:
        starts.add(address_range.start + rng.below(address_range.size))
    owners = [f"host{number:03}.{rng.bits64() >> 16:012x}" for number in range(OWNERS)]
    claims = (Claim(0, 1 + rng.below(200), owners[at % OWNERS], rng.pick(owners)) for at in range(tokens))
    return Ring.from_tokens(address_range.range, zip(sorted(starts), claims, strict=True))


def with_news(ring: Ring, rng: Rng) -> Ring:
    """The same ring with one range updated."""
    newer = Ring.from_tokens(ring.address_range, ring.tokens())
    start, end, claim = rng.pick(list(ring.segments()))
    newer.join(newer.grant(start, end, claim.writer, claim.owner))
    return newer


def exchange(ring: Ring, other: Ring, salt: bytes) -> list[int]:
    """The payload sizes of all messages until two rings agree. Updates both."""
    ring_id = ring_id_of(CLUSTER)
    first = first_message(RingParts(ring), Roster(), Roster(), salt, 1)
    waiting: list[tuple[Ring, Ring, Body]] = [(other, ring, first)]
    sizes = []
    while waiting:
        here, there, body = waiting.pop(0)
        sizes.append(len(encode(Envelope(ring_id, body))))
        waiting += [(there, here, answer) for answer in _answers(here, body)]
    assert ring == other, "they agree"
    return sizes


def _answers(ring: Ring, body: Body) -> list[Body]:
    match body:
        case Digest(salt, digest):
            parts = RingParts(ring)
            same = parts.fingerprint(*ring.address_range, salt) == digest
            return [] if same else [Compare(salt, tuple(part_fingerprints(parts, *ring.address_range, salt)))]
        case Compare(salt, theirs):
            finer, differing = find_differences(RingParts(ring), theirs, salt)
            answers: list[Body] = [Compare(salt, tuple(finer))] if finer else []
            return [*answers, *segments_in(ring, differing)]
        case Ranges(segments, answer):
            ring.join(segments)
            return list(newer_segments(ring, body)) if answer else []
        case _:
            raise AssertionError(f"no part of an exchange: {body}")
