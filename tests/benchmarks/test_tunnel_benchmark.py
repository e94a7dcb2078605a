"""The benchmark of the tunnels measures all three ways, and removes its namespaces."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from tunnelling import MARKS

from ringipam.kernel.namespaces import NAMED

ROOT = Path(__file__).parent.parent.parent

pytestmark = [pytest.mark.beyond_ci, *MARKS, pytest.mark.skipif(not shutil.which("iperf3"), reason="needs iperf3")]


def test_all_three_ways_are_measured() -> None:
    command = [sys.executable, "-m", "benchmarks.features.routes", "--rounds", "1", "--seconds", "1", "--json"]

    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE) as process:
        printed, _ = process.communicate(timeout=300)

    assert process.returncode == 0
    found = json.loads(printed)
    assert found["backend"] in ("kernel", "wireguard-go")
    assert list(found["figures"]) == ["direct routes", "tunnels", "WireGuard by hand"]
    assert all(figures["mbit_s"] > 0 and figures["round_trip_ms"] > 0 for figures in found["figures"].values())
    assert not list(NAMED.glob(f"ri{process.pid}x*"))
