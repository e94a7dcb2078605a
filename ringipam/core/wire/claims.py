"""Claims, which are the ring's entries for addresses, and segments, which are ranges with one claim."""

from typing import Annotated, NamedTuple

from ringipam.core.wire import limits
from ringipam.core.wire.fields import Check, Count, PeerId, PeerOrNobody, Wide, kind_of
from ringipam.core.wire.kinds import Kind, PeerTable, Reader, array, index_of
from ringipam.errors import PeerError


@Check("a claim with a writer", lambda claim: claim.writer)
class Claim(NamedTuple):
    """The ring's entry for an address: who owns it, and which peer wrote that (docs/design/ownership.md, "The ring").

    Claims are compared as tuples, and the greater claim is newer. So the order of the fields matters. Between correct
    peers, epoch and version decide. Owner and writer only ensure that any two claims can be ordered.
    """

    epoch: Count
    version: Count
    owner: PeerId
    writer: PeerOrNobody

    @property
    def stamp(self) -> tuple[int, int]:
        return self.epoch, self.version


NOBODY = Claim(epoch=0, version=0, owner="", writer="")
"""The claim of addresses that nobody is known to own. It is less than every claim that has an owner."""


class Segment(NamedTuple):
    """The range `[start, end)`, with the claim that all its addresses have.

    Changes are sent as segments. A token has no end, so its receiver would have to guess the end.
    """

    start: int
    end: int
    claim: Claim


# In lists of ranges, each start is relative to the end before it. This takes few bytes if the ranges are neighbours.

_read_segment = array(*map(kind_of, (Wide, Wide, Count, Count, PeerOrNobody, PeerOrNobody)))


def _put_segments(peers: PeerTable, segments: tuple[Segment, ...]) -> list[object]:
    found: list[object] = []
    reached = 0
    for start, end, (epoch, version, owner, writer) in segments:
        found.append([start - reached, end - start, epoch, version, index_of(peers, owner), index_of(peers, writer)])
        reached = end
    return found


def _read_segments(reader: Reader) -> tuple[Segment, ...]:
    found = []
    end = 0
    for _ in range(reader.length(limits.SEGMENTS_MAX)):
        gap, size, epoch, version, owner, writer = _read_segment(reader)
        start, end = bounds_after(end, gap, size)
        claim = Claim(epoch, version, owner, writer)
        if not (owner and writer) and claim != NOBODY:
            raise PeerError(f"malformed message: a claim without an owner or a writer: {claim}")
        found.append(Segment(start, end, claim))
    return tuple(found)


def bounds_after(reached: int, gap: int, size: int) -> tuple[int, int]:
    start = reached + gap
    end = start + size
    if start < end <= limits.ADDRESS_MAX:
        return start, end
    raise PeerError(f"malformed message: not a range: {start} to {end}")


Segments = Annotated[tuple[Segment, ...], Kind(_read_segments, _put_segments)]
