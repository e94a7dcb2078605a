"""One host that runs containers: its kernel, disk and clock, and the ringipam daemon with all its integrations.

The integrations are the real ones, with a real `Peer` and the real driver. What they use of the machine is simulated:
network namespaces, threads, the database, and the API of the container engine. A seed determines the whole run. After
every commit the rule is checked: the address of a running container is neither free nor leased to anybody else.
"""

import logging
import socket
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import Any
from unittest.mock import patch

import trio

from ringipam.core.durable import Change, DropLease, PutLease, Stored
from ringipam.core.events import DeadlinePassed
from ringipam.core.peer import Peer
from ringipam.core.rng import Rng
from ringipam.errors import RingIpamError, StoreError
from ringipam.model.config import Config
from ringipam.model.lease import Lease
from ringipam.node.clock import Clock
from ringipam.node.driver import Driver
from ringipam.node.identity import initial_changes, settings
from ringipam.node.past import PastLeases
from ringipam.runtimes import engine
from ringipam.runtimes import leases as runtime_leases
from ringipam.runtimes.cni import plugin as cni_plugin
from ringipam.runtimes.cni import tombstones
from ringipam.runtimes.cni.service import open_cni
from ringipam.runtimes.docker.driver import Driver as DockerDriver
from ringipam.runtimes.docker.plugin import Plugin as DockerPlugin
from ringipam.runtimes.docker.reconciler import Reconciler
from ringipam.runtimes.docker.service import ENGINE_FILE
from ringipam.runtimes.watch.watcher import Watcher, open_watcher
from ringipam.server.routes import Route
from sim.world.disk import copied

logger = logging.getLogger("ringipam.model")
WALL_S = 1_767_225_600


class Kernel:
    """Network namespaces by path, and which of them have threads.

    It has the interface of `ringipam.runtimes.cni.netns.Kernel`.
    """

    def __init__(self) -> None:
        self._boots = count(1)
        self._paths = count(1)
        self.reboot()

    def reboot(self) -> None:
        self._boot = f"boot-{next(self._boots)}"
        self.paths: dict[str, str] = {}
        self.running: set[str] = set()

    def new_namespace(self) -> str:
        """Create a namespace and return its path, which is new.

        Like the kernel, this reuses the numbers of namespaces.
        """
        taken = {*self.paths.values(), *self.in_use()}
        path = f"/run/netns/cni-{next(self._paths)}"
        self.paths[path] = next(name for number in count(2) if (name := f"4:{number}") not in taken)
        return path

    def boot(self) -> str:
        return self._boot

    def own(self) -> str:
        return "4:1"

    def processes(self) -> str:
        return "4:0"

    def identify(self, path: str, caller: int) -> str:
        return self.paths.get(path, "")

    def at(self, path: str) -> str | None:
        return self.paths.get(path)

    def is_gone_from(self, path: str, namespace: str) -> bool:
        return self.paths.get(path) != namespace

    def addresses_if_mounted(self, namespace: str, last_path: str) -> frozenset[str]:
        return frozenset()  # these runtimes remove their interfaces

    def in_use(self) -> set[str]:
        return {self.own(), *self.running}

    def addresses_in(self, namespace: str) -> frozenset[str]:
        """The runtimes of the model remove an interface when they send its DEL."""
        return frozenset()

    def names_process(self, path: str) -> bool:
        return False


@dataclass(frozen=True, slots=True)
class Use:
    """An address that somebody was given and uses."""

    who: str
    lease: str


class Host:
    """A host. `daemon` is set while it answers; `processes` are all others until the next boot."""

    processes: trio.Nursery

    def __init__(self, rng: Rng, directory: Path) -> None:
        self.rng = rng
        self.kernel = Kernel()
        self.marks: Counter[str] = Counter()
        self.story: list[str] = []
        """All events, in order."""
        self.uses: dict[str, Use] = {}
        """The use of each address, by every container that is running or about to start."""
        self.violation = ""
        self.calm = trio.Event()
        """From then on nothing new begins and nothing fails."""
        self.engine_socket = directory / "engine.sock"
        self.daemon: Daemon | None = None
        self._process: Daemon | None = None
        self._disk = Stored()
        self._config = Config(
            "10.0.0.0/16",
            name="host1",
            listen="127.0.0.1:6783",
            data_dir=directory,
            socket=directory / "api.sock",
            copies=0,
        )
        self.tombstones = self._config.cni_directory
        self.tombstones.mkdir()
        with socket.socket(socket.AF_UNIX) as engine:
            engine.bind(str(self.engine_socket))

    async def pause(self, longest_s: float) -> None:
        """Pause, mostly for a moment, sometimes for up to `longest_s`."""
        limit_s = longest_s if self.rng.chance(250) else min(longest_s, 0.1)
        await trio.sleep(self.rng.between(0, round(limit_s * 1000)) / 1000)

    def mark(self, what: str) -> None:
        self.marks[what] += 1
        self.note(what)

    def note(self, what: str) -> None:
        self.story.append(f"{trio.current_time():.3f} {what}")
        logger.info("%s", what)

    # ── the rule ─────────────────────────────────────────────────────────────────────────────────

    def use(self, who: str, address: str) -> None:
        """Record that `who` was given `address` and uses it from now on."""
        self.note(f"{who} uses {address}")
        other, lease = self.uses.get(address), self.leases.get(address)
        if other is not None and other.who != who:
            self.fail(f"{address} of {other.who} was issued to {who}")
        elif lease is None:
            self.fail(f"{address} was issued to {who} and is free")
        else:
            self.uses[address] = Use(who, lease.lease)

    def unuse(self, who: str) -> None:
        self.note(f"{who} has stopped")
        self.uses = {address: use for address, use in self.uses.items() if use.who != who}

    def check(self) -> None:
        leases = self.leases
        wrong = [at for at, use in self.uses.items() if at not in leases or leases[at].lease != use.lease]
        if wrong:
            self.fail(f"{wrong[0]} is free, or leased anew, while {self.uses[wrong[0]].who} uses it")

    def fail(self, why: str) -> None:
        self.violation = self.violation or f"at {trio.current_time():.3f} s: {why}"
        self.reboot()

    @property
    def leases(self) -> dict[str, Lease]:
        """The leases on disk, by address."""
        return {str(lease.address): lease for lease in self._disk.leases.values()}

    # ── the daemon ───────────────────────────────────────────────────────────────────────────────

    async def start_daemon(self) -> None:
        self._process = Daemon(self, self._config, self._disk)
        await self.processes.start(self._process.run)
        self.daemon = self._process

    def kill_daemon(self) -> None:
        """Kill the daemon as SIGKILL does. What is not on disk is lost, and nobody gets an answer."""
        process, self._process, self.daemon = self._process, None, None
        if process is not None:
            process.driver.fail(StoreError("killed"))
            for scope in (process.scope, *process.calls):
                scope.cancel()

    def reboot(self) -> None:
        self.kill_daemon()
        self.kernel.reboot()
        self.uses.clear()
        self.processes.cancel_scope.cancel()


