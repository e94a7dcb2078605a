"""Addresses that rest after use, each until its own time. Times are in milliseconds, and come from the caller.

During the rest, ARP and DNS entries of the last holder can expire (docs/design/leases.md, "Leases").
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import NamedTuple

from sortedcontainers import SortedDict, SortedList

from ringipam.model.address import Range

SCAN_MAX = 64
"""With fewer ranges than this, `first_due` compares them all."""


class Resting(NamedTuple):
    """The addresses of `[start, end)` rest until `until`."""

    start: int
    end: int
    until: int
    strict: bool = False
    """The addresses may still be in use. They are not issued before the rest ends, even if nothing else is free."""


@dataclass(frozen=True, slots=True)
class Rows:
    """The changed rows of the quarantine, keyed by start, to be stored (safety.md S20). False if there are none."""

    dropped: tuple[int, ...]
    put: tuple[Resting, ...]

    def __bool__(self) -> bool:
        return bool(self.dropped or self.put)


NO_ROWS = Rows(dropped=(), put=())


class Quarantine:
    """The resting ranges.

    Invariants, checked by `check`:

    * Ranges are not empty and do not overlap.
    * `_due` contains exactly these ranges.
    * `size` is the sum of their sizes, and `next_wake` the earliest end of a rest.

    With n ranges, a change takes O(log n) for each range that it touches.
    """

    __slots__ = ("_due", "_rows", "next_wake", "size")

    def __init__(self) -> None:
        self._rows = SortedDict()
        """The start of each range → its rest."""
        self._due = SortedList()
        """`(until, start)` of each range, sorted."""
        self.size = 0
        """The number of addresses."""
        self.next_wake: int | None = None
        """When the next rest ends. Cached, as it is read after every event."""

    def __len__(self) -> int:
        """Return the number of ranges."""
        return len(self._rows)

    def __iter__(self) -> Iterator[Resting]:
        rows: Iterator[Resting] = iter(self._rows.values())
        return rows

    def within(self, lo: int, hi: int) -> Iterator[Resting]:
        """Yield the rests in `[lo, hi)`, in order and clipped to it. Do not change the quarantine meanwhile."""
        return (rest._replace(start=max(rest.start, lo), end=min(rest.end, hi)) for rest in self._overlapping(lo, hi))

    def rest(self, start: int, end: int, until: int, strict: bool = False) -> Rows:
        """Make `[start, end)` rest until `until`. This replaces earlier rests."""
        if start >= end:
            return NO_ROWS
        before = self.discard(start, end)
        rested = Resting(start, end, until, strict)
        self._put(rested)
        if not before:
            return Rows((), (rested,))
        return Rows(tuple(key for key in before.dropped if key != start), tuple(sorted((*before.put, rested))))

    def discard(self, start: int, end: int) -> Rows:
        """Remove `[start, end)`. Where a resting range extends beyond it, that part continues to rest."""
        if not self._rows or not (overlapping := list(self._overlapping(start, end))):
            return NO_ROWS
        dropped: list[int] = []
        put: list[Resting] = []
        for resting in overlapping:
            self._drop(resting)
            if resting.start < start:
                put.append(resting._replace(end=start))
            else:
                dropped.append(resting.start)
            if resting.end > end:
                put.append(resting._replace(start=end))
        for remaining in put:
            self._put(remaining)
        return Rows(tuple(dropped), tuple(put))

    def remove_expired(self, now: int) -> list[Resting]:
        """Remove and return the ranges whose rest has ended."""
        woken: list[Resting] = []
        while self._due and self._due[0][0] <= now:
            woken.append(self._rows[self._due[0][1]])
            self._drop(woken[-1])
        return woken

    def first_due(self, lo: int, hi: int) -> tuple[int, int] | None:
        """Return `(until, address)` of the address in `[lo, hi)` whose rest ends first, or None. Skips strict rests.

        If `[lo, hi)` contains few ranges, all of them are compared. Otherwise the ranges are searched in the order in
        which their rests end, as an early range probably lies in `[lo, hi)`.
        """
        few = list(islice(self.within(lo, hi), SCAN_MAX))
        if len(few) < SCAN_MAX:
            return min(((rest.until, rest.start) for rest in few if not rest.strict), default=None)
        for until, start in self._due:
            if start < hi and self._rows[start].end > lo and not self._rows[start].strict:
                return until, max(start, lo)
        return None

    def first_between(self, pieces: Sequence[Range], after: int, until: int) -> int | None:
        """Return an address of `pieces` whose rest ends in `[after, until]`, the earliest first. Skips strict rests."""
        for _, start in self._due.irange((after, 0), (until + 1, 0)):
            rest = self._rows[start]
            for piece in pieces:
                if not rest.strict and (both := piece.intersect(Range(rest.start, rest.end))) is not None:
                    return both.start
        return None

    def check(self) -> None:
        """Assert the invariants of the class."""
        before: int | None = None
        for key, (start, end, *_) in self._rows.items():
            assert key == start < end, f"range at {key} has addresses"
            assert before is None or before <= start, f"range at {key} overlaps none before it"
            before = end
        assert list(self._due) == sorted((row.until, row.start) for row in self), "a place in the order for each range"
        assert self.size == sum(row.end - row.start for row in self), "size is the sum of the sizes"
        assert self.next_wake == min((row.until for row in self), default=None), "when the next rest ends"

    def _overlapping(self, lo: int, hi: int) -> Iterator[Resting]:
        """Yield the rests that overlap `[lo, hi)`, not clipped to it."""
        if lo >= hi:
            return
        index = self._rows.bisect_right(lo)
        if index:
            _, lower = self._rows.peekitem(index - 1)
            if lower.end > lo:
                yield lower
        if index == len(self._rows):
            return
        for start in self._rows.irange(lo + 1, hi - 1):
            yield self._rows[start]

    def _drop(self, resting: Resting) -> None:
        del self._rows[resting.start]
        self._due.remove((resting.until, resting.start))
        self.size -= resting.end - resting.start
        self.next_wake = self._due[0][0] if self._due else None

    def _put(self, resting: Resting) -> None:
        self._rows[resting.start] = resting
        self._due.add((resting.until, resting.start))
        self.size += resting.end - resting.start
        if self.next_wake is None or resting.until < self.next_wake:
            self.next_wake = resting.until
