"""The DHCP server of a killed daemon does not outlive the data that names it (S30)."""

from __future__ import annotations

import shutil
import signal
from pathlib import Path

import pytest
from dhcpclients import Nic
from lab import Lab, until
from test_machines_by_dhcp import POOL, address_of, machine, serve

pytestmark = [
    pytest.mark.root,
    pytest.mark.skipif(not Path("/usr/sbin/dnsmasq").exists(), reason="needs dnsmasq (dnsmasq-base)"),
]


def test_it_ends_although_the_next_daemon_has_no_data_and_no_server(tmp_path: Path) -> None:
    """After the removal of the old peer, nobody would ask that server before an address gets another holder."""
    with Lab(tmp_path, 1, POOL) as lab:
        (host,) = lab.hosts
        serve(lab, lab.hosts)
        nic = Nic(host)
        machine(host, "add", "m1", "--mac", nic.mac)
        assert address_of(host, "m1") == nic.boot()

        host.stop(signal.SIGKILL)
        shutil.rmtree(host.data)
        host.launch()

        until("nothing is offered", lambda: not nic.boot(), 10)
