"""Real daemons keep and move a virtual address while no disk answers, and name the slow disk (docs/groups.md)."""

import re
import signal
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from daemons import until
from lab import RINGIPAM, Host, Lab, run

pytestmark = [pytest.mark.long, pytest.mark.root]

WEB = "192.168.77.100"
PLAN = f'[group.web]\naddresses = ["{WEB}/24"]\nmode = "majority"\nfailback = false\ntakeover_s = 8\n'
PATIENCE_S = 60


class HangingHost(Host):
    def command(self, *options: str) -> list[str]:
        arguments = super().command(*options)[len(self.inside) + len(RINGIPAM) :]
        return [*self.inside, sys.executable, str(Path(__file__).with_name("hanging_disk.py")), *arguments]


def has_address(host: Host) -> bool:
    return f" {WEB}/" in run(*host.inside, "ip", "-oneline", "address")


def test_an_address_moves_while_no_disk_answers(tmp_path: Path) -> None:
    with ThreadPoolExecutor(3) as callers, Lab(tmp_path, 3, host_type=HangingHost) as lab:
        lab.launch_all("--init", "consensus=3")
        lab.hosts[0].cli("prime")
        (tmp_path / "plan").write_text(PLAN)
        lab.hosts[0].cli("apply", str(tmp_path / "plan"), "--yes")
        for host in lab.hosts:
            stored = host.directory / "stored"
            until(f"{host.name} knows the group", lambda at=stored: "searched/web" in at.read_text(), PATIENCE_S)
            until(f"{host.name} knows three voters", lambda at=host: len(at.json("groups")["voters"]) == 3, PATIENCE_S)

        for host in lab.hosts:
            (host.directory / "hang").touch()
        waiting = {host.name: callers.submit(host.allocate, "c", 3 * PATIENCE_S) for host in lab.hosts}
        for host in lab.hosts:
            until(f"{host.name} logs its disk", lambda at=host: "the disk is slow" in at.log, PATIENCE_S)
        (first,) = until("the address is up", lambda: list(filter(has_address, lab.hosts)), PATIENCE_S)
        first.stop(signal.SIGKILL)
        others = [host for host in lab.hosts if host is not first]

        (second,) = until("the address has moved", lambda: list(filter(has_address, others)), PATIENCE_S)

        assert not has_address(first)
        assert not any(waiting[host.name].done() for host in others), "leases still wait for the disk"
        for host in others:
            (host.directory / "hang").unlink()
        assert waiting[second.name].result(PATIENCE_S)
        status, metrics = second.view("status"), second.http("GET", "/metrics")[1]
        assert status["slow_commit_s"] >= 1
        assert any(text.startswith("the disk is slow") for text in status["warnings"])
        assert re.search(r"^ringipam_slow_commit_seconds [1-9]", metrics, re.MULTILINE)
