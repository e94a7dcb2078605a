"""Compares intervals with a set of numbers."""

from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule
from ring_oracle import BASES, SIZE

from ringipam.core.ring.intervals import Intervals, to_ranges

offsets = st.integers(0, SIZE)


class IntervalsMatchASet(RuleBasedStateMachine):
    """Applies random changes and queries. A range that ends before its start is empty."""

    def __init__(self) -> None:
        super().__init__()
        self.base = 0
        self.intervals = Intervals()
        self.addresses: set[int] = set()

    @initialize(base=st.sampled_from(BASES))
    def settle(self, base: int) -> None:
        self.base = base

    @rule(start=offsets, end=offsets)
    def add(self, start: int, end: int) -> None:
        for _ in range(2):
            self.intervals.add(self.base + start, self.base + end)
        self.addresses.update(range(self.base + start, self.base + end))

    @rule(start=offsets, end=offsets)
    def discard(self, start: int, end: int) -> None:
        for _ in range(2):
            self.intervals.discard(self.base + start, self.base + end)
        self.addresses.difference_update(range(self.base + start, self.base + end))

    @rule(taken=st.sets(offsets))
    def discard_all(self, taken: set[int]) -> None:
        holes = list(to_ranges(sorted(self.base + offset for offset in taken)))
        self.intervals.discard_all(holes)
        self.addresses.difference_update(self.base + offset for offset in taken)

    @rule(start=offsets, end=offsets, at_most=st.integers(0, SIZE))
    def ask(self, start: int, end: int, at_most: int) -> None:
        lo, hi = self.base + start, self.base + end
        part = sorted(address for address in self.addresses if lo <= address < hi)

        assert [address for found in self.intervals.within(lo, hi) for address in range(*found)] == part
        assert list(self.intervals.within_reversed(lo, hi)) == list(self.intervals.within(lo, hi))[::-1]
        assert self.intervals.count(lo, hi) == len(part)
        assert self.intervals.count(lo, hi, at_most=at_most) == min(at_most, len(part))
        assert self.intervals.first(lo, hi) == (part[0] if part else None)
        assert (lo in self.intervals) == (lo in self.addresses)

    @invariant()
    def holds_the_same(self) -> None:
        self.intervals.check()
        assert self.intervals.size == len(self.addresses)
        assert [address for found in self.intervals for address in range(*found)] == sorted(self.addresses)
        assert len(self.intervals) == len(list(self.intervals))
