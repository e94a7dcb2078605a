"""One name has the addresses of all hosts, as with round-robin DNS (S5)."""

from __future__ import annotations

from pathlib import Path

import pytest
from lab import Host, Lab

pytestmark = pytest.mark.root


def test_hosts_with_that_name_as_their_peer_form_one_ring(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    names, command = tmp_path / "hosts", Host.command
    with_names = ["unshare", "--mount", "sh", "-c", f'mount --bind {names} /etc/hosts && exec "$@"', "-"]
    monkeypatch.setattr(Host, "command", lambda *arguments: [*with_names, *command(*arguments)])
    monkeypatch.setenv("RESOLV_MULTI", "on")
    with Lab(tmp_path, 3, "10.32.0.0/24") as lab:
        names.write_text("".join(f"{host.address} ipam.test\n" for host in lab.hosts))
        for host in lab.hosts:
            host.launch("ipam.test")

        addresses = {host.cli("allocate", "web") for host in lab.hosts}

        assert len(addresses) == 3
        assert len({host.view("status")["cluster"] for host in lab.hosts}) == 1
