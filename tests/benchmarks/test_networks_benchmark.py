"""The benchmark of networks measures each size."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.beyond_ci


ROOT = Path(__file__).parents[2]


@pytest.mark.root
@pytest.mark.feature("networks", "guests", "routes")
@pytest.mark.needs("nft", "iptables")
def test_a_ring_is_measured_at_two_sizes():
    sizes = "--networks", "6", "9", "--guests", "3", "--timed", "2"
    command = [sys.executable, "-m", "benchmarks.features.networks", *sizes, "--json"]

    found = json.loads(subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True, timeout=300).stdout)

    assert list(found) == ["6", "9"]
    assert all(figure > 0 for figures in found.values() for figure in figures.values())
