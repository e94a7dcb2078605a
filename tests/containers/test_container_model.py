"""No address of a running container is ever released, whatever the runtimes do. The model notices a missing rule."""

from collections import Counter

import pytest
from container_model import run
from container_mutants import MUTANTS, hunt
from effort import times

from sim.mutants import Mutant

pytestmark = pytest.mark.long


SEEDS = times(40, 60)
SEEDS_A_TEST = 20

MARKS = (
    "a DEL was left as a file",
    "another engine answered",
    "collect",
    "reconcile",
    "restart",
    "restart_daemon",
)
"""Events that must occur at least once. Otherwise the test proves nothing about them."""


@pytest.mark.parametrize("first", range(0, SEEDS, SEEDS_A_TEST))
@pytest.mark.effort
def test_no_running_container_loses_its_address(first: int) -> None:
    marks: Counter[str] = Counter()
    for seed in range(first, first + SEEDS_A_TEST):
        marks += run(seed).marks

    assert [mark for mark in MARKS if not marks[mark]] == []


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.name)
def test_a_missing_rule_is_noticed(mutant: Mutant) -> None:
    seed = mutant.shown.seed

    assert hunt(mutant, range(seed, seed + 1)) is not None


def test_one_seed_is_one_history() -> None:
    """The same seed gives the same history."""
    assert run(3).story == run(3).story
