"""A set of addresses, stored as ranges. A free /64 is one entry."""

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from itertools import batched
from typing import override

from sortedcontainers import SortedDict

from ringipam.model.address import Range

NO_GAP = (0, 0)


class Intervals:
    """A set of addresses.

    Invariants, checked by `check`:

    * Ranges are not empty, do not overlap and do not touch. So equal sets have equal ranges.
    * `size` is the sum of their sizes.
    * No range ends inside `_gap`, and a range ends at the end of `_gap`.

    With n ranges, `add` and `discard` take O(log n + ranges merged or removed), and queries O(log n + results).
    """

    __slots__ = ("_gap", "_starts", "size")

    def __init__(self, ranges: Iterable[tuple[int, int]] = ()) -> None:
        self._fill({end: start for start, end in merged(ranges)})

    def _fill(self, starts: dict[int, int]) -> None:
        """Replace all ranges."""
        self._starts = SortedDict(starts)
        """The end of each range → its start.

        The lowest addresses are issued first, so issuing usually changes no key.
        """
        self._gap = NO_GAP
        """The address of the last search, and the next end after it. Most allocations ask about the same range."""
        self.size = sum(starts) - sum(starts.values())
        """The number of addresses."""

    def __len__(self) -> int:
        """Return the number of ranges."""
        return len(self._starts)

    def __iter__(self) -> Iterator[Range]:
        return (Range(start, end) for end, start in self._starts.items())

    def __contains__(self, address: object) -> bool:
        return isinstance(address, int) and self.first(address, address + 1) is not None

    @override
    def __repr__(self) -> str:
        return f"<Intervals {list(self)}>"

    def add(self, start: int, end: int) -> None:
        """Add `[start, end)`. The set may already contain a part of it."""
        if start >= end:
            return
        for touching in self._touching(start - 1, end + 1):
            start, end = min(start, touching.start), max(end, touching.end)
            self._drop(touching)
        self._put(start, end)

    def discard(self, start: int, end: int) -> None:
        """Remove `[start, end)`. The set need not contain all of it."""
        if start >= end or (found := self._after(start)) is None:
            return
        upper, lower = found
        if lower <= start and end <= upper:  # it lies in one range, as is nearly always the case
            self._cut(lower, upper, start, end)
            return
        if end <= lower:
            return
        for touching in self._touching(start, end):
            self._drop(touching)
            self._put(touching.start, min(touching.end, start))
            self._put(max(touching.start, end), touching.end)

    def discard_all(self, holes: Iterable[tuple[int, int]]) -> None:
        """Remove many ranges, sorted and without overlaps. O(all ranges), instead of O(log n) for each."""
        self._fill({end: start for start, end in _without(self, holes)})

    def within(self, lo: int, hi: int) -> Iterator[Range]:
        """Yield the ranges in `[lo, hi)`, in order and clipped to it. Do not change the set meanwhile."""
        for end in self._ends(lo, hi):
            yield Range(max(self._starts[end], lo), min(end, hi))

    def within_reversed(self, lo: int, hi: int) -> Iterator[Range]:
        """Yield the same ranges as `within`, from the highest to the lowest."""
        if lo >= hi:
            return
        across = self._after(hi - 1)
        top = across[0] if across is not None and across[1] < hi else hi - 1
        for end in self._starts.irange(lo + 1, top, reverse=True):
            yield Range(max(self._starts[end], lo), min(end, hi))

    def count(self, lo: int, hi: int, at_most: int | None = None) -> int:
        """Count the addresses in `[lo, hi)`, up to `at_most`."""
        if self.first(lo, hi) is None:
            return 0
        if at_most == 1:
            return 1
        return total_size(self.within(lo, hi), at_most)

    def first(self, lo: int, hi: int) -> int | None:
        """Return the lowest address in `[lo, hi)`, or None. O(log n)."""
        if not self._starts or (found := self._after(lo)) is None:
            return None
        first = max(lo, found[1])
        return first if first < hi else None

    def check(self) -> None:
        """Assert the invariants of the class."""
        before: int | None = None
        for start, end in self:
            assert start < end, f"range at {start} has addresses"
            assert before is None or before < start, f"range at {start} touches none before it"
            before = end
        assert self.size == sum(found.size for found in self), "size is the sum of the sizes"
        known, end = self._gap
        assert not end or next(self._starts.irange(known + 1), None) == end, "the last search is still true"

    def _after(self, address: int) -> tuple[int, int] | None:
        """Return the end and the start of the range that contains an address, or else of the next range."""
        known, end = self._gap
        if not known <= address < end:
            index = self._starts.bisect_right(address)
            if index == len(self._starts):
                return None
            end = self._starts.peekitem(index)[0]
            self._gap = address, end
        return end, self._starts[end]

    def _ends(self, lo: int, hi: int) -> Iterator[int]:
        """Yield the ends of the ranges that overlap `[lo, hi)`."""
        if lo < hi and self._starts:
            for end in self._starts.irange(lo + 1):
                if self._starts[end] >= hi:
                    return
                yield end

    def _touching(self, lo: int, hi: int) -> list[Range]:
        """Return the ranges that overlap `[lo, hi)`, not clipped to it."""
        return [Range(self._starts[end], end) for end in self._ends(lo, hi)]

    def _cut(self, lower: int, upper: int, start: int, end: int) -> None:
        """Remove `[start, end)` from the range `[lower, upper)`, which contains it."""
        if lower < start:
            self._starts[start] = lower
            self._gap = NO_GAP
        if end < upper:
            self._starts[upper] = end
        else:
            del self._starts[upper]
            self._gap = NO_GAP
        self.size -= end - start

    def _drop(self, found: Range) -> None:
        del self._starts[found.end]
        self._gap = NO_GAP
        self.size -= found.size

    def _put(self, start: int, end: int) -> None:
        if start < end:
            self._starts[end] = start
            self._gap = NO_GAP
            self.size += end - start


