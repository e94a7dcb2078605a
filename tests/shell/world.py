"""Runs real nodes deterministically in one trio run: mock clock, sockets in memory, SQLite without threads.

All code of the runtime and the store is the production code. The world replaces only what it takes from the machine
(`ringipam.node.environment`) and from the network (`memory_sockets`), and decides how processes end. Equal seeds
give identical runs.
"""

import logging
import shutil
import tempfile
import threading
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Sequence
from contextvars import ContextVar
from dataclasses import dataclass, field
from hashlib import blake2b
from pathlib import Path
from typing import NoReturn

import trio
from memory_sockets import Network
from trio.testing import MockClock

from ringipam.api.request import Answer, Verb
from ringipam.core.durable import Change, Stored
from ringipam.core.events import Effect, Event, LinkDown, Send
from ringipam.core.peer import Feature, Peer
from ringipam.core.rng import Rng
from ringipam.core.settings import Settings
from ringipam.core.wire.links import Envelope
from ringipam.core.wire.space import Grant
from ringipam.errors import PeerError, RingIpamError, StoreError
from ringipam.model.config import Config
from ringipam.model.hostport import format_endpoint
from ringipam.node import node as node_module
from ringipam.node.environment import Environment
from ringipam.node.node import Node, open_node
from ringipam.node.store.store import Store
from ringipam.node.store.writer import Writer, result_of

WALL_S = 1_767_225_600
PORT = 6783
SHUTDOWN_S_MAX = 10.0
RUN_S_MAX = 150.0
MEMORY_DISK = Path("/dev/shm")

LIFE: ContextVar[Process] = ContextVar("LIFE")


class Violation(Exception):  # noqa: N818  # the word of the field
    """A property was broken."""


@dataclass(slots=True)
class Disk:
    """The faults of a host's disk, and its expected contents."""

    fails: str = ""
    """How commits fail: `before` they are written, or `after` that (only the report is wrong). "" if they succeed."""
    delay_ms: tuple[int, int] = (0, 0)
    kill_in: int = 0
    """The process is killed at this commit, counted from now; 0 is never."""
    kill_when: str = "before"
    """Whether it is killed `before` the commit is written, or `after` that but before anybody learns of it."""
    durable: Stored = field(default_factory=Stored)
    """The result of all successful commits."""
    in_doubt: tuple[Change, ...] = ()
    """The changes of a failed commit, which may be on the disk or not."""


@dataclass(slots=True, eq=False)
class Host:
    name: str
    address: str
    config: Config
    rng: Rng
    disk: Disk = field(default_factory=Disk)
    life: Process | None = None
    starts: int = 0


@dataclass(slots=True, eq=False)
class Process:
    """One process of a host."""

    world: World
    host: Host
    number: int
    config: Config
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    stop: trio.Event = field(default_factory=trio.Event)
    over: trio.Event = field(default_factory=trio.Event)
    node: Node | None = None
    peer: Peer | None = None
    dead: bool = False
    """The process was killed. The world ignores what its tasks still do until they end."""
    ending: bool = False


@dataclass(slots=True, eq=False)
class Request:
    """A caller's request and its outcome."""

    number: int
    host: str
    verb: Verb
    asked_s: float
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    outcome: str = ""
    """`answered`, `refused`, `cancelled` or `lost`; "" while the caller waits."""
    answer: Answer = None
    took_s: float = 0.0


class Invariant:
    """Checks one property of a world. The world calls the methods that a subclass overrides."""

    def stepped(self, life: Process, effects: Sequence[Effect]) -> None: ...

    def committed(self, host: Host, changes: Sequence[Change]) -> None: ...

    def loaded(self, host: Host) -> None: ...

    def asked(self, request: Request) -> None: ...

    def answered(self, request: Request) -> None: ...


class WatchedPeer(Peer):
    """The production peer. It reports its events and effects to the world."""

    def __init__(self, settings: Settings, stored: Stored, rng: Rng, now: int, features: Sequence[Feature]) -> None:
        super().__init__(settings, stored, rng, now, features)
        self._life = LIFE.get()
        self._life.peer = self

    def start(self, now: int) -> list[Effect]:
        effects = super().start(now)
        self._life.world.stepped(self._life, now, None, effects)
        return effects

    def step(self, event: Event, now: int) -> list[Effect]:
        try:
            effects = super().step(event, now)
        except PeerError:
            self._life.world.marks["a peer's message was refused"] += 1
            raise
        self._life.world.stepped(self._life, now, event, effects)
        return effects


