"""Hosts with a clean Debian and its own systemd, on one switch with a router to "the outside"."""

from __future__ import annotations

import os
import pty
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from lab import Lab, run
from terminals import Terminal

from packages.machine import Machine, disk, switched_on

sys.path.insert(0, str(Path(__file__).parent.parent / "runtimes"))

from engines import rootfs_tar

OUTSIDE = "198.51.100.1"
"""An address behind the router, which has no route to containers."""
ROUTER = "192.168.77.254"


class Debian:
    def __init__(self, number: int, base: Path, directory: Path, switch: str) -> None:
        self.name, self.address = f"host{number}", f"192.168.77.{number}"
        self._number, self._base, self._directory, self._switch = number, base, directory, switch
        self._power = ExitStack()
        self.machine: Machine

    def boot(self) -> None:
        """The cable is plugged in after the boot, so nothing that starts then can reach another host."""
        self.machine = self._power.enter_context(switched_on(self._base, self._directory, for_engines=True))
        pid, port = str(self.machine.first_pid), f"q{self._number}"
        run("ip", "-n", self._switch, "link", "del", port, check=False)
        run("ip", "-n", self._switch, "link", "add", port, "type", "veth", "peer", "name", "eth0", "netns", pid)
        run("ip", "-n", self._switch, "link", "set", port, "master", "br0", "up")
        for words in "link set eth0 up", f"addr add {self.address}/24 dev eth0", f"route add default via {ROUTER}":
            run("nsenter", "--target", pid, "--net", "ip", *words.split())

    def power_off(self) -> None:
        self._power.close()

    def reboot(self) -> None:
        self.run("sync")
        self.power_off()
        self.boot()

    def run(self, script: str) -> str:
        return self.machine.run(f"cd; {script}")

    def fails(self, script: str) -> str:
        return self.run(f"if {{ {script}; }} 2>&1; then exit 1; fi")

    def type(self, line: str) -> Terminal:
        """Start a command on a terminal."""
        master, slave = pty.openpty()
        command = ["setsid", "--ctty", "--wait", *self.machine.command(f"cd; {line}")]
        process = subprocess.Popen(command, stdin=slave, stdout=slave, stderr=slave, text=True)
        os.close(slave)
        return Terminal(process, master)

    def add_image(self, engine: str) -> None:
        """Stands for the registry, which a test cannot reach."""
        self.machine.path("/srv/busybox.tar").write_bytes(rootfs_tar())
        self.run(f"{engine} import --change 'ENV PATH=/bin' /srv/busybox.tar docker.io/library/busybox:latest")


@contextmanager
def two_hosts(base: Path, package: Path, directory: Path) -> Iterator[tuple[Debian, Debian]]:
    """Boot `host1` and `host2`. Each has the package in ~/dist."""
    with ExitStack() as stack:
        switch = stack.enter_context(Lab(directory, 0)).switch
        run("ip", "-n", switch, "addr", "add", f"{ROUTER}/24", "dev", "br0")
        run("ip", "-n", switch, "addr", "add", f"{OUTSIDE}/32", "dev", "br0")
        hosts = tuple(Debian(number, base, directory / f"host{number}", switch) for number in (1, 2))
        names = "".join(f"{host.address} {host.name}\n" for host in hosts)
        for host in hosts:
            stack.enter_context(disk(directory / host.name))
            stack.callback(host.power_off)
            host.boot()
            host.machine.path("/etc/hosts").write_text(f"127.0.0.1 localhost\n{names}")
            host.machine.path("/etc/resolv.conf").write_text("")
            host.run(f"echo {host.name} > /etc/hostname; hostname {host.name}")
            host.run(f"mkdir dist; mv {host.machine.receive(package)} dist")
        yield hosts[0], hosts[1]
