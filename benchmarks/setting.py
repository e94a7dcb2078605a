"""The environment of one row: starts what its contenders need, each in its own directory, and stops it at the end."""

from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from benchmarks.contender import Contender, WorkerContender
from benchmarks.daemons import process, wait_for
from benchmarks.filling import NAME, DirectoryCache, Filled
from benchmarks.rivals import etcd
from benchmarks.scale import Scale
from benchmarks.worker import Worker, python
from ringipam import Client

BOTH = ("allocate", "release")
"""Leases that are made in a turn are released in the same turn, so that all turns start alike."""


@dataclass(frozen=True, slots=True)
class Daemon:
    """A running daemon."""

    socket: Path
    pid: int
    filled: Filled


class Setting:
    """A context manager that stops everything it has started."""

    def __init__(self, directory: Path, larder: DirectoryCache, scale: Scale) -> None:
        self.scale = scale
        self.skipped: dict[str, str] = {}
        """Contenders that cannot take part, with the reasons."""
        self.versions: dict[str, str] = {}
        """The version of each rival that has one."""
        self.stack = ExitStack()
        self.directory = directory
        self._larder = larder
        self._numbers = 0
        directory.mkdir()

    def __enter__(self) -> Setting:
        return self

    def __exit__(self, *exception: object) -> None:
        self.stack.close()

    def place(self) -> Path:
        """Return a new path for a directory. It is short, as a socket's path has at most about a hundred characters."""
        self._numbers += 1
        return self.directory / str(self._numbers)

    def data(self, filled: Filled) -> Path:
        """Create a directory whose `data` has this content."""
        path = self.place()
        path.mkdir()
        self._larder.copy(filled, path / "data")
        return path

    def daemon(self, filled: Filled) -> Daemon:
        path = self.data(filled)
        started = self.stack.enter_context(process(path, iprange=filled.iprange, name=NAME))
        with Client(path / "s") as client:
            wait_for(client)
        return Daemon(path / "s", started.pid, filled)

    def kept(self, worker: Worker) -> Worker:
        self.stack.callback(worker.close)
        return worker

    # ── load generators ──────────────────────────────────────────────────────────────────────────

    def in_process(self, filled: Filled) -> Worker:
        return self.kept(python("inprocess", self.data(filled) / "data", filled.iprange, filled.leases))

    def http(self, daemon: Daemon) -> Worker:
        return self.kept(python("lean", "unix", daemon.socket, daemon.filled.iprange, daemon.filled.leases))

    def client(self, daemon: Daemon) -> Worker:
        return self.kept(python("pyclient", daemon.socket))

    def etcd(self, callers: tuple[int, ...]) -> list[Contender]:
        """Return the contenders that use etcd's JSON gateway and gRPC, if these are installed."""
        found: list[Contender] = []
        if why := etcd.missing():
            self.skipped["etcd"] = why
            return found
        (running,) = self.stack.enter_context(etcd.running(self.place()))
        self.versions["etcd"] = etcd.version()
        workers = {"etcd JSON": self.kept(running.json_load())}
        if why := etcd.client_missing():
            self.skipped["etcd gRPC (Go)"] = why
        else:
            place = self.place()
            place.mkdir()
            workers["etcd gRPC (Go)"] = self.kept(running.grpc_load(place))
        for name, worker in workers.items():
            found += asked(name, worker, callers, running.pid)
        return found


def asked(
    name: str, worker: Worker, callers: tuple[int, ...], server: int | None, verbs: tuple[str, ...] = BOTH
) -> list[Contender]:
    """Return one contender for each number of callers."""
    return [WorkerContender(called(name, many), worker, many, verbs, server) for many in callers]


def called(name: str, callers: int) -> str:
    return f"{name}, {callers} caller{'s' if callers > 1 else ''}"
