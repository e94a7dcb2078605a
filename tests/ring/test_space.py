"""`Space` issues and donates the right addresses, compared with a set of free and a dictionary of resting ones."""

from collections.abc import Callable, Iterable

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule
from ring_oracle import BASES, SIZE

from ringipam.core.ring.quarantine import Quarantine, Resting, Rows
from ringipam.core.ring.rounding import round_up
from ringipam.core.ring.space import Space
from ringipam.model.address import Range

offsets = st.integers(0, SIZE)
times = st.integers(0, 9)


class SpaceMatchesASet(RuleBasedStateMachine):
    """Applies random changes and queries. `disk` is the table of resting ranges that results from the returned rows."""

    def __init__(self) -> None:
        super().__init__()
        self.base = BASES[0]
        self.space = Space()
        self.free: set[int] = set()
        self.resting: dict[int, tuple[int, bool]] = {}
        self.disk: dict[int, Resting] = {}

    @initialize(base=st.sampled_from(BASES))
    def settle(self, base: int) -> None:
        self.base = base

    @rule(start=offsets, end=offsets)
    def add(self, start: int, end: int) -> None:
        self.space.add(self.base + start, self.base + end)
        self.free.update(address for address in self._range(start, end) if address not in self.resting)

    @rule(start=offsets, end=offsets)
    def remove(self, start: int, end: int) -> None:
        self._write(self.space.remove(self.base + start, self.base + end))
        for address in self._range(start, end):
            self.free.discard(address)
            self.resting.pop(address, None)

    @rule(start=offsets, end=offsets, until=times, strict=st.booleans())
    def rest(self, start: int, end: int, until: int, strict: bool) -> None:
        self._write(self.space.rest(self.base + start, self.base + end, until, strict=strict))
        for address in self._range(start, end):
            self.free.discard(address)
            self.resting[address] = until, strict

    @rule(now=times)
    def wake(self, now: int) -> None:
        self._write(self.space.wake(now))
        for address in [address for address, (until, _) in self.resting.items() if until <= now]:
            self.free.add(address)
            del self.resting[address]

    @rule(start=offsets, end=offsets, at_most=st.integers(0, SIZE))
    def ask(self, start: int, end: int, at_most: int) -> None:
        lo, hi = self.base + start, self.base + end
        free = [address for address in self._range(start, end) if address in self.free]
        resting = {address: self.resting[address] for address in self._range(start, end) if address in self.resting}

        assert self.space.count_free(lo, hi) == len(free)
        assert self.space.count(lo, hi) == len(free) + len(resting)
        assert self.space.count(lo, hi, at_most) == min(at_most, len(free) + len(resting))
        assert _by_address(self.space.resting(lo, hi)) == resting
        issuable = [(until, address) for address, (until, strict) in resting.items() if not strict]
        assert self.space.pick(lo, hi) == (free[0] if free else min(issuable, default=(0, None))[1])
        assert self.space.has_strict_rest(lo, hi) == (len(issuable) < len(resting))

    @invariant()
    def holds_the_same(self) -> None:
        self.space.check()
        assert [address for found in self.space.free for address in range(*found)] == sorted(self.free)
        assert _by_address(self.space.resting(0, 1 << 128)) == self.resting
        assert self.space.next_wake == min((until for until, _ in self.resting.values()), default=None)

    @invariant()
    def the_rows_on_disk_are_the_quarantine(self) -> None:
        assert sorted(self.disk.values()) == list(self.space.resting(0, 1 << 128))

    def _range(self, start: int, end: int) -> range:
        return range(self.base + start, self.base + end)

    def _write(self, rows: Rows) -> None:
        for start in rows.dropped:
            del self.disk[start]
        assert not set(rows.dropped) & {rest.start for rest in rows.put}
        self.disk.update({rest.start: rest for rest in rows.put})


SpaceMatchesASet.TestCase.settings = settings(max_examples=150, stateful_step_count=30, deadline=None)
TestSpaceMatchesASet = pytest.mark.slow(SpaceMatchesASet.TestCase)


def space_of(*ranges: tuple[int, int]) -> Space:
    space = Space()
    for start, end in ranges:
        space.add(start, end)
    return space


def donations(space: Space, lo: int, hi: int, want: int = 256) -> list[tuple[int, int]]:
    """Remove donations until none is left. Returns `(start, size)` of each."""
    found: list[tuple[int, int]] = []
    while (block := space.block_to_grant(lo, hi, want, urgent=True)) is not None:
        space.remove(*block)
        found.append((block.start, block.size))
    return found


# Rest periods


def test_free_addresses_are_issued_lowest_first_and_rested_ones_last() -> None:
    space = space_of((10, 13))

    space.rest(10, 11, 1000)

    assert space.pick(0, 256) == 11
    space.remove(11, 13)
    assert space.pick(0, 256) == 10


def test_the_address_that_rested_longest_is_issued_rather_than_none() -> None:
    space = Space()
    space.rest(10, 11, 3000)
    space.rest(20, 21, 1000)
    space.rest(30, 31, 2000)

    assert space.pick(0, 256) == 20
    assert space.pick(25, 256) == 30
    assert space.pick(11, 20) is None


