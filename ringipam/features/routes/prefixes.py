"""Turns ranges and their next hops into the fewest prefixes for a routing table, and follows their changes."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from ringipam.model.address import Cidr


class Stretch(NamedTuple):
    """Neighbouring addresses with the same next hop."""

    start: int
    end: int
    hop: str
    """"" if no route may cover these addresses."""


@dataclass(slots=True)
class _Block:
    """An aligned block of addresses."""

    hops: frozenset[str] = frozenset()
    """The next hops with which a route for the whole block saves the most. Empty if no route may cover all of it."""
    halves: tuple[_Block, _Block] | None = None
    """None if all its addresses have the same next hop."""
    route: str = ""
    """The next hop of its own route, if it has one."""
    inherited: str | None = None
    """The next hop of the route around it when `route` was chosen. None if the block has changed since."""


class Prefixes:
    """The routes that lead each address of a range to its next hop. As always, the longest prefix counts.

    The algorithm is ORTC (Draves, King, Venkatachary and Zill, "Constructing Optimal IP Routing Tables", INFOCOM 1999),
    which here also leaves out addresses without a next hop. It keeps its tree, and visits only the blocks that a change
    concerns. The routes depend on the next hops alone, not on the order in which those were given.

    >>> from ringipam.model.address import parse_cidr
    >>> prefixes = Prefixes(net := parse_cidr("10.0.0.0/24"))
    >>> at = net.start
    >>> for stretch in Stretch(at, at + 256, "c"), Stretch(at, at + 32, "d"), Stretch(at, at + 32, "c"):
    ...     print({str(prefix): hop for prefix, hop in prefixes.assign([stretch]).items()})
    {'10.0.0.0/24': 'c'}
    {'10.0.0.0/27': 'd'}
    {'10.0.0.0/27': ''}
    """

    def __init__(self, within: Cidr, apart: str = "") -> None:
        """The routes of the next hop `apart` neither contain others nor lie in them, so they can be left out."""
        self._within, self._apart = within, apart
        self._root = _Block()
        self._changed: dict[Cidr, str] = {}

    def assign(self, stretches: Sequence[Stretch]) -> dict[Cidr, str]:
        """Give these addresses their next hops, and return the routes that change. "" stands for one that goes.

        The stretches are in order, lie in the range, and do not overlap.
        """
        self._changed = {}
        if stretches:
            self._assign(self._root, self._within.start, self._within.size, stretches)
            self._choose(self._root, self._within.start, self._within.size, "")
        return self._changed

    def _assign(self, block: _Block, start: int, size: int, stretches: Sequence[Stretch]) -> None:
        block.inherited = None
        first = stretches[0]
        if first.start <= start and start + size <= first.end:
            block.hops = frozenset([first.hop] if first.hop else [])
            self._merge(block, start, size)
            return
        lower, upper = block.halves = block.halves or (_Block(block.hops), _Block(block.hops))
        middle = start + size // 2
        if first.start < middle:
            self._assign(lower, start, size // 2, [stretch for stretch in stretches if stretch.start < middle])
        if stretches[-1].end > middle:
            self._assign(upper, middle, size // 2, [stretch for stretch in stretches if stretch.end > middle])
        if lower.hops == upper.hops and not (lower.halves or upper.halves):
            block.hops = lower.hops
            self._merge(block, start, size)
        elif lower.hops and upper.hops and self._apart not in lower.hops and self._apart not in upper.hops:
            block.hops = (lower.hops & upper.hops) or (lower.hops | upper.hops)
        else:
            block.hops = frozenset()

    def _merge(self, block: _Block, start: int, size: int) -> None:
        """Drop the blocks within, and their routes."""
        halves, block.halves = block.halves or (), None
        for at, half in zip((start, start + size // 2), halves, strict=False):
            self._put(half, at, size // 2, "")
            self._merge(half, at, size // 2)

    def _choose(self, block: _Block, start: int, size: int, inherited: str) -> None:
        if block.inherited != inherited:
            block.inherited = inherited
            self._put(block, start, size, min(block.hops) if block.hops and inherited not in block.hops else "")
            if block.halves:
                self._choose(block.halves[0], start, size // 2, block.route or inherited)
                self._choose(block.halves[1], start + size // 2, size // 2, block.route or inherited)

    def _put(self, block: _Block, start: int, size: int, route: str) -> None:
        if route != block.route:
            block.route = self._changed[Cidr(start, self._within.bits + 1 - size.bit_length())] = route
