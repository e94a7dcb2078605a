"""The benchmark of `play` lets its processes take turns, and reads the figures of each."""

import pytest

from benchmarks.playing import play_in_turns
from benchmarks.worker import ROOT


@pytest.mark.long
def test_each_version_plays_the_whole_file() -> None:
    figures = play_in_turns({"old": ROOT, "new": ROOT}, hosts=3, minutes=1)

    assert [(row.served, row.delayed, row.refused) for row in figures.values()] == [(3, 0, 0)] * 2
    assert all(row.cpu_s > 0 and 10 < row.peak_mb < 10_000 for row in figures.values())
