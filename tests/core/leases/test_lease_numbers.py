"""Lease numbers are unique and ascending, and are drawn so that recorded seeds still give the same runs."""

from hypothesis import given
from hypothesis import strategies as st

from ringipam.core.rng import Rng

NOW = 1_767_225_600_000
times = st.lists(st.integers(NOW, NOW + 10), min_size=1, max_size=50).map(sorted)


@given(st.integers(0), times)
def test_each_is_greater_than_the_one_before_as_text_too(seed: int, times: list[int]) -> None:
    rng = Rng(seed)

    numbers = [rng.number(now) for now in times]

    assert numbers == sorted(set(numbers))
    assert {len(number) for number in numbers} == {16}


def test_what_is_issued_later_by_another_host_is_greater_too() -> None:
    assert Rng(1).number(NOW) < Rng(2).number(NOW + 1) < Rng(1).number(NOW + 2)


def test_two_hosts_that_issue_in_one_millisecond_do_not_issue_the_same() -> None:
    assert len({Rng(seed).number(NOW) for seed in range(1000)}) == 1000


def test_a_clock_that_was_set_back_does_not_bring_a_number_again() -> None:
    rng = Rng(1)

    numbers = [rng.number(now) for now in (NOW, NOW - 1, NOW - 2, NOW)]

    assert len(set(numbers)) == 4


def test_a_number_takes_as_much_of_the_sequence_as_sixteen_drawn_characters() -> None:
    numbered, drawn = Rng(7), Rng(7)

    numbered.number(NOW)
    drawn.token(16)

    assert numbered.bits64() == drawn.bits64()


def test_no_lease_number_is_used_twice_while_the_clock_is_behind() -> None:
    """With the number of a user's lease, that of a container would replace it on the disk."""
    latest, numbers = Rng(0).number(2_000_000), []
    for process in map(Rng, (1, 2)):
        process.continue_after(latest)
        numbers += [process.number(1_000_000) for _ in range(100)]

    assert len(set(numbers)) == 200
    assert min(numbers) > latest
