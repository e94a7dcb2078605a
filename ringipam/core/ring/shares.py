"""Divides the address range among the founders of a ring, and the ranges of a leaving host among its heirs.

All functions are deterministic, so every founder computes the same shares from the same names (docs/design/members.md,
"Starting a ring").
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from math import gcd

from ringipam.core.ring.rounding import divide_rounding_up, round_up
from ringipam.core.wire.claims import Claim, Segment
from ringipam.model.address import Range

BLOCKS_MIN = 5
"""Shares differ by at most one block. If each has at least this many, the largest is at most 6/5 of the smallest."""


def split(address_range: Range, members: Sequence[str]) -> tuple[Segment, ...]:
    """Return one contiguous share for each member, in the order of their names.

    No share is more than a quarter larger than another. Shares consist of whole blocks, whose size is the largest power
    of two for which this holds. A size like this exists if the range has `BLOCKS_MIN` addresses for each member. With
    more members than addresses, some members get nothing.
    """
    names = sorted(dict.fromkeys(members))
    if not names:
        return ()
    block = _block_size(address_range, len(names))
    blocks = address_range.size // block
    first_blocks = [divide_rounding_up(index * blocks, len(names)) for index in range(len(names) + 1)]
    bounds = [address_range.start + first * block for first in first_blocks]
    return tuple(
        Segment(start, end, Claim(0, 1, name, name))
        for name, start, end in zip(names, bounds, bounds[1:], strict=False)
        if start < end
    )


def _block_size(address_range: Range, count: int) -> int:
    """Return the largest power of two that divides both ends of the address range and allows `count` even shares."""
    ends = gcd(address_range.start, address_range.end)
    block = ends & -ends
    while block > 1:
        blocks_per_share, rest = divmod(address_range.size // block, count)
        if blocks_per_share >= BLOCKS_MIN or (blocks_per_share and not rest):
            break
        block //= 2
    return block


def divide_among_heirs(
    pieces: Sequence[Range], shares: Mapping[str, int], neighbours: Callable[[Range], tuple[str, str]]
) -> Iterator[tuple[Range, str]]:
    """Yield each part of a leaving host's ranges, with the heir that gets it.

    `shares` contains how many addresses each heir already owns, and must not be empty. Owners of neighbouring addresses
    are preferred, so that ranges stay whole, but no heir gets much more than an even share. Ranges are cut at block
    boundaries. Everything is given away.
    """
    shares = dict(shares)
    total = sum(shares.values()) + sum(piece.size for piece in pieces)
    fair = divide_rounding_up(total, len(shares))
    for piece in sorted(pieces, key=lambda piece: (-piece.size, piece.start)):
        beside = [heir for heir in dict.fromkeys(neighbours(piece)) if heir in shares]
        if piece.size <= BLOCKS_MIN:
            parts = [(piece, min(beside or shares, key=lambda heir: (shares[heir], heir)))]
        else:
            parts = _divided(piece, neighbours(piece), shares, fair)
        for part, heir in parts:
            shares[heir] += part.size
            yield part, heir


def _divided(
    piece: Range, neighbours: tuple[str, str], shares: Mapping[str, int], fair: int
) -> list[tuple[Range, str]]:
    """Give the lower end to the owner before the piece and the upper end to the owner after it, up to an even share.

    The rest goes to the heirs that own the least.
    """
    block = 1 << max(0, (piece.size // BLOCKS_MIN).bit_length() - 1)
    room = {heir: fair - share for heir, share in shares.items()}
    lo, hi = piece
    below, above = neighbours
    parts: list[tuple[Range, str]] = []
    if room.get(below, 0) > 0:
        cut = min(hi, round_up(lo + room[below], block))
        parts.append((Range(lo, cut), below))
        room[below] -= cut - lo
        lo = cut
    if lo < hi and room.get(above, 0) > 0:
        cut = max(lo, (hi - room[above]) // block * block)
        parts.append((Range(cut, hi), above))
        room[above] -= hi - cut
        hi = cut
    while lo < hi:
        heir = max(room, key=lambda heir: (room[heir], heir))
        cut = min(hi, round_up(lo + max(1, room[heir]), block))
        parts.append((Range(lo, cut), heir))
        room[heir] -= cut - lo
        lo = cut
    return parts