def test_an_address_that_was_taken_over_is_not_issued_nor_given_away_before_its_rest_ends() -> None:
    space = Space()
    space.rest(10, 11, 1000, strict=True)
    space.rest(20, 21, 2000)

    assert space.pick(0, 256) == 20
    assert space.pick(0, 20) is None
    assert space.block_to_grant(0, 20, 1, urgent=True) is None
    space.wake(1000)
    assert space.pick(0, 20) == 10


def test_possessing_an_address_again_does_not_end_its_rest() -> None:
    space = Space()
    space.rest(10, 12, 1000)

    space.add(8, 16)

    assert list(space.resting(0, 256)) == [Resting(10, 12, 1000)]
    assert list(space.free) == [Range(8, 10), Range(12, 16)]


def test_a_rest_over_part_of_another_splits_its_row() -> None:
    space = Space()
    space.rest(0, 16, 1000)

    rows = space.rest(4, 8, 2000)

    assert rows == Rows((), (Resting(0, 4, 1000), Resting(4, 8, 2000), Resting(8, 16, 1000)))


def test_a_rest_that_ends_takes_its_rows_with_it() -> None:
    space = Space()
    space.rest(0, 4, 1000)
    space.rest(4, 8, 2000)

    assert space.next_wake == 1000
    assert not space.wake(999)
    assert space.wake(1000) == Rows((0,), ())
    assert space.next_wake == 2000
    assert space.pick(0, 256) == 0


def test_a_lost_range_loses_its_rest_too() -> None:
    space = Space()
    space.rest(0, 16, 1000)

    assert space.remove(0, 8) == Rows((0,), (Resting(8, 16, 1000),))
    assert space.count(0, 8) == 0


def test_resting_ranges_are_shown_clipped() -> None:
    """A grant of [4, 8) contains the rest periods in that range (safety.md S20)."""
    space = Space()
    space.rest(0, 6, 1000)
    space.rest(6, 16, 2000)

    assert list(space.resting(4, 8)) == [Resting(4, 6, 1000), Resting(6, 8, 2000)]


# Donations, with weave's cases (reference/weave.md section 4, "Space.donate"). Of equal blocks, the highest is given.


@pytest.mark.parametrize("base", [0, 10 << 24, 0xFD00 << 112])
def test_everything_is_given_by_halves_down_to_the_last_address(base: int) -> None:
    space = space_of((base, base + 256))

    found = donations(space, base, base + 256)

    assert [(start - base, size) for start, size in found] == [
        (128, 128),
        (64, 64),
        (32, 32),
        (16, 16),
        (8, 8),
        (4, 4),
        (2, 2),
        (1, 1),
        (0, 1),
    ]


def test_a_host_range_is_given_by_aligned_blocks_too() -> None:
    """weave #2009: the request is for .1 to .254, not for the whole CIDR."""
    space = space_of((0, 256))

    assert donations(space, 1, 255)[:3] == [(128, 64), (64, 64), (192, 32)]


def test_half_is_half_of_what_is_asked_for() -> None:
    space = space_of((0, 256))

    assert donations(space, 32, 48) == [(40, 8), (36, 4), (34, 2), (33, 1), (32, 1)]
    assert space.count(0, 256) == 240


def test_a_taken_address_leaves_the_block_without_it() -> None:
    space = space_of((0, 1), (2, 256))

    assert space.block_to_grant(0, 256, 256, urgent=True) == Range(192, 256)


def test_a_block_as_large_as_half_but_not_aligned_is_not_given() -> None:
    """Of 48 addresses only .47 is allocated. The 16 addresses from .16 are given, and 31 remain."""
    space = space_of((0, 47))

    assert space.block_to_grant(0, 64, 256, urgent=True) == Range(16, 32)
    assert space_of((1, 3)).block_to_grant(0, 4, 2, urgent=True) == Range(2, 3)


def test_between_two_taken_ones_the_one_free_address_is_given() -> None:
    assert donations(space_of((1, 2)), 0, 3) == [(1, 1)]


def test_a_donation_is_no_larger_than_wanted_rounded_up() -> None:
    space = space_of((0, 256))

    assert [space.block_to_grant(0, 256, want, urgent=False) for want in (1, 2, 3, 5, 100, 200)] == [
        Range(255, 256),
        Range(254, 256),
        Range(252, 256),
        Range(248, 256),
        Range(128, 256),
        Range(128, 256),
    ]


def test_who_wants_nothing_gets_nothing() -> None:
    assert space_of((0, 256)).block_to_grant(0, 256, 0, urgent=True) is None


def test_the_last_address_goes_to_real_demand_only() -> None:
    """Prefetching never takes the last free address (safety.md S17)."""
    space = space_of((77, 78))

    assert space.block_to_grant(0, 256, 8, urgent=False) is None
    assert space.block_to_grant(0, 256, 8, urgent=True) == Range(77, 78)


