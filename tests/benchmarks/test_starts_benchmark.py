"""The benchmark of starts measures the old and the new code, and compares each figure."""

import json
import subprocess
import sys

import pytest

from benchmarks import starts
from benchmarks.worker import ROOT

pytestmark = [pytest.mark.long, pytest.mark.beyond_ci]


@pytest.mark.skipif(not (ROOT / ".git").exists(), reason="needs the repository")
def test_each_figure_is_measured_twice_and_has_its_ratio() -> None:
    command = [sys.executable, "-m", "benchmarks.starts", "--against", "HEAD", "--rounds", "1", "--json"]

    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=180)

    assert done.returncode == 0, done.stderr
    found = json.loads(done.stdout)
    old, new = found["figures"]["old"], found["figures"]["new"]
    assert old.keys() == new.keys() == starts.TITLES.keys()
    assert min(*old.values(), *new.values()) > 0
    assert found["ratios"] == {key: pytest.approx(new[key] / old[key], abs=0.001) for key in starts.TITLES}
