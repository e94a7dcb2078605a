"""A set of free addresses that finds whole aligned blocks quickly."""

from collections.abc import Iterator
from typing import override

from sortedcontainers import SortedList

from ringipam.core.ring.intervals import Intervals
from ringipam.model.address import Range


class FreeRanges(Intervals):
    """A set of addresses that finds a free block without a scan of all ranges.

    The size of a block is a power of two, and a block starts at a multiple of its size. The order of a range is the
    exponent of the largest block in it. Ranges are indexed by order, except for ranges of order 0, which make up most
    of a fragmented space. `check` also checks this index.

    Finding a block takes O(log n) for each order that occurs.
    """

    __slots__ = ("_listed",)

    @override
    def _fill(self, starts: dict[int, int]) -> None:
        super()._fill(starts)
        by_order: dict[int, list[int]] = {}
        for end, start in starts.items():
            if order := _order(start, end):
                by_order.setdefault(order, []).append(end)
        self._listed = {order: SortedList(those) for order, those in by_order.items()}
        """Order → the ends of its ranges. Their starts change more often, as the lowest addresses are issued first."""

    def first_block(self, lo: int, hi: int, size: int) -> int | None:
        """Return the start of the lowest block of `size` in `[lo, hi)`, or None."""
        if size == 1:
            return self.first(lo, hi)
        found = None
        for ends in self._at_least(size):
            for end in ends.irange(minimum=lo + size):
                start = max(self._starts[end], lo)
                block = start + (-start % size)  # `round_up`, without the cost of a call
                if block + size <= min(end, hi):
                    found = block if found is None else min(found, block)
                elif end < hi:
                    continue  # the blocks of this range begin before `lo`
                break
        return found

    def last_block(self, lo: int, hi: int, size_max: int) -> Range | None:
        """Return the highest of the largest blocks in `[lo, hi)`, up to `size_max`, or None if nothing is free."""
        size = size_max
        while size > 1:
            starts = [
                start for ends in self._at_least(size) if (start := self._last_of(ends, lo, hi, size)) is not None
            ]
            if starts:
                return Range(max(starts), max(starts) + size)
            size //= 2
        highest = next(self.within_reversed(lo, hi), None)
        return None if highest is None else Range(highest.end - 1, highest.end)

    @override
    def check(self) -> None:
        super().check()
        listed = {(order, end) for order, ends in self._listed.items() for end in ends}
        assert listed == {(_order(*found), found.end) for found in self if _order(*found)}, "listed by order"

    def _last_of(self, ends: SortedList, lo: int, hi: int, size: int) -> int | None:
        """Return the start of the highest block of `size` in the ranges that end at `ends`."""
        top = next(self._ends(hi - 1, hi), hi)
        for end in ends.irange(minimum=lo + size, maximum=top, reverse=True):
            block: int = (min(end, hi) // size - 1) * size
            if block >= max(self._starts[end], lo):
                return block
        return None

    def _at_least(self, size: int) -> Iterator[SortedList]:
        return (ends for order, ends in self._listed.items() if ends and 1 << order >= size)

    @override
    def _cut(self, lower: int, upper: int, start: int, end: int) -> None:
        super()._cut(lower, upper, start, end)
        order = _order(lower, upper)
        if lower == start and end <= ((upper >> order) - 1) << order:
            return  # the lowest addresses were issued, and the highest block is left: the end is indexed already
        self._unlist(order, upper)
        self._list(lower, start)
        self._list(end, upper)

    @override
    def _drop(self, found: Range) -> None:
        super()._drop(found)
        self._unlist(_order(found.start, found.end), found.end)

    @override
    def _put(self, start: int, end: int) -> None:
        super()._put(start, end)
        self._list(start, end)

    def _list(self, start: int, end: int) -> None:
        if start < end and (order := _order(start, end)):
            if order not in self._listed:
                self._listed[order] = SortedList()
            self._listed[order].add(end)

    def _unlist(self, order: int, end: int) -> None:
        if order:
            self._listed[order].remove(end)


def _order(start: int, end: int) -> int:
    """Return the order of the largest block in `[start, end)`."""
    order = (end - start).bit_length() - 1
    # With 2**order addresses or more, a range contains a block of that size only if the alignment fits. Otherwise its
    # largest block has half that size.
    if order == 0 or ((end >> order) - 1) << order >= start:
        return order
    return order - 1
