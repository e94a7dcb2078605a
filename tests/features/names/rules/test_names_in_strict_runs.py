"""Some runs of the strict profile have names, and their checker notices planted bugs (sim/features/names)."""

from collections.abc import Iterator
from itertools import islice

import pytest

from ringipam.features.names.sets import NameSet
from sim.features.names.mixed import has_names
from sim.mutants import TESTED, Edit
from sim.mutation import edited
from sim.runs.run import Plan, Run

ONE_NAME = (Edit(NameSet.name_at, "address - self.cidr.start", "0"),)


def runs(*, strict: bool) -> Iterator[Run]:
    every = (Run(Plan(seed, seconds=40, copies=2, features=True, strict=strict)) for seed in range(60))
    return (one for one in every if has_names(one.world))


def test_other_profiles_have_no_names() -> None:
    assert not list(runs(strict=False))


@pytest.mark.long
@pytest.mark.parametrize(
    ("edits", "found"),
    [
        (ONE_NAME, "is held by"),
        (TESTED["patterns-may-overlap"].edits, "belongs to two sets"),
        (TESTED["held-names-are-removed"].edits, "deleted the set"),
    ],
    ids=["one-name-for-all", "patterns-may-overlap", "held-names-are-removed"],
)
def test_the_checker_notices_a_planted_bug(edits: tuple[Edit, ...], found: str) -> None:
    with edited(edits):
        violation = next(filter(None, (one.complete().violation for one in islice(runs(strict=True), 10))), "")

    assert violation.startswith("NoNameIsHeldTwice: ")
    assert found in violation
