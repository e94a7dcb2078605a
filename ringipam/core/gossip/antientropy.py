"""Anti-entropy: two peers find out where their rings or member lists differ, and exchange only that.

This is range-based set reconciliation (Meyer, "Range-Based Set Reconciliation", SRDS 2023). The peers compare
fingerprints of ranges, and split the ranges that differ until few tokens are left. If nothing differs, they exchange
only one fingerprint of the ring and one of the member list. All functions here are pure.
"""

from collections.abc import Iterable
from itertools import batched
from typing import Protocol

from ringipam.core.gossip.ringparts import RingParts
from ringipam.core.gossip.roster import POSITIONS, Roster
from ringipam.core.ring.ring import Ring
from ringipam.core.wire.claims import Segment
from ringipam.core.wire.gossip import CompareMembers, CompareRegister, Digest, RangeFingerprint, Ranges
from ringipam.core.wire.limits import PRINT_BYTES
from ringipam.model.address import ALL_ADDRESSES, Range

PARTS = 8
"""A range that differs is split into this many parts."""
SEGMENTS_MAX = 2_000
"""Segments in one message."""


class Comparable(Protocol):
    """Something that can be compared part by part: a ring, a member list or a register of lasting leases."""

    def fingerprint(self, lo: int, hi: int, salt: bytes) -> bytes:
        """Return a fingerprint of everything in `[lo, hi)`."""

    def pieces(self, lo: int, hi: int, parts: int) -> list[Range]:
        """Split `[lo, hi)` into up to `parts` pieces. There are at least two, unless `[lo, hi)` contains little."""

    def few(self, lo: int, hi: int) -> bool:
        """Return whether `[lo, hi)` contains so little that sending it is cheaper than comparing smaller parts."""


def first_message(ring: RingParts, roster: Roster, register: Comparable, salt: bytes, ranges: int) -> Digest:
    """Return the first message of an exchange."""
    return Digest(
        salt,
        ring.fingerprint(*ring.address_range, salt),
        roster.fingerprint(*POSITIONS, salt),
        ranges,
        register.fingerprint(*ring.address_range, salt),
    )


def part_fingerprints(mine: Comparable, lo: int, hi: int, salt: bytes) -> list[RangeFingerprint]:
    """Return fingerprints of the parts of `[lo, hi)`. They answer a fingerprint of `[lo, hi)` that differs."""
    return [short_fingerprint(mine, piece, salt) for piece in mine.pieces(lo, hi, PARTS)]


def short_fingerprint(mine: Comparable, piece: Range, salt: bytes) -> RangeFingerprint:
    return RangeFingerprint(*piece, mine.fingerprint(*piece, salt)[:PRINT_BYTES])


def compare_register(register: Comparable, salt: bytes) -> CompareRegister:
    """Return the message that begins the comparison of two registers of lasting leases."""
    return CompareRegister(salt, tuple(part_fingerprints(register, *ALL_ADDRESSES, salt)))


def compare_members(roster: Roster, salt: bytes, plan: bytes) -> CompareMembers:
    """Return the message that begins the comparison of two lists of members and shared documents."""
    return CompareMembers(salt, tuple(part_fingerprints(roster, *POSITIONS, salt)), plan)


def find_differences(
    mine: Comparable, theirs: Iterable[RangeFingerprint], salt: bytes
) -> tuple[list[RangeFingerprint], list[Range]]:
    """Compare another peer's fingerprints with this peer's data.

    Returns fingerprints for the parts of large ranges that differ, and the small ranges that differ, whose content is
    to be sent.
    """
    finer: list[RangeFingerprint] = []
    differing: list[Range] = []
    for start, end, digest in theirs:
        if mine.fingerprint(start, end, salt)[:PRINT_BYTES] == digest:
            continue
        if mine.few(start, end):
            differing.append(Range(start, end))
        else:
            finer += part_fingerprints(mine, start, end, salt)
    return finer, differing


def segments_in(ring: Ring, differing: Iterable[Range]) -> list[Ranges]:
    """Return messages with this ring's segments in the ranges that differ. They ask the receiver for newer ones."""
    return _pages([segment for piece in differing for segment in ring.segments(*piece)], answer=True)


def newer_segments(ring: Ring, ranges: Ranges) -> list[Ranges]:
    """Return messages with the segments for which this ring has newer claims than `ranges`. Join `ranges` first."""
    mine = [
        segment
        for start, end, claim in ranges.segments
        for segment in ring.segments(start, end)
        if segment.claim != claim
    ]
    return _pages(mine, answer=False)


def _pages(segments: list[Segment], *, answer: bool) -> list[Ranges]:
    return [Ranges(page, answer) for page in batched(segments, SEGMENTS_MAX)]
