"""`FreeRanges` finds the same blocks as a search through all addresses, but without that search."""

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import rule
from ring_oracle import SIZE
from support.intervals import IntervalsMatchASet, offsets

from ringipam.core.ring.freeranges import FreeRanges
from ringipam.core.ring.rounding import round_up
from ringipam.model.address import Range

sizes = st.sampled_from([1 << order for order in range(SIZE.bit_length() + 1)])


class FreeRangesMatchASet(IntervalsMatchASet):
    """Also compares the search for blocks in random sets of ranges."""

    def __init__(self) -> None:
        super().__init__()
        self.intervals: FreeRanges = FreeRanges()

    @rule(start=offsets, end=offsets, size=sizes)
    def ask_for_a_block(self, start: int, end: int, size: int) -> None:
        lo, hi = self.base + start, self.base + end

        assert self.intervals.first_block(lo, hi, size) == min(self._blocks(lo, hi, size), default=None)

        fitting = (each for each in (size >> order for order in range(size.bit_length())) if self._blocks(lo, hi, each))
        largest = next(fitting, None)
        highest = None if largest is None else max(self._blocks(lo, hi, largest))
        found = None if highest is None or largest is None else Range(highest, highest + largest)
        assert self.intervals.last_block(lo, hi, size) == found

    def _blocks(self, lo: int, hi: int, size: int) -> list[int]:
        """The starts of all aligned blocks of `size` in `[lo, hi)` that are wholly in the set."""
        first = round_up(lo, size)
        return [at for at in range(first, hi - size + 1, size) if self.addresses.issuperset(range(at, at + size))]


FreeRangesMatchASet.TestCase.settings = settings(max_examples=200, stateful_step_count=30, deadline=None)
TestFreeRangesMatchASet = pytest.mark.slow(FreeRangesMatchASet.TestCase)


class Looked(FreeRanges):
    """Counts the ranges that a search examines."""

    __slots__ = ("looks",)

    def _start_of(self, end: int) -> int:
        self.looks += 1
        return super()._start_of(end)


def test_a_block_is_found_among_many_fragments_without_a_look_at_each() -> None:
    free = Looked()
    for number in range(20_000):
        free.add(4 * number, 4 * number + 1 + number % 3)
    free.add(1 << 20, (1 << 20) + 64)
    free.looks = 0

    assert free.first_block(0, 1 << 21, 16) == 1 << 20
    assert free.last_block(0, 1 << 20, 16) == Range(79_996, 79_998)
    assert free.first_block(0, 1 << 20, 16) is None
    assert free.looks < 20
