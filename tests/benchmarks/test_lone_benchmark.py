"""The benchmark of a lone request measures all contenders in turns, and names those that are not installed."""

import json
import os
import subprocess
import sys
from collections import Counter
from functools import partial

import pytest

from benchmarks import lone
from benchmarks.worker import ROOT

pytestmark = pytest.mark.long


@pytest.mark.skipif(not (ROOT / ".git").exists(), reason="needs the repository")
def test_each_contender_is_measured_or_named_as_missing() -> None:
    command = [sys.executable, "-m", "benchmarks.lone", "--against", "HEAD", "--json"]
    command += ["--requests", "3", "--warm-up", "2"]
    environment = os.environ | {"CNI_PATH": "/nowhere"}

    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, timeout=120)

    assert done.returncode == 0, done.stderr
    assert "3 of 3 requests" in done.stderr
    found = json.loads(done.stdout)
    assert found["figures"].keys() | found["skipped"].keys() == {name for pair in lone.RATIOS for name in pair}
    assert "/nowhere" in found["skipped"]["host-local"]
    assert all(row["p95_ms"] >= row["p50_ms"] > 0 and row["cpu_ms"] > 0 for row in found["figures"].values())
    assert found["ratios"].keys() >= {"new HTTP / old HTTP", "new Weave / old Weave", "new CNI / old CNI"}
    assert "new HTTP / bare" in found["ratios"]
    assert ("etcd" in found["versions"]) == ("etcd" in found["figures"])


def test_each_contender_is_asked_once_in_a_period_and_the_order_changes(monkeypatch: pytest.MonkeyPatch) -> None:
    asked: list[str] = []

    def allocate(name: str, container: str) -> float:
        asked.append(name)
        return 1.0

    monkeypatch.setattr(lone, "PERIOD_S", 0.0)

    lone.take_turns({name: lone.Contender(partial(allocate, name)) for name in "abc"}, range(50))

    orders = Counter("".join(asked[first : first + 3]) for first in range(0, len(asked), 3))
    assert orders.total() == 50
    assert orders.keys() == {"abc", "acb", "bac", "bca", "cab", "cba"}
