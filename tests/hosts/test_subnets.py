"""The default subnet of a real daemon, and bridges that overlap its range."""

from collections.abc import Callable
from pathlib import Path

import pytest
from lab import Lab, run
from ways import foreign

pytestmark = [pytest.mark.long, pytest.mark.root]


def test_a_launched_default_subnet_is_where_addresses_come_from(make_lab: Callable[..., Lab]) -> None:
    lab = make_lab(1, "10.32.0.0/16")
    host = lab.hosts[0]
    host.launch("--subnet", "10.32.7.0/24")

    assert host.cli("allocate", "c1").strip() == "10.32.7.1/24"
    assert host.cli("allocate", "c1", "--subnet", "10.32.0.0/16").strip() == "10.32.0.1/16"
    assert host.http("GET", "/ipinfo/defaultsubnet") == (200, "10.32.7.0/24")


def test_after_a_restart_only_the_bridges_of_other_programs_are_foreign(tmp_path: Path) -> None:
    with Lab(tmp_path, 1) as lab:
        [host] = lab.hosts
        host.launch()
        host.cli("allocate", "network", "--block", "24", "--subnet", "10.32.5.0/24")
        for name, address in ("ours", "10.32.5.1/24"), ("theirs", "10.32.6.1/24"):
            run(*host.inside, "ip", "link", "add", name, "up", "type", "bridge")
            run(*host.inside, "ip", "address", "add", address, "dev", name)
        host.stop()
        host.launch()

        assert foreign(host) == {"10.32.6.0/24": "bridge"}
