"""Under random faults, real nodes never lease an address twice, recover, and shut down cleanly."""

import traceback
from collections import Counter
from functools import cache

import pytest
import trio
from histories import Result, run

pytestmark = [pytest.mark.long, pytest.mark.slow]


SEEDS = 40
SEEDS_A_TEST = 20

MARKS = (
    "1 directions were cut",
    "2 directions were cut",
    "a commit failed after it was written",
    "a commit failed before it was written",
    "a commit that was reported as failed was found",
    "a connection was reset",
    "a connection was reset inside of a frame",
    "a link ended: malformed message",
    "a link ended: timed out",
    "a node was cancelled",
    "a node was shut down",
    "a peer's message was refused",
    "a process was killed",
    "a reader stopped reading",
    "a range was granted",
    "a stranger came",
    "a stranger was turned away",
    "answered: InUseError",
    "answered: Leased",
    "answered: NoSpaceError",
    "answered: NotReadyError",
    "answered: RequestTimeoutError",
    "answered: StoreError",
    "committed at once",
    "garbage came over a connection",
    "killed after a commit was written",
    "killed before a commit was written",
    "request cancelled",
    "request lost",
)
"""Situations that the seeds must reach, as the tests would otherwise prove little."""


@cache
def outcome(seed: int) -> Result | str:
    """The result of a seed, or the traceback of its failure."""
    try:
        return run(seed)
    except Exception:
        return traceback.format_exc()


def test_trio_can_still_be_made_deterministic() -> None:
    """`world.simulated` uses these private names. If trio has changed them, it must be changed too."""
    assert isinstance(trio._core._run._ALLOW_DETERMINISTIC_SCHEDULING, bool)
    assert callable(trio._core._run._r.seed)


@pytest.mark.parametrize("first", range(0, SEEDS, SEEDS_A_TEST))
def test_seeds_pass(first: int) -> None:
    failed = [
        f"seed {seed} (PYTHONPATH=. python tests/shell/histories.py {seed}):\n{why}"
        for seed in range(first, first + SEEDS_A_TEST)
        if isinstance(why := outcome(seed), str)
    ]

    assert not failed, "\n".join(failed)


def test_every_fault_struck_and_every_answer_was_given() -> None:
    marks: Counter[str] = Counter()
    for seed in range(SEEDS):
        result = outcome(seed)
        if isinstance(result, Result):
            marks.update(result.marks)

    assert [mark for mark in MARKS if not marks[mark]] == []
