"""Thirty seeds of the strict profile pass. A failure is a bug: CONTRIBUTING.md, "Look at a failing seed"."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.long


@pytest.mark.slow
def test_thirty_strict_seeds_pass(tmp_path: Path) -> None:
    """The command spreads them over all cores."""
    arguments = ["campaign", "--strict", "--seeds", "1..30", "--json", "--failures", str(tmp_path)]

    done = subprocess.run(
        [sys.executable, "-m", "sim", *arguments],
        cwd=Path(__file__).parents[2],
        capture_output=True,
        text=True,
        check=False,
    )

    assert done.returncode == 0, done.stdout + done.stderr
    summary = json.loads(done.stdout)
    assert (summary["seeds"], summary["failed"], summary["excused"]) == (30, [], {})
