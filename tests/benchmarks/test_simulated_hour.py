"""A simulated hour stays cheap. Its CPU time follows its events, whose number is the same on every machine."""

import pytest

from benchmarks.simulated_hour import measure, with_a_split


@pytest.mark.long
def test_an_hour_of_five_hosts_with_a_split_takes_few_events() -> None:
    assert 10_000 < measure(with_a_split, rounds=1).events < 32_000
