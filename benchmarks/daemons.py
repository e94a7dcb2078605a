"""Starts real daemons on loopback, each with its own data directory, and ends them by their process id."""

import contextlib
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import trio

from benchmarks.filling import RANGES
from ringipam import AsyncClient, Client, DaemonUnreachableError

WAIT_S = 60.0


@contextlib.contextmanager
def daemon(directory: Path, *options: str, iprange: str = RANGES[4], name: str | None = None) -> Iterator[Client]:
    """Run a daemon and return a client of it. In `directory`, its data is in `data` and its socket is `s`."""
    with process(directory, *options, iprange=iprange, name=name):
        client = Client(directory / "s")
        wait_for(client)
        yield client
        client.close()


@contextlib.contextmanager
def process(
    directory: Path, *options: str, iprange: str = RANGES[4], name: str | None = None, source: Path | None = None
) -> Iterator[subprocess.Popen[bytes]]:
    """Start a daemon, and end it after the `with` block. `source` may be the directory of another commit."""
    directory.mkdir(parents=True, exist_ok=True)
    command = [sys.executable, "-m", "ringipam", "launch", "--iprange", iprange, "--listen", "127.0.0.1:0"]
    command += ["--name", name or directory.name, "--data-dir", str(directory / "data")]
    command += ["--socket", str(directory / "s"), *options]
    with (directory / "log").open("w") as log:
        started = subprocess.Popen(command, stdout=log, stderr=log, cwd=source)
    try:
        yield started
    finally:
        started.terminate()
        try:
            started.wait(timeout=20)
        finally:
            started.kill()
            started.wait()


def wait_for(client: Client) -> None:
    """Wait until the daemon answers. Raises SystemExit after a minute."""
    give_up = time.monotonic() + WAIT_S
    while time.monotonic() < give_up:
        try:
            client.status()
            return
        except DaemonUnreachableError:
            time.sleep(0.005)
    raise SystemExit("the daemon does not answer")


def listening(directory: Path) -> str:
    """Return the address at which a daemon that uses port 0 listens, from its log."""
    for _ in range(500):
        for word in (directory / "log").read_text().split():
            if word.startswith("127.0.0.1:") and word.rstrip(",;").rpartition(":")[2] not in ("", "0"):
                return word.rstrip(",;")
        time.sleep(0.01)
    raise SystemExit(f"no listening address in {directory / 'log'}")


def fill(socket: Path, leases: int, prefix: str = "fill") -> None:
    """Allocate this number of leases from a running daemon, as fast as possible."""

    async def main() -> None:
        async with AsyncClient(socket) as client, trio.open_nursery() as nursery:

            async def worker(number: int) -> None:
                for index in range(number, leases, 32):
                    await client.allocate(f"{prefix}-{index}")

            for number in range(32):
                nursery.start_soon(worker, number)

    trio.run(main)
