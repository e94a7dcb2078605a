"""Measures etcd as a single node on loopback, with transactions that create a key only if it does not exist.

This is the minimum for issuing something only once. The JSON gateway gets its load from the same generator as ringipam,
and gRPC from a client in Go (etcdload).
"""

import contextlib
import os
import shutil
import socket
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from benchmarks.worker import Worker, python

SOURCES = Path("/usr/share/gocode")
"""Where Debian's golang-etcd-server-dev installs etcd's client and its dependencies."""
CLIENT = SOURCES / "src/go.etcd.io/etcd/clientv3"
LOAD = Path(__file__).parent / "etcdload" / "main.go"
WAIT_S = 20.0


def missing() -> str:
    """Return why etcd cannot be measured; "" if it can."""
    return "" if shutil.which("etcd") else "etcd is not installed (apt-get install etcd-server)"


def client_missing() -> str:
    """Return why etcd's Go client cannot be used; "" if it can."""
    if missing():
        return missing()
    if not shutil.which("go") or not CLIENT.exists():
        return "etcd's Go client is not there (apt-get install golang-go golang-etcd-server-dev)"
    return ""


@dataclass(frozen=True, slots=True)
class Etcd:
    """A running etcd."""

    pid: int
    port: int

    def json_load(self) -> Worker:
        return python("lean", "tcp", self.port)

    def grpc_load(self, directory: Path) -> Worker:
        """Compile and start the Go client. It is built from Debian's sources, without a module proxy."""
        program = directory / "etcdload"
        environment = {**os.environ, "GO111MODULE": "off", "GOPATH": str(SOURCES), "GOFLAGS": ""}
        subprocess.run(["go", "build", "-o", str(program), str(LOAD)], env=environment, check=True)
        return Worker([str(program), str(self.port)])


@contextlib.contextmanager
def running(directory: Path) -> Iterator[Etcd]:
    directory.mkdir()
    port, peers = free_port(), free_port()
    here = f"http://127.0.0.1:{peers}"
    command = ["etcd", "--data-dir", str(directory / "data"), "--logger", "zap", "--log-level", "error"]
    for option in ("--listen-client-urls", "--advertise-client-urls"):
        command += [option, f"http://127.0.0.1:{port}"]
    command += ["--listen-peer-urls", here, "--initial-advertise-peer-urls", here]
    command += ["--initial-cluster", f"default={here}"]
    with (directory / "log").open("w") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log)
    try:
        _wait(port, directory / "log")
        yield Etcd(process.pid, port)
    finally:
        process.terminate()
        try:
            process.wait(timeout=20)
        finally:
            process.kill()
            process.wait()


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port: int = probe.getsockname()[1]
        return port


def _wait(port: int, log: Path) -> None:
    give_up = time.monotonic() + WAIT_S
    while time.monotonic() < give_up:
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port), 1.0):
            return
        time.sleep(0.02)
    raise SystemExit(f"etcd does not answer: {log.read_text()[-500:]}")
