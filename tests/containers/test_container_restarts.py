"""Containers that restart get their addresses back, and no address has two users. The model notices a missing rule."""

from collections import Counter

import pytest
from container_model import Violation, run
from container_restarts import restarts
from effort import times

from ringipam.runtimes.docker.driver import Driver
from ringipam.runtimes.docker.reuse import Reuse
from sim.mutation import Edit, edited

pytestmark = pytest.mark.long


SEEDS = range(times(10, 30))
MARKS = (
    "a container got its address back",
    "a search failed",
    "an address stayed in a process",
    "an address stayed in a veth",
)
RELEASE = "await self.leases.release(ended)"
MISSING_RULES = {
    "no search": (Edit(Reuse.offers, " - in_use", ""), "is still in a"),
    "a failed search counts as unused": (Edit(Reuse.offers, " - undecided", ""), "is still in a"),
    "reuse before the answer": (
        Edit(Driver.release_address, RELEASE, f"self._reuse.note_release(pool, ended); {RELEASE}"),
        "before its release was answered",
    ),
}


@pytest.mark.effort
def test_no_address_is_reused_while_it_is_in_use_or_its_release_is_unanswered() -> None:
    marks: Counter[str] = Counter()
    for seed in SEEDS:
        marks += run(seed, restarts).marks

    assert [mark for mark in MARKS if not marks[mark]] == []


@pytest.mark.parametrize("name", MISSING_RULES)
def test_a_missing_rule_is_noticed(name: str) -> None:
    edit, violation = MISSING_RULES[name]

    def run_seeds() -> None:
        for seed in range(100):
            run(seed, restarts)

    with edited([edit]), pytest.raises(Violation, match=violation):
        run_seeds()
