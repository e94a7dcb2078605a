"""The benchmark of guests measures the library, CNI and another commit."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.long


ROOT = Path(__file__).parents[2]


@pytest.mark.root
@pytest.mark.feature("guests", "routes")
@pytest.mark.needs("nft", "iptables", "cni:ptp", "cni:portmap")
def test_all_ways_are_measured_and_no_link_is_left():
    command = [sys.executable, "-m", "benchmarks.features.guests", "--guests", "2", "--against", "HEAD", "--json"]

    found = json.loads(subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True, timeout=120).stdout)

    assert list(found["p50_ms"]) == ["allocate and connect_guest", "CNI ADD", "HEAD"]
    assert (found["plugins"][0], found["links_left"]) == ("ptp", 0)


@pytest.mark.beyond_ci
@pytest.mark.root
@pytest.mark.feature("guests", "routes")
@pytest.mark.needs("nft", "iptables", "cni:ptp", "cni:portmap")
def test_a_guest_with_a_port_is_measured_beside_portmap():
    sizes = "--among", "1", "2", "--turns", "2"
    command = [sys.executable, "-m", "benchmarks.features.guests", "--ports", *sizes, "--json"]

    found = json.loads(subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True, timeout=120).stdout)

    assert [size["among"] for size in found] == [1, 2]
    assert list(found[0]["p50_ms"]) == ["allocate and connect_guest", "CNI ADD"]


@pytest.mark.beyond_ci
@pytest.mark.root
@pytest.mark.feature("guests", "routes")
@pytest.mark.needs("nft")
def test_the_benchmark_of_sweeps_leaves_no_guest_with_connections():
    sizes = "--connections", "1000", "--releases", "2", "--seconds", "1"
    command = [sys.executable, "-m", "benchmarks.sweeps", *sizes, "--json"]

    found = json.loads(subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True, timeout=120).stdout)

    assert found["guests_with_connections"] == {"before": 2, "after": 0}
    assert found["tracked"] >= 1000
