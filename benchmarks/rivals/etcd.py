"""Measures etcd on loopback, with transactions that create a key only if it does not exist.

This is the minimum for issuing something only once. The JSON gateway gets its load from the same generator as ringipam,
and gRPC from a client in Go (etcdload).
"""

import contextlib
import json
import os
import re
import shutil
import socket
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException
from pathlib import Path

from benchmarks.worker import Worker, python

SOURCES = Path("/usr/share/gocode")
"""Where Debian's golang-etcd-server-dev installs etcd's client and its dependencies."""
CLIENT = SOURCES / "src/go.etcd.io/etcd/clientv3"
LOAD = Path(__file__).parent / "etcdload" / "main.go"
WAIT_S = 20.0
FIRST_DURABLE = {(3, 4): (3, 4, 23), (3, 5): (3, 5, 5)}
"""A single node of earlier releases answered before its sync (etcd's issue 14370), so it did less than ringipam does.

etcd's changelog has the fix in 3.4.21 and 3.5.5. The first release that we have seen wait is 3.4.23.
"""


def version() -> str:
    """Return the version of the installed etcd, such as "3.4.23"; "" if it names none."""
    printed = subprocess.run(["etcd", "--version"], capture_output=True, text=True, check=False).stdout
    found = re.search(r"etcd Version: (\d+\.\d+\.\d+)", printed)
    return found[1] if found else ""


def missing() -> str:
    """Return why etcd cannot be measured; "" if it can."""
    path = shutil.which("etcd")
    if path is None:
        return "etcd is not installed (apt-get install etcd-server)"
    found = version()
    if not found:
        return f"{path} does not name its version"
    numbers = tuple(map(int, found.split(".")))
    needed = FIRST_DURABLE.get((numbers[0], numbers[1]), min(FIRST_DURABLE.values()))
    if numbers < needed:
        return f"etcd {found} may answer before its sync; install {'.'.join(map(str, needed))} or later"
    return ""


def client_missing() -> str:
    """Return why etcd's Go client cannot be used; "" if it can."""
    if missing():
        return missing()
    if not shutil.which("go") or not CLIENT.exists():
        return "etcd's Go client is not there (apt-get install golang-go golang-etcd-server-dev)"
    return ""


@dataclass(frozen=True, slots=True)
class Etcd:
    """A running node."""

    pid: int
    port: int

    def is_leader(self) -> bool:
        """Ask the node whether it leads its cluster. A node that does not answer yet does not lead."""
        with contextlib.closing(HTTPConnection("127.0.0.1", self.port, timeout=1.0)) as connection:
            try:
                connection.request("POST", "/v3/maintenance/status", "{}")
                status = json.load(connection.getresponse())
            except OSError, HTTPException, ValueError:
                return False
        return "leader" in status and status["leader"] == status["header"]["member_id"]

    def json_load(self) -> Worker:
        return python("lean", "tcp", self.port)

    def grpc_load(self, directory: Path) -> Worker:
        """Compile and start the Go client. It is built from Debian's sources, without a module proxy."""
        program = directory / "etcdload"
        environment = {**os.environ, "GO111MODULE": "off", "GOPATH": str(SOURCES), "GOFLAGS": ""}
        subprocess.run(["go", "build", "-o", str(program), str(LOAD)], env=environment, check=True)
        return Worker([str(program), str(self.port)])


@contextlib.contextmanager
def running(directory: Path, size: int = 1) -> Iterator[list[Etcd]]:
    """Run a cluster of this many nodes. Yields them, the leader first, as it answers fastest."""
    ports = free_ports(2 * size)
    peers = {f"node{number}": f"http://127.0.0.1:{port}" for number, port in enumerate(ports[size:])}
    with contextlib.ExitStack() as stack:
        nodes = [
            stack.enter_context(_node(directory / name, port, peers))
            for name, port in zip(peers, ports[:size], strict=True)
        ]
        leader = _wait_for_leader(nodes, directory / "node0/log")
        yield [leader, *(node for node in nodes if node != leader)]


@contextlib.contextmanager
def _node(directory: Path, port: int, peers: dict[str, str]) -> Iterator[Etcd]:
    """Run the node that has the name of its directory. `peers` has the URL of each node by name."""
    directory.mkdir(parents=True)
    command = ["etcd", "--name", directory.name, "--data-dir", str(directory / "data")]
    command += ["--logger", "zap", "--log-level", "error"]
    for option in ("--listen-client-urls", "--advertise-client-urls"):
        command += [option, f"http://127.0.0.1:{port}"]
    for option in ("--listen-peer-urls", "--initial-advertise-peer-urls"):
        command += [option, peers[directory.name]]
    command += ["--initial-cluster", ",".join(f"{name}={url}" for name, url in peers.items())]
    with (directory / "log").open("w") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        try:
            yield Etcd(process.pid, port)
        finally:
            process.kill()  # its data is not needed again, and a leader that is asked to stop waits for a successor


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        probes = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [probe.getsockname()[1] for probe in probes]


def _wait_for_leader(nodes: list[Etcd], log: Path) -> Etcd:
    give_up = time.monotonic() + WAIT_S
    while time.monotonic() < give_up:
        for node in nodes:
            if node.is_leader():
                return node
        time.sleep(0.05)
    raise SystemExit(f"etcd has no leader: {log.read_text()[-500:]}")
