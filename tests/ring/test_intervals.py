"""`Intervals` behaves like a Python set of addresses."""

from collections.abc import Callable
from itertools import pairwise

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.intervals import IntervalsMatchASet, offsets

from ringipam.core.ring.intervals import Intervals, to_ranges
from ringipam.model.address import Range

IntervalsMatchASet.TestCase.settings = settings(max_examples=150, stateful_step_count=30, deadline=None)
TestIntervalsMatchASet = pytest.mark.slow(IntervalsMatchASet.TestCase)


def test_ranges_that_touch_are_one() -> None:
    intervals = Intervals()

    intervals.add(0, 4)
    intervals.add(8, 12)
    intervals.add(4, 8)

    assert list(intervals) == [Range(0, 12)]


def test_a_range_taken_out_of_the_middle_leaves_two() -> None:
    intervals = Intervals()
    intervals.add(0, 12)

    intervals.discard(4, 8)

    assert list(intervals) == [Range(0, 4), Range(8, 12)]
    assert intervals.size == 8
    assert repr(intervals) == "<Intervals [Range(start=0, end=4), Range(start=8, end=12)]>"


def test_a_whole_ipv6_internet_is_one_range() -> None:
    intervals = Intervals()

    intervals.add(0, 1 << 128)
    intervals.discard(1 << 127, (1 << 127) + 1)

    assert len(intervals) == 2
    assert intervals.size == (1 << 128) - 1
    assert intervals.first(1 << 127, 1 << 128) == (1 << 127) + 1


def test_only_addresses_are_in_a_set_of_addresses() -> None:
    intervals = Intervals()
    intervals.add(0, 4)

    assert "0.0.0.1" not in intervals
    assert 3 in intervals
    assert 4 not in intervals


@given(st.lists(st.tuples(offsets, offsets), max_size=8))
def test_equal_sets_have_equal_ranges_whatever_the_order_they_came_in(parts: list[tuple[int, int]]) -> None:
    forward, backward = Intervals(), Intervals()

    for start, end in parts:
        forward.add(start, end)
    for start, end in reversed(parts):
        backward.add(start, end)

    assert list(forward) == list(backward)
    assert all(left.end < right.start for left, right in pairwise(forward))


@given(st.sets(offsets))
def test_runs_are_ranges_without_a_gap_that_hold_just_these_addresses(addresses: set[int]) -> None:
    found = list(to_ranges(sorted(addresses)))

    assert [address for run in found for address in range(*run)] == sorted(addresses)
    assert all(left.end < right.start for left, right in pairwise(found))


def _empty(intervals: Intervals) -> None:
    intervals._starts[20] = 20


def _touching(intervals: Intervals) -> None:
    intervals._starts[9] = 8
    intervals.size += 1


def _miscounted(intervals: Intervals) -> None:
    intervals.size += 1


@pytest.mark.parametrize("plant", [_empty, _touching, _miscounted])
def test_check_finds_each_broken_invariant(plant: Callable[[Intervals], None]) -> None:
    intervals = Intervals()
    intervals.add(4, 8)
    intervals.check()

    plant(intervals)

    with pytest.raises(AssertionError):
        intervals.check()
