"""A host issues no address that it has just got itself (docs/safety.md S37)."""

from __future__ import annotations

import time
from pathlib import Path

import pytest
from lab import Lab, run

pytestmark = pytest.mark.root


def test_not_to_the_first_container_behind_a_new_bridge(tmp_path: Path) -> None:
    """The daemon has just looked because of the bridge, and pauses before it looks again."""
    with Lab(tmp_path, 1, "10.32.0.0/24") as lab:
        (host,) = lab.hosts
        host.launch("--init", "alone")
        assert host.cli("allocate", "net", "--block", "28").strip() == "10.32.0.0/28"
        time.sleep(2)

        run(*host.inside, "ip", "link", "add", "net", "type", "bridge")
        time.sleep(0.1)
        run(*host.inside, "ip", "address", "add", "10.32.0.1/28", "dev", "net")

        assert host.cli("allocate", "c1", "--subnet", "10.32.0.0/28").strip() == "10.32.0.2/28"