class WatchedStore(Store):
    """The production store. Its commits can fail, and it reports them to the world."""

    life: Process

    def commit(self, changes: Sequence[Change]) -> None:
        life, disk = self.life, self.life.host.disk
        if life.dead:
            raise StoreError("the process is dead")
        if disk.fails != "before":
            super().commit(changes)
        if disk.fails:
            life.world.marks[f"a commit failed {disk.fails} it was written"] += 1
            disk.in_doubt = tuple(changes)
            self._roll_back()
            if disk.fails == "after":
                self._disconnect()  # An open database would still show the failed commit.
            raise StoreError("the disk is full")
        for change in changes:
            disk.durable.apply(change)
        life.world.committed(life.host, changes)

    def reopen(self) -> None:
        if self.life.host.disk.fails and self.life.world.rng.chance(500):
            self._disconnect()
            raise StoreError("it cannot be opened")
        super().reopen()

    def load(self) -> Stored:
        """Check that the stored state is what was committed, with or without the changes of a failed commit."""
        found = super().load()
        disk = self.life.host.disk
        if disk.in_doubt and found != disk.durable:
            self.life.world.marks["a commit that was reported as failed was found"] += 1
            for change in disk.in_doubt:
                disk.durable.apply(change)
        if found != disk.durable:
            self.life.world.violations.append(f"{self.life.host.name} reads {found} and committed {disk.durable}")
        disk.in_doubt = ()
        self.life.world.loaded(self.life.host)
        return found


def no_inotify() -> NoReturn:
    """The kernel's reports would depend on what else happens on this machine."""
    raise OSError("there is no inotify")


class InlineWriter(Writer):
    """Runs the writer's jobs in a task of the same trio run, with the delays and faults of the host's disk."""

    def __init__(self, life: Process, store: Store) -> None:
        self._store = store
        self._life = life
        self._waiting: deque[tuple[Callable[[], object], Callable[[object], None]]] = deque()
        self._news = trio.Event()
        self._stopped = False
        self._busy = False
        self._chances = 0
        life.world.nursery.start_soon(self._serve)

    def run[T](self, function: Callable[[], T], done: Callable[[T | StoreError], None]) -> None:
        self._waiting.append((function, done))  # type: ignore[arg-type]  # each pair fits together
        self._news.set()

    def submit(self, changes: Sequence[Change], done: Callable[[StoreError | None], None]) -> None:
        self.run(lambda: self._store.commit(changes), done)

    def commit_here(self, changes: Sequence[Change]) -> bool:
        """Commit every second time, to cover both paths, but never if a kill at a commit is due."""
        self._chances += 1
        if self._waiting or self._busy or self._life.host.disk.kill_in or self._chances % 2:
            return False
        self._store.commit(changes)
        self._life.world.marks["committed at once"] += 1
        return True

    def stop(self) -> None:
        self._stopped = True
        while self._waiting:
            function, done = self._waiting.popleft()
            done(result_of(function))
        self._news.set()

    async def _serve(self) -> None:
        """Run until `stop`, even if cancelled, as a node waits for its commits under a shield."""
        with trio.CancelScope(shield=True):
            while True:
                while not self._waiting:
                    if self._stopped:
                        return
                    self._news = trio.Event()
                    await self._news.wait()
                self._busy = True
                await self._pause()
                if self._waiting:
                    await self._next()
                self._busy = False

    async def _next(self) -> None:
        function, done = self._waiting.popleft()
        fatal = self._fatal()
        if fatal == "before":
            self._life.world.kill(self._life.host.name)
        outcome = result_of(function)
        if fatal == "after":
            self._life.world.kill(self._life.host.name)
        else:
            await self._pause()
        done(outcome)

    def _fatal(self) -> str:
        """When the process is killed in this job: `before` or `after` it is done. "" if it is not."""
        disk = self._life.host.disk
        if self._life.dead or not disk.kill_in:
            return ""
        disk.kill_in -= 1
        if disk.kill_in:
            return ""
        self._life.world.marks[f"killed {disk.kill_when} a commit was written"] += 1
        return disk.kill_when

    async def _pause(self) -> None:
        delay_ms = self._life.world.rng.between(*self._life.host.disk.delay_ms)
        if delay_ms:
            await trio.sleep(delay_ms / 1000)
        else:
            await trio.lowlevel.checkpoint()


async def inline[*Ts, T](function: Callable[[*Ts], T], /, *arguments: *Ts, abandon_on_cancel: bool = False) -> T:
    """Replaces `trio.to_thread.run_sync`."""
    await trio.lowlevel.checkpoint_if_cancelled()
    result = function(*arguments)
    await trio.lowlevel.cancel_shielded_checkpoint()
    return result