def test_the_last_free_address_stays_though_others_rest() -> None:
    """Otherwise two peers with resting addresses would keep taking it from each other by prefetching (safety.md
    S17)."""
    space = space_of((77, 78))
    space.rest(80, 90, 1000)

    assert space.block_to_grant(0, 256, 8, urgent=False) is None
    assert space.block_to_grant(0, 256, 8, urgent=True) == Range(77, 78)


def test_an_address_at_rest_is_given_only_when_none_is_free_and_someone_waits() -> None:
    space = Space()
    space.rest(80, 84, 3000)
    space.rest(90, 94, 2000)

    assert space.block_to_grant(0, 256, 8, urgent=False) is None
    assert space.block_to_grant(0, 256, 8, urgent=True) == Range(90, 91)


def test_an_empty_space_has_nothing_to_issue_or_donate() -> None:
    assert Space().block_to_grant(0, 256, 8, urgent=True) is None
    assert Space().pick(0, 256) is None
    assert Space().next_wake is None


@pytest.mark.long
@pytest.mark.slow
@settings(max_examples=400)
@given(
    st.sampled_from(BASES),
    st.lists(st.tuples(st.sampled_from(["free", "at rest", "taken"]), st.integers(1, 12)), min_size=6, max_size=12),
    st.tuples(st.integers(0, 6), st.integers(0, 6)),
    st.integers(1, 40),
    st.booleans(),
)
def test_a_donation_equals_the_result_of_a_full_search(
    base: int, runs: list[tuple[str, int]], margins: tuple[int, int], want: int, last: bool
) -> None:
    base &= ~63
    space = Space()
    states = [state for state, length in runs for _ in range(length)]
    for offset, state in enumerate(states):
        if state == "free":
            space.add(base + offset, base + offset + 1)
        elif state == "at rest":
            space.rest(base + offset, base + offset + 1, 1000 - 7 * offset % 13)
    lo, hi = base + margins[0], base + len(states) - margins[1]

    block = space.block_to_grant(lo, hi, want, last)

    assert block == _naive_donation(space, lo, hi, want, last)


def _naive_donation(space: Space, lo: int, hi: int, want: int, last: bool) -> Range | None:
    free = {address for address in range(lo, hi) if address in space.free}
    held = space.count(lo, hi) if last else len(free)
    size_max = min(max(held // 2, int(last and held > 0)), next(1 << k for k in range(7) if 1 << k >= want))
    for size in (64, 32, 16, 8, 4, 2, 1):
        starts = [start for start in sorted(free) if start % size == 0 and free.issuperset(range(start, start + size))]
        if size <= size_max and starts:
            return Range(starts[-1], starts[-1] + size)
    address = space.pick(lo, hi) if last else None
    return None if address is None else Range(address, address + 1)


@given(st.integers(0, 2**128 - 2), st.integers(1, 2**120), st.integers(1, 2**120))
def test_of_one_range_the_largest_aligned_block_up_to_half_is_given(start: int, size: int, want: int) -> None:
    space = space_of((start, start + size))

    block = space.block_to_grant(start, start + size, want, urgent=True)

    assert block is not None
    assert block.size.bit_count() == 1
    assert block.start % block.size == 0
    assert start <= block.start < block.end <= start + size
    assert block.size <= max(1, size // 2)
    larger = 2 * block.size
    assert larger > max(1, size // 2) or block.size >= want or round_up(start, larger) + larger > start + size


def test_many_fragments_of_a_large_range_are_looked_at_and_not_their_addresses() -> None:
    """A /48 with a hundred free fragments of 2**60 addresses, too many to enumerate."""
    space = space_of(*((index << 64, (index << 64) + (1 << 60)) for index in range(100)))

    block = space.block_to_grant(0, 1 << 80, 1 << 70, urgent=False)

    assert block == Range(99 << 64, (99 << 64) + (1 << 60))
    assert space.count(0, 1 << 80) == 100 << 60


# Invariants


def _no_row(quarantine: Quarantine) -> None:
    quarantine._due.add((5, 50))


def _empty_row(quarantine: Quarantine) -> None:
    quarantine._put(Resting(20, 20, 5))


def _overlapping_row(quarantine: Quarantine) -> None:
    quarantine._put(Resting(7, 9, 5))


def _row_under_a_wrong_key(quarantine: Quarantine) -> None:
    quarantine._rows[3] = quarantine._rows.pop(4)


@pytest.mark.parametrize("plant", [_no_row, _empty_row, _overlapping_row, _row_under_a_wrong_key])
def test_check_finds_each_broken_invariant_of_the_quarantine(plant: Callable[[Quarantine], None]) -> None:
    quarantine = Quarantine()
    quarantine.rest(4, 8, 1000)
    quarantine.check()
    assert len(quarantine) == 1

    plant(quarantine)

    with pytest.raises(AssertionError):
        quarantine.check()


def test_check_finds_an_address_both_free_and_at_rest() -> None:
    space = Space()
    space.rest(4, 8, 1000)
    space.check()

    space.free.add(7, 9)

    with pytest.raises(AssertionError, match="is both resting and free"):
        space.check()


def _by_address(rests: Iterable[Resting]) -> dict[int, tuple[int, bool]]:
    return {address: (rest.until, rest.strict) for rest in rests for address in range(rest.start, rest.end)}
