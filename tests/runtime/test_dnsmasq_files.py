"""The user's own dnsmasq can read the entries, though it runs as `nobody` and the daemon makes private files."""

from __future__ import annotations

import os
from pathlib import Path

from ringipam.address import parse_address
from ringipam.integrations.dhcp.dnsmasq import Hosts


def test_everybody_can_read_the_entries(tmp_path: Path) -> None:
    hosts = Hosts(tmp_path)
    before = os.umask(0o077)
    try:
        hosts.load()
        hosts.add({parse_address("192.0.2.7"): "02:00:5e:10:00:01"})
    finally:
        os.umask(before)

    [file] = tmp_path.iterdir()
    assert file.stat().st_mode & 0o777 == 0o644
