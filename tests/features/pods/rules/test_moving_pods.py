"""Pods move while the faults of the strict profile strike. `python -m sim pods` runs 200 such seeds."""

import pytest

from ringipam.core.plan.current import CurrentPlan
from sim.commands.features import STRUCK, run_with
from sim.features.pods.daemon import STRICT

pytestmark = pytest.mark.beyond_ci


def test_seeds_with_moves_a_partition_and_a_removal_pass_all_checkers() -> None:
    """A removal that was drawn does not strike while another loss is being repaired."""
    results = [run_with(STRICT, seed) for seed in range(3)]

    assert [result.violation for result in results] == [None] * 3
    assert {mark for result in results for mark in result.marks} >= {*STRICT.situations, *STRUCK}


def test_a_host_that_withholds_no_kept_address_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(CurrentPlan, "withhold", lambda *_: None)

    assert run_with(STRICT, 0).checker == "MovingPods"