def total_size(ranges: Iterable[tuple[int, ...]], at_most: int | None) -> int:
    """Count the addresses of ranges or rests, up to `at_most`. The ranges after that are not read."""
    found = 0
    for span in ranges:
        found += span[1] - span[0]
        if at_most is not None and found >= at_most:
            return at_most
    return found


def to_ranges(addresses: Iterable[int]) -> Iterator[Range]:
    """Convert sorted addresses without duplicates to ranges."""
    start = end = 0
    for address in addresses:
        if address != end:
            if start < end:
                yield Range(start, end)
            start = address
        end = address + 1
    if start < end:
        yield Range(start, end)


def covering_ranges(ranges: Sequence[Range], at_most: int) -> tuple[Range, ...]:
    """Cover `ranges`, which are sorted, with at most `at_most` ranges. Neighbours are joined, including their gap."""
    while len(ranges) > at_most:
        ranges = [Range(pair[0].start, pair[-1].end) for pair in batched(ranges, 2)]
    return tuple(ranges)


def difference(ranges: Iterable[tuple[int, int]], holes: Iterable[tuple[int, int]]) -> list[Range]:
    """Return the parts of `ranges` that lie in none of the `holes`, in order. Both may be unsorted and may overlap.

    O(n log n) for n ranges and holes, and O(n) if they are sorted.
    """
    return [Range(start, end) for start, end in _without(merged(ranges), merged(holes))]


def clipped(ranges: Sequence[Range], span: Range) -> list[Range]:
    """Return the parts of sorted ranges that lie in a span. It reads only those near the span."""
    near = ranges[max(0, bisect_left(ranges, (span.start,)) - 1) : bisect_left(ranges, (span.end,))]
    return list(filter(None, map(span.intersect, near)))


def spliced(ranges: list[Range], span: Range, new: Iterable[Range]) -> list[Range]:
    """Return a copy of sorted ranges that has just the `new` ones inside a span. It reads only those near the span."""
    first = max(0, bisect_left(ranges, (span.start,)) - 1)
    last = bisect_left(ranges, (span.end + 1,))
    copy = ranges.copy()
    copy[first:last] = merged([*difference(ranges[first:last], [span]), *new])
    return copy


def merged(ranges: Iterable[tuple[int, int]]) -> Iterator[Range]:
    """Sort ranges, and merge those that overlap or touch."""
    lo = hi = 0
    for start, end in sorted(ranges):
        if start > hi:
            if lo < hi:
                yield Range(lo, hi)
            lo = hi = start
        hi = max(hi, end)
    if lo < hi:
        yield Range(lo, hi)


def _without(ranges: Iterable[tuple[int, int]], holes: Iterable[tuple[int, int]]) -> Iterator[tuple[int, int]]:
    """Yield the parts of `ranges` that lie in none of the `holes`. Both must be sorted and without overlaps."""
    queue = iter(holes)
    hole = next(queue, None)
    for start, end in ranges:
        while hole is not None and hole[0] < end:
            if start < hole[0]:
                yield start, hole[0]
            start = max(start, hole[1])
            if hole[1] > end:
                break
            hole = next(queue, None)
        if start < end:
            yield start, end
