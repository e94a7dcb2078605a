"""Virtual addresses under random faults are never up on two hosts, and come back (safety.md V1 to V5)."""

import pytest

from ringipam.features.virtual.groups import Groups
from sim.checkers import Violation
from sim.features.virtual.daemon import run
from sim.mutants import Edit
from sim.mutation import edited


@pytest.mark.long
@pytest.mark.parametrize("seed", range(1, 9))
def test_an_address_is_up_once_and_comes_back_after_the_faults(seed: int) -> None:
    assert run(seed).moves > 0


@pytest.mark.long
@pytest.mark.parametrize("seed", range(1, 5))
def test_an_address_is_up_once_if_disks_are_slow_too(seed: int) -> None:
    assert run(seed, faults=10, slow_disks=True).moves > 0


def test_the_checker_sees_an_address_that_needs_no_majority() -> None:
    one_voter_is_enough = (
        Edit(Groups._until, "len(times) >= majority", "times"),
        Edit(Groups._until, "times[majority - 1]", "times[0]"),
    )

    with edited(one_voter_is_enough), pytest.raises(Violation, match="is up on"):
        run(4)
