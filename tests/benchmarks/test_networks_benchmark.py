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


@pytest.mark.root
@pytest.mark.feature("networks", "guests", "routes")
@pytest.mark.needs("nft", "iptables")
def test_packets_and_starts_are_compared_with_a_commit_with_and_without_networks():
    sizes = "--networks", "0", "3", "--guests", "2", "--rounds", "2"
    command = [sys.executable, "-m", "benchmarks.zones", "HEAD", *sizes, "--json"]

    rows = json.loads(subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True, timeout=300).stdout)

    assert [row["networks"] for row in rows] == [0] * 5 + [3] * 5
    assert all(row["ratio"]["median"] > 0 for row in rows)
