"""The benchmark of guests measures both ways."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]


@pytest.mark.root
@pytest.mark.feature("guests", "routes")
@pytest.mark.needs("nft", "iptables", "cni:ptp", "cni:portmap")
def test_both_ways_are_measured_and_no_link_is_left():
    command = [sys.executable, "-m", "benchmarks.features.guests", "--guests", "2", "--json"]

    found = json.loads(subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True, timeout=120).stdout)

    assert list(found["p50_ms"]) == ["allocate and connect_guest", "CNI ADD"]
    assert (found["plugins"][0], found["links_left"]) == ("ptp", 0)
