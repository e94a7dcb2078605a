"""A count in a message has its right plural."""

import pytest

from ringipam.model.counts import count_text
from ringipam.terminal.output import size_text


@pytest.mark.parametrize(
    ("words", "texts"),
    [
        (["lease"], ["0 leases", "1 lease", "2 leases"]),
        (["address"], ["0 addresses", "1 address", "2 addresses"]),
        (["entry", "entries"], ["0 entries", "1 entry", "2 entries"]),
        (["fault remains", "faults remain"], ["0 faults remain", "1 fault remains", "2 faults remain"]),
    ],
)
def test_only_a_count_of_one_has_the_singular(words: list[str], texts: list[str]) -> None:
    assert [count_text(count, *words) for count in (0, 1, 2)] == texts


def test_a_large_count_can_be_rounded() -> None:
    assert count_text(1 << 64, "address", number=size_text) == "2^64 addresses"