class Daemon:
    """A process of the daemon, put together as in `ringipam.daemon`, but without its sockets."""

    cni: Route
    docker: DockerPlugin
    api: Watcher

    def __init__(self, host: Host, config: Config, disk: Stored) -> None:
        self.scope = trio.CancelScope()
        self.calls: set[trio.CancelScope] = set()
        self._host = host
        self._config = config
        self._disk = disk
        clock = Clock(lambda: WALL_S + trio.current_time(), lambda: 0.0)
        self._write(initial_changes(config, disk, lambda bits: host.rng.bits64() >> (64 - bits)))
        peer = Peer(settings(config, disk, ("127.0.0.1", 6783)), copied(disk), host.rng.fork(), clock.now())
        self.driver = Driver(peer, self, clock, self, count(1), PastLeases(Path("/nowhere")))

    async def run(self, task_status: trio.TaskStatus[None]) -> None:
        host, config, node = self._host, self._config, self.driver
        with self.scope:
            async with trio.open_nursery() as self._nursery:
                self._nursery.start_soon(self._keep_time)
                node.start()
                async with (
                    open_watcher(node, [host.engine_socket], config.data_dir) as self.api,
                    open_cni(config, node, host.kernel) as (self.cni,),
                ):
                    docker = DockerDriver(node)
                    await docker.start()
                    self.docker = DockerPlugin(docker)
                    reconciler = Reconciler(
                        docker, engine.Engine(host.engine_socket), "ringipam", config.data_dir / ENGINE_FILE
                    )
                    self._nursery.start_soon(reconciler.run)
                    task_status.started()
                    await trio.sleep_forever()

    async def _keep_time(self) -> None:
        """Report deadlines, but rarely. What a peer does then mostly concerns other hosts, and may come late."""
        while True:
            await trio.sleep(10)
            self.driver.handle(DeadlinePassed())

    async def serve[T](self, handle: Callable[[], Awaitable[T]], patience_s: float) -> T | RingIpamError | None:
        """Return the answer to a caller, or None if it hangs up or this process dies."""
        outcome: T | RingIpamError | None = None
        with trio.move_on_after(patience_s) as call:
            self.calls.add(call)
            try:
                outcome = await handle()
            except RingIpamError as error:
                outcome = error
        self.calls.discard(call)
        return outcome if self._host.daemon is self and not call.cancel_called else None

    # ── a disk for the driver, and a network without other hosts ─────────────────────────────────

    def commit_here(self, changes: Sequence[Change]) -> bool:
        if self._host.rng.chance(500):
            return False
        self._write(changes)
        return True

    def submit(self, changes: Sequence[Change], done: Callable[[StoreError | None], None]) -> None:
        self._nursery.start_soon(self._write_slowly, changes, done)

    async def _write_slowly(self, changes: Sequence[Change], done: Callable[[StoreError | None], None]) -> None:
        await self._host.pause(20 if self._host.rng.chance(50) else 0.5)
        self._write(changes)
        await self._host.pause(0.1)
        done(None)

    def _write(self, changes: Sequence[Change]) -> None:
        for change in changes:
            if isinstance(change, PutLease | DropLease):
                self._host.note(f"on the disk: {change}")
            self._disk.apply(change)
        self._host.check()

    def dial(self, address: str) -> None: ...
    def send(self, link: int, message: object) -> None: ...
    def close(self, link: int, reason: str) -> None: ...


# ── replacements that make runs independent of this machine ──────────────────────────────────────


async def inline(function: Callable[..., Any], *arguments: Any, **_: Any) -> Any:
    """Replaces `trio.to_thread.run_sync`."""
    await trio.lowlevel.checkpoint()
    return function(*arguments)


@contextmanager
def in_model(engine_api: Callable[[Path], object]) -> Any:
    """Run the integrations without threads, without this machine's file times, and with a simulated engine.

    Tombstones are looked for less often. That is faster, and leaves more time for mistakes.
    """
    with ExitStack() as stack:
        for place, name, value in (
            (trio.to_thread, "run_sync", inline),
            (engine, "_addresses_in_containers", dict),
            (runtime_leases, "addresses_behind_veths", set),
            (cni_plugin, "caller_process", lambda: 7),
            (tombstones, "TICK_NS", 1 << 62),
            (tombstones, "CHECK_INTERVAL_S", 20),
            (engine, "ApiClient", engine_api),
        ):
            stack.enter_context(patch.object(place, name, value))
        yield
