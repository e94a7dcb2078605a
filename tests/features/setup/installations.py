"""Hosts of the lab with an /etc, /opt, /run and /var of their own, so that `setup` can run there as it is.

They have none of this machine's container runtimes.
"""

import json
import os
import pty
import socket
import struct
import subprocess
import sys
import sysconfig
from pathlib import Path
from typing import Any

from daemons import ask
from lab import Host, run
from terminals import Terminal

import ringipam

MOUNTS = """
mount -t tmpfs none /mnt
mkdir /mnt/upper /mnt/work /mnt/python /mnt/libraries /mnt/source /mnt/source/ringipam /mnt/bin
mount --bind "$1" /mnt/python; mount --bind "$2" /mnt/libraries; mount --bind "$3" /mnt/source/ringipam
mount -t overlay -o lowerdir=/etc,upperdir=/mnt/upper,workdir=/mnt/work none /etc
mount -t tmpfs -o mode=755 none /run; mount -t tmpfs -o mode=755 none /var
mkdir -p /var/lib /var/log /etc/systemd/system
mount -t tmpfs -o mode=755 none /opt
rm -rf /etc/ringipam /etc/resolv.conf /etc/docker /etc/cni
for program in /usr/bin /usr/sbin /usr/local/bin; do for name in dockerd containerd crio podman; do
    [ ! -e $program/$name ] || mount --bind /dev/null $program/$name
done; done
# userdel refuses while any process has the user's number, also one of another test.
printf 'SYS_UID_MIN %s\\nSYS_UID_MAX %s\\n' $((100000 + $$)) $((100000 + $$)) >> /etc/login.defs
hostname "$0"
echo ready; exec sleep 600
"""
PYTHON = f"/mnt/python/bin/python3.{sys.version_info.minor}"
"""This Python, at a place that the unit does not hide."""
ENVIRONMENT = {
    "PATH": "/mnt/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "PYTHONPATH": "/mnt/source:/mnt/libraries",
    "LD_LIBRARY_PATH": "/mnt/python/lib",
    "TERM": "xterm",
}
SOCKET = "run/ringipam/ringipam.sock"
SYSTEMCTL = """#!/bin/sh
echo "$*" >> /mnt/systemctl.log
case $1 in enable)
    install -d -o ringipam -g ringipam /run/ringipam /var/lib/ringipam
    setsid setpriv --reuid ringipam --regid ringipam --clear-groups \\
        $(sed -n 's/^ExecStart=//p' /etc/systemd/system/ringipam.service) > /mnt/journal 2>&1 &
    for _ in $(seq 600); do test -S /run/ringipam/ringipam.sock && break; sleep 0.1; done
esac
"""
"""Starts the command of the unit as its user. systemd itself would take over the machine's control groups."""


class Installation:
    """The lab ends its processes, and with them its mounts."""

    def __init__(self, host: Host) -> None:
        self.address, self.name = host.address, host.name
        sources = sys.base_prefix, sysconfig.get_path("purelib"), str(Path(ringipam.__file__).parent)
        command = [*host.inside, "unshare", "--mount", "--uts", "sh", "-ec", MOUNTS, host.name, *sources]
        self._holder = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        assert self._holder.stdout is not None
        with self._holder.stdout:
            assert self._holder.stdout.readline() == "ready\n"
        self.root = Path(f"/proc/{self._holder.pid}/root")
        self._inside = ["nsenter", f"--target={self._holder.pid}", "--mount", "--net", "--uts", "--"]
        self._started: list[subprocess.Popen[str]] = [self._holder]

    def close(self) -> None:
        for process in self._started:
            with process:
                process.kill()

    def shell(self, script: str) -> str:
        return run(*self._inside, "sh", "-ec", script)

    def pretend_systemd(self, *, may_change_routes: bool = False) -> None:
        script = SYSTEMCTL
        if may_change_routes:
            rights = "+net_admin,+net_raw"
            script = script.replace("--clear-groups", f"--clear-groups --inh-caps {rights} --ambient-caps {rights}")
        (self.root / "run/systemd/system").mkdir(parents=True)
        (self.root / "mnt/bin/systemctl").write_text(script)
        (self.root / "mnt/bin/systemctl").chmod(0o755)

    def pretend_programs(self, *names: str) -> None:
        """`setup` only looks whether a runtime is installed. tests/packages has real ones."""
        for name in names:
            (self.root / "mnt/bin" / name).symlink_to("/bin/true")

    def daemon(self) -> int:
        """The process id of the daemon."""
        with socket.socket(socket.AF_UNIX) as connection:
            connection.connect(str(self.root / SOCKET))
            return int(struct.unpack("3i", connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))[0])

    def start(self, *arguments: str, terminal: int | None = None, python: str = PYTHON) -> subprocess.Popen[str]:
        out = subprocess.PIPE if terminal is None else terminal
        session = () if terminal is None else ("setsid", "--ctty", "--wait")
        command = [*self._inside, *session, python, "-m", "ringipam", *arguments]
        stdin = subprocess.DEVNULL if terminal is None else terminal
        self._started.append(subprocess.Popen(command, stdin=stdin, stdout=out, stderr=out, text=True, env=ENVIRONMENT))
        return self._started[-1]

    def type(self, *arguments: str) -> Terminal:
        master, slave = pty.openpty()
        process = self.start(*arguments, terminal=slave)
        os.close(slave)
        return Terminal(process, master)

    def json(self, *arguments: str) -> Any:
        return result(self.start(*arguments, "--yes", "--json"))

    def refuses(self, *arguments: str, python: str = PYTHON) -> str:
        """Return the one line of a command that must fail, and change no file."""
        before = self.files()
        error = refusal(self.start(*arguments, "--yes", "--json", python=python))
        assert self.files() == before
        return error

    def files(self) -> dict[str, bytes]:
        """What was written to /etc, and the names in /var."""
        upper, var = self.root / "mnt/upper", self.root / "var"
        written = {f"etc/{p.relative_to(upper)}": p.read_bytes() for p in upper.rglob("*") if p.is_file()}
        return written | {f"var/{path.relative_to(var)}": b"" for path in var.glob("*/ringipam*")}

    def status(self) -> Any:
        return json.loads(ask(self.root / SOCKET, "GET", "/v1/status")[1])


def result(process: subprocess.Popen[str]) -> Any:
    out, error = process.communicate(timeout=120)
    assert (process.returncode, error) == (0, ""), error
    return json.loads(out)


def refusal(process: subprocess.Popen[str]) -> str:
    out, error = process.communicate(timeout=120)
    assert (process.returncode, out, error.count("\n")) == (1, "", 1), error
    return error