class World:
    """Hosts h1, h2, … in one trio run. It can be created only within `simulated`."""

    def __init__(self, rng: Rng, hosts: int, address_range: str, directory: Path, nursery: trio.Nursery) -> None:
        self.rng = rng.fork()
        self.network = Network(rng.fork())
        self.nursery = nursery
        self.features: Sequence[Feature] = ()
        self.marks: Counter[str] = Counter()
        self.invariants: list[Invariant] = []
        self.violations: list[str] = []
        """Violations that invariants found. If they were raised there, the runtime would take them for a failure of the
        disk or peer."""
        self.requests: list[Request] = []
        self.hosts: dict[str, Host] = {}
        self._directory = directory
        self._hash = blake2b(digest_size=16)
        trio.socket.set_custom_socket_factory(self.network)
        for number in range(1, hosts + 1):
            self._add_host(f"h{number}", f"192.0.2.{number}", address_range, rng.fork())

    def _add_host(self, name: str, address: str, address_range: str, rng: Rng) -> None:
        config = Config(address_range, name=name, listen=format_endpoint(address, PORT), insecure=True)
        self.hosts[name] = Host(name, address, config, rng)

    # ── processes ────────────────────────────────────────────────────────────────────────────────

    def start(self, name: str) -> None:
        """Start a process on the data of the former one, unless the host is running."""
        host = self.hosts[name]
        if host.life is not None:
            return
        host.starts += 1
        directory = self._data(host)
        life = host.life = Process(self, host, host.starts, replace_directory(host.config, directory))
        self.note(f"{name} starts")
        self.nursery.start_soon(self._live, life)

    def _data(self, host: Host) -> Path:
        return self._directory / host.name / str(host.starts)

    async def _live(self, life: Process) -> None:
        self.network.set_address_of_task(life.host.address)
        LIFE.set(life)
        store_type = type("StoreOfOneLife", (WatchedStore,), {"life": life})
        outside = Environment(
            wall_s=lambda: WALL_S + trio.current_time(),
            suspended_s=lambda: 0.0,
            random_bits=lambda bits: life.host.rng.bits64() >> (64 - bits),
            in_thread=inline,
            inotify=no_inotify,
            store_type=store_type,
            writer_type=lambda store: InlineWriter(life, store),
        )
        try:
            with life.scope:
                async with open_node(life.config, outside, features=self.features) as life.node:
                    await life.stop.wait()
                    life.node = None
        except* StoreError as group:
            if not (life.dead or life.host.disk.fails):
                raise
            self.note(f"{life.host.name} could not start: {group.exceptions[0]}")
        life.over.set()
        if life.host.life is life:
            self._gone(life)

    def _gone(self, life: Process) -> None:
        """Prepare the data of the next process."""
        host = life.host
        here = self._data(host)
        host.life = None
        self._next_data(host, here)

    def _next_data(self, host: Host, here: Path) -> None:
        there = self._directory / host.name / str(host.starts + 1)
        if here.exists():
            shutil.copytree(here, there)

    def kill(self, name: str) -> None:
        """Kill a process like SIGKILL: the files stay as they are, and the kernel closes all connections."""
        host = self.hosts[name]
        life = host.life
        if life is None:
            return
        self.note(f"{name} is killed")
        self.marks["a process was killed"] += 1
        life.dead = True
        self._next_data(host, self._data(host))
        host.life = None
        host.disk.kill_in = 0
        for request in self.requests:
            if request.host == name and not request.outcome:
                self._settle(request, "lost")
                request.scope.cancel()
        life.scope.cancel()
        self.network.lose_host(host.address)  # Comes last, so that no task of the host finds its sockets closed.

    async def end(self, name: str, *, cancel: bool = False) -> None:
        """Shut the node down, or cancel it. Raises Violation if it does not end in time."""
        life = self.hosts[name].life
        if life is None or life.ending:
            return
        self.note(f"{name} is {'cancelled' if cancel else 'stopped'}")
        life.ending = True
        if cancel:
            life.scope.cancel()
        else:
            life.stop.set()
        with trio.move_on_after(SHUTDOWN_S_MAX):
            await life.over.wait()
            return
        raise Violation(f"{name} did not shut down within {SHUTDOWN_S_MAX} s")

    def node(self, name: str) -> Node | None:
        life = self.hosts[name].life
        return life.node if life is not None else None

    # ── callers ──────────────────────────────────────────────────────────────────────────────────

    def ask(self, name: str, verb: Verb) -> Request:
        request = Request(len(self.requests) + 1, name, verb, trio.current_time())
        self.requests.append(request)
        node = self.node(name)
        if node is None:
            self._settle(request, "lost")
            return request
        self._tell("asked", request)
        self.nursery.start_soon(self._ask, node, request)
        return request

    async def _ask(self, node: Node, request: Request) -> None:
        answer: Answer = None
        with request.scope:
            try:
                answer = await node.ask(request.verb)
            except RingIpamError as error:
                answer = error
        if request.outcome:
            return
        if request.scope.cancelled_caught:
            self._settle(request, "cancelled")
            return
        request.answer = answer
        self._settle(request, "refused" if isinstance(answer, RingIpamError) else "answered")
        self._tell("answered", request)

    def _settle(self, request: Request, outcome: str) -> None:
        request.outcome = outcome
        request.took_s = trio.current_time() - request.asked_s
        self.note(f"{request.host} request {request.number} {outcome} {request.answer!r}")

    # ── events ───────────────────────────────────────────────────────────────────────────────────

    def note(self, text: str) -> None:
        self._hash.update(f"{trio.current_time():.6f} {text}\n".encode())

    def stepped(self, life: Process, now: int, event: Event | None, effects: Sequence[Effect]) -> None:
        if life.dead:
            return
        self.note(f"{life.host.name} {now} {event} {effects}")
        if isinstance(event, LinkDown):
            self.marks[_why(event.reason)] += 1
        self.marks["a range was granted"] += any(_grants(effect) for effect in effects)
        self._tell("stepped", life, effects)

    def committed(self, host: Host, changes: Sequence[Change]) -> None:
        self.note(f"{host.name} committed {len(changes)}")
        self._tell("committed", host, changes)

    def loaded(self, host: Host) -> None:
        self._tell("loaded", host)

    def _tell(self, what: str, *arguments: object) -> None:
        for invariant in self.invariants:
            try:
                getattr(invariant, what)(*arguments)
            except Violation as violation:
                self.violations.append(f"at {trio.current_time():.3f} s: {violation}")

    @property
    def digest(self) -> str:
        """A digest of all steps, commits, answers and received bytes, with their times."""
        return f"{self._hash.hexdigest()}{self.network.digest}"

    @property
    def peers(self) -> dict[str, Peer]:
        """The running peers, by host."""
        lives = {name: host.life for name, host in self.hosts.items()}
        return {name: life.peer for name, life in lives.items() if life is not None and life.peer is not None}

    @property
    def converged(self) -> bool:
        """Every host is up, in one cluster, and all rings are equal and complete."""
        peers = list(self.peers.values())
        if len(peers) < len(self.hosts) or any(self.node(name) is None for name in self.hosts):
            return False
        ring = peers[0].ring
        if ring is None or not peers[0].cluster or any(peer.cluster != peers[0].cluster for peer in peers):
            return False
        return all(peer.ring == ring and peer.complete for peer in peers)


