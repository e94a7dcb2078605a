"""Turns ranges and their next hops into the fewest prefixes for a routing table."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from ringipam.model.address import Cidr


class Stretch(NamedTuple):
    """Neighbouring addresses with the same next hop."""

    start: int
    end: int
    hop: str
    """"" if no route may cover these addresses."""


class _Block(NamedTuple):
    """An aligned block of addresses."""

    start: int
    size: int
    hops: frozenset[str]
    """The next hops with which a route for the whole block saves the most. Empty if no route may cover all of it."""
    halves: tuple[_Block, ...] = ()


def fewest_prefixes(stretches: Sequence[Stretch], within: Cidr) -> dict[Cidr, str]:
    """Return the routes that lead each address of `within` to its next hop. As always, the longest prefix counts.

    `stretches` are in order and cover all of `within`. The algorithm is ORTC (Draves, King, Venkatachary and Zill,
    "Constructing Optimal IP Routing Tables", INFOCOM 1999), which here also leaves out addresses without a next hop.

    >>> from ringipam.model.address import parse_cidr
    >>> net = parse_cidr("10.0.0.0/24")
    >>> at = net.start
    >>> routes = fewest_prefixes([Stretch(at, at + 32, "b"), Stretch(at + 32, at + 256, "c")], net)
    >>> {str(prefix): hop for prefix, hop in routes.items()}
    {'10.0.0.0/24': 'c', '10.0.0.0/27': 'b'}
    """
    return dict(_routes(_block(stretches, within.start, within.size), "", within))


def _block(stretches: Sequence[Stretch], start: int, size: int) -> _Block:
    if len(stretches) == 1:
        return _Block(start, size, frozenset(filter(None, [stretches[0].hop])))
    half = size // 2
    middle = start + half
    lower = _block([one for one in stretches if one.start < middle], start, half)
    upper = _block([one for one in stretches if one.end > middle], middle, half)
    either = lower.hops | upper.hops if lower.hops and upper.hops else frozenset[str]()
    return _Block(start, size, lower.hops & upper.hops or either, (lower, upper))


def _routes(block: _Block, inherited: str, within: Cidr) -> Iterator[tuple[Cidr, str]]:
    """Yield the routes of a block, unless they equal the route `inherited` of the block around it."""
    if block.hops and inherited not in block.hops:
        inherited = min(block.hops)
        yield Cidr(block.start, within.prefix_len + (within.size // block.size).bit_length() - 1), inherited
    for half in block.halves:
        yield from _routes(half, inherited, within)
