"""The benchmark of netlink measures both contenders, and removes its namespace."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from ringipam.kernel.namespaces import NAMED

ROOT = Path(__file__).parent.parent.parent


@pytest.mark.root
def test_both_contenders_are_measured() -> None:
    command = [sys.executable, "-m", "benchmarks.netlink", "--routes", "10", "--rounds", "2", "--json"]

    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE) as process:
        printed, _ = process.communicate(timeout=120)

    assert process.returncode == 0
    figures = json.loads(printed)["figures"]
    assert list(figures) == ["listing 10 routes", "one change", "import"]
    assert all(found["pyroute2"] > 0 and found["own"] > 0 for found in figures.values())
    assert not (NAMED / f"ringipam-netlink-{process.pid}").exists()