def replace_directory(config: Config, directory: Path) -> Config:
    return Config(
        config.iprange,
        name=config.name,
        listen=config.listen,
        insecure=True,
        init=config.init,
        peers=config.peers,
        quarantine_s=config.quarantine_s,
        copies=config.copies,
        data_dir=directory,
    )


def _why(reason: str) -> str:
    """The reason why a link ended, in a few words."""
    known = ("too slow", "timed out", "reset by peer", "broken pipe", "the other side closed", "malformed message")
    return f"a link ended: {next((words for words in known if words in reason), 'otherwise')}"


def _grants(effect: Effect) -> bool:
    return isinstance(effect, Send) and isinstance(effect.message, Envelope) and isinstance(effect.message.body, Grant)


class _Critical(logging.Handler):
    """Collects CRITICAL lines, which the runtime logs only for its own bugs."""

    def __init__(self) -> None:
        super().__init__(logging.CRITICAL)
        self.lines: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        self.lines.append(self.format(record))


def simulated[T](seed: int, main: Callable[[trio.Nursery, Path], Awaitable[T]]) -> T:
    """Run `main(nursery, directory)` deterministically. Afterwards all its tasks, sockets and threads must have
    ended."""
    trio._core._run._ALLOW_DETERMINISTIC_SCHEDULING = True
    trio._core._run._r.seed(seed)
    threads = threading.active_count()
    logger = logging.getLogger("ringipam")
    critical = _Critical()
    previous = node_module.Peer, logger.propagate

    async def whole(directory: Path) -> T:
        async with trio.open_nursery() as nursery:
            with trio.fail_after(RUN_S_MAX):
                result = await main(nursery, directory)
            await trio.testing.wait_all_tasks_blocked()
            if nursery.child_tasks:
                raise Violation(f"tasks left: {sorted(task.name for task in nursery.child_tasks)}")
        return result

    with tempfile.TemporaryDirectory(dir=MEMORY_DISK if MEMORY_DISK.is_dir() else None) as directory:
        node_module.Peer = WatchedPeer  # type: ignore[misc]
        logger.addHandler(critical)
        logger.propagate = False
        try:
            result = trio.run(whole, Path(directory), clock=MockClock(autojump_threshold=0))
        finally:
            node_module.Peer, logger.propagate = previous  # type: ignore[misc]
            logger.removeHandler(critical)
    if critical.lines:
        raise Violation("\n".join(critical.lines))
    if threading.active_count() > threads:
        raise Violation("a thread was started")
    return result
