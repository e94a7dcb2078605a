"""A real daemon as a child process on loopback, for tests that kill it, fill its disk and damage its data."""

import signal
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

import warm

from ringipam import Client, DaemonUnreachableError

PROGRAM = (sys.executable, "-m", "ringipam")
ALONE = ("--listen", "127.0.0.1:0", "--watch", "none", "--docker-plugin", "none", "--docker-api", "none")
"""The options of a daemon that talks to no other host and no container engine."""


@dataclass
class Daemon:
    """A daemon that can be started and killed repeatedly. Its data stays in `directory`."""

    directory: Path
    iprange: str = "10.32.0.0/12"
    options: tuple[str, ...] = ("--listen", "127.0.0.1:0")
    process: subprocess.Popen[str] | None = None
    name: str = "h1"
    program: tuple[str, ...] = PROGRAM
    is_forked: bool = True
    """A fork has imported all of ringipam, and lacks its own command line in /proc (tests/hosts/warm.py)."""

    @property
    def socket(self) -> Path:
        return self.directory / "s"

    @property
    def data(self) -> Path:
        return self.directory / "data"

    @property
    def log(self) -> str:
        return (self.directory / "log").read_text()

    def command(self) -> list[str]:
        where = ("--data-dir", str(self.data), "--socket", str(self.socket))
        # As root it would set routes on this machine, which outlive it.
        routes = () if "--routes" in self.options else ("--routes", "off")
        return [*self.program, "launch", "--iprange", self.iprange, "--name", self.name, *where, *routes, *self.options]

    def start(self) -> Client:
        """Launch the daemon and wait until it answers. The caller closes the client."""
        self.directory.mkdir(parents=True, exist_ok=True)
        start = warm.start if self.is_forked else subprocess.Popen
        with (self.directory / "log").open("a") as log:
            self.process = start(self.command(), stdout=log, stderr=log, text=True)
        client = Client(self.socket)
        end = time.monotonic() + 30
        while True:
            try:
                client.status()
                return client
            except DaemonUnreachableError:
                assert self.process.poll() is None, self.log
                assert time.monotonic() < end, f"no answer within 30 s: {self.log}"
                time.sleep(0.01)

    def refuses_to_start(self) -> str:
        """Launch a daemon that cannot start, and return its error message, which must be a single line."""
        done = warm.run(self.command(), timeout=30)
        assert done.returncode == 1, (done.returncode, done.stderr)
        complaints = [line for line in done.stderr.splitlines() if line.startswith("ringipam: ")]
        assert len(complaints) == 1, done.stderr
        assert "Traceback" not in done.stderr
        return complaints[0]

    def kill(self) -> None:
        assert self.process is not None
        self.process.kill()
        self.process.wait(timeout=20)

    def stop(self) -> int:
        assert self.process is not None
        self.process.send_signal(signal.SIGTERM)
        return self.process.wait(timeout=20)
