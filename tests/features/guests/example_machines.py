"""Hosts on which the programs of docs/examples run as on machines of their own."""

import subprocess
from contextlib import contextmanager
from pathlib import Path

from daemons import until

OWN_FILES = """
    hostname "$0"
    mkdir -p upper work lib run/netns
    mount -t overlay overlay -o lowerdir=/etc,upperdir=upper,workdir=work /etc
    echo nameserver 192.168.77.9 > /etc/resolv.conf
    mount --bind lib /var/lib
    mount --bind run /run
    exec sleep 600
"""


class Machine:
    """A host with its own name, /etc, /run and /var/lib."""

    def __init__(self, host, sleeper, program):
        self._program = program
        self._root = Path(f"/proc/{sleeper.pid}/root")
        self._enter = ["nsenter", f"--target={sleeper.pid}", "--net", "--mount", "--uts", f"--wd={host.directory}"]

    def namespace(self, name):
        return self._root / "run/netns" / name

    def succeeds(self, script):
        return subprocess.run([*self._enter, "sh", "-c", script], capture_output=True, check=False).returncode == 0

    @contextmanager
    def running(self, python):
        command = [*self._enter, python, self._program, "192.168.77.1", "192.168.77.2"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1) as runtime:
            try:
                yield runtime
            finally:
                runtime.kill()


@contextmanager
def machine_of(host, example):
    (host.directory / example.name).write_text(example.read_text())
    (host.directory / "password").hardlink_to(host.lab.password)
    command = [*host.inside, "unshare", "--mount", "--uts", "sh", "-ec", OWN_FILES, host.name]
    with subprocess.Popen(command, cwd=host.directory) as sleeper:
        try:
            until("the machine is there", lambda: Path(f"/proc/{sleeper.pid}/comm").read_text() == "sleep\n")
            yield Machine(host, sleeper, example.name)
        finally:
            sleeper.kill()
