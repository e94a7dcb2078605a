"""kernel/wireguard.py works with the WireGuard of a real kernel, also if this machine's kernel has none."""

import platform
from pathlib import Path

import pytest
from emulated import LACKING, run_on_debians_kernel

pytestmark = [
    pytest.mark.long,
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(bool(LACKING), reason=f"needs {LACKING}"),
    pytest.mark.skipif(platform.machine() != "x86_64", reason="the guest runs this machine's programs"),
]


def test_the_kernel_takes_3000_prefixes_and_passes_packets_with_only_cap_net_admin(tmp_path: Path) -> None:
    run_on_debians_kernel(Path(__file__).with_name("wireguard_guest.py"), tmp_path, ["wireguard", "veth"])
