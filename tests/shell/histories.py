"""Runs real nodes through random requests, faults and restarts, and checks that they recover.

`PYTHONPATH=. python tests/shell/histories.py SEED` runs one seed and prints its digest.
"""

import logging
import sys
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import trio
from invariants import add_invariants
from msgspec import structs
from world import PORT, Request, Violation, World, simulated

from ringipam.api.cluster import ShowPlan
from ringipam.api.leases import Allocate, ClaimAddress, Leased, Leases, Release
from ringipam.api.request import Verb
from ringipam.api.views import ShowConflicts, ShowPeers, ShowRing, ShowStatus, ShowUsage
from ringipam.core.rng import Rng
from ringipam.core.wire.codec import frame
from ringipam.core.wire.limits import PROTOCOL_MAX, PROTOCOL_MIN
from ringipam.core.wire.links import Hello
from ringipam.errors import NoSpaceError
from ringipam.features import modules
from ringipam.model.address import Cidr, address_text, parse_cidr
from ringipam.model.hostport import format_endpoint
from ringipam.node import link
from ringipam.node.identity import OLDER_RING_MS

VIEWS_OF_FEATURES = [
    getattr(requests, name)
    for name in ("ShowMachines", "ShowGroups")
    for requests in modules("requests")
    if hasattr(requests, name)
]
ADDRESS_RANGES = ("10.0.0.0/27", "10.0.0.0/26", "10.0.0.0/22", "fd00::/64")
FOUNDING_S = OLDER_RING_MS / 1000
FAULTY_S = FOUNDING_S + 6.0
HEAL_S_MAX = 45.0
REST_S = 6.0
"""The time after the last node has closed, in which the network finishes what is pending."""
GARBAGE = (b"\xff\xff\xff\xff", b"\x00\x00\x00\x02\xc1\xc1", b"\x16\x03\x01", b"\x00\x00\x00\x00")
"""None of these is a valid message. Without TLS, a host could not tell a valid one from a message of its peer."""
STRANGER = "203.0.113.9"


@dataclass(frozen=True)
class Result:
    digest: str
    marks: Counter[str]
    seconds: float


def run(seed: int) -> Result:
    """Run one seed. Raises Violation if a property was broken, or any other exception."""
    rng = Rng(seed)
    allowed = link.QUEUE_BYTES_MAX
    link.QUEUE_BYTES_MAX = 1 << 11 if rng.chance(200) else allowed
    try:
        return simulated(seed, lambda nursery, directory: History(rng, nursery, directory).run())
    finally:
        link.QUEUE_BYTES_MAX = allowed


class History:
    def __init__(self, rng: Rng, nursery: trio.Nursery, directory: Path) -> None:
        self.rng = rng
        self.nursery = nursery
        """For tasks that end before healing begins."""
        self.world = world = World(rng.fork(), rng.between(2, 4), rng.pick(ADDRESS_RANGES), directory, nursery)
        self.names = list(world.hosts)
        self.address_range = world.hosts["h1"].config.ranges[0]
        self.callers = add_invariants(world)
        self._ids = 0
        self._configure()
        self.faults: list[Callable[[], object]] = [fault for fault in self._all_faults() if rng.chance(500)]
        world.network.pieces = rng.pick((0, 0, 300, 900))
        world.network.delay_us = rng.pick(((0, 0), (100, 2_000), (100, 2_000), (1_000, 60_000)))

    def _configure(self) -> None:
        """Draw how the ring forms, and how long addresses rest."""
        size = len(self.names)
        init = self.rng.pick((f"consensus={size}", f"consensus={size}", f"seed={','.join(self.names)}", None))
        endpoints = [format_endpoint(host.address, PORT) for host in self.world.hosts.values()]
        quarantine_s = self.rng.pick((0.0, 2.0, 30.0))
        for host in self.world.hosts.values():
            others = tuple(e for e in endpoints if e != format_endpoint(host.address, PORT))
            host.config = replace(host.config, init=init, peers=others, quarantine_s=quarantine_s)

    # ── phases of a run ──────────────────────────────────────────────────────────────────────────

    async def run(self) -> Result:
        async with trio.open_nursery() as self.nursery:
            for name in self.names:
                self.world.start(name)
                await trio.sleep(self.rng.below(300) / 1000)
            self.nursery.start_soon(self._users)
            self.nursery.start_soon(self._accidents)
        self._check()
        await self._heal()
        took_s = trio.current_time()
        await self._shut_down()
        self._check()
        self.callers.finished()
        self.world.marks.update(
            f"answered: {type(r.answer).__name__}" for r in self.world.requests if r.outcome in ("answered", "refused")
        )
        self.world.marks.update(f"request {r.outcome}" for r in self.world.requests)
        return Result(self.world.digest, self.world.marks, took_s)

    def _check(self) -> None:
        if self.world.violations:
            raise Violation(self.world.violations[0])

    async def _users(self) -> None:
        busy_ms = self.rng.pick((40, 120, 400))
        while trio.current_time() < FAULTY_S:
            await trio.sleep((1 + self.rng.below(2 * busy_ms)) / 1000)
            request = self.world.ask(self.rng.pick(self.names), self._verb())
            if self.rng.chance(60):
                self.nursery.start_soon(self._give_up, request, self.rng.below(400) / 1000)

    async def _give_up(self, request: Request, after_s: float) -> None:
        await trio.sleep(after_s)
        request.scope.cancel()

    def _verb(self) -> Verb:
        rng, drawn = self.rng, self.rng.below(1000)
        timeout_ms = rng.pick((500, 2_000, 5_000))
        self._ids += 1
        known = f"c{1 + rng.below(self._ids)}"
        if drawn < 450:
            return Allocate(f"c{self._ids}", self._subnet(), timeout_ms)
        if drawn < 550:
            return Allocate(known, None, timeout_ms)
        if drawn < 800:
            return Release(known)
        if drawn < 880:
            address_range = self.address_range
            address = address_range.start + rng.below(min(address_range.size, 64))
            return ClaimAddress(f"c{self._ids}", address, address_range.prefix_len, timeout_ms)
        if drawn < 960:
            return Leases(rng.pick((None, known)))
        views = (
            ShowStatus(),
            ShowRing(),
            ShowPeers(),
            ShowConflicts(),
            ShowPlan(),
            ShowUsage(),
            *(view() for view in VIEWS_OF_FEATURES),
        )
        return rng.pick((Leases(cluster=True), *views))

    def _subnet(self) -> Cidr | None:
        """In half of the cases a small subnet, which fills up so that hosts must ask others for space."""
        if self.rng.chance(500):
            return None
        length = self.address_range.bits - 3
        return parse_cidr(f"{address_text(self.address_range.start + 8 * self.rng.below(3))}/{length}")

    async def _accidents(self) -> None:
        """Cause faults, from the beginning or from the time when a ring can exist."""
        await trio.sleep(self.rng.pick((0, FOUNDING_S)))
        while self.faults and trio.current_time() < FAULTY_S:
            await trio.sleep((1 + self.rng.below(1_000)) / 1000)
            self.rng.pick(self.faults)()

    async def _heal(self) -> None:
        """End all faults, and wait until all hosts have the same ring and serve requests."""
        self._mend_all()
        with trio.move_on_after(HEAL_S_MAX):
            while not (await self._serve() and self.world.converged):
                await trio.sleep(0.2)
                self._start_all()
            return
        raise Violation(f"no single ring that serves, {HEAL_S_MAX} s after the last fault: {self._state()}")

    def _state(self) -> str:
        last = {request.host: repr(request.answer) for request in self.world.requests[-len(self.names) :]}
        rings = {name: str(peer.ring and peer.ring.tokens()) for name, peer in self.world.peers.items()}
        return f"last answers {last}, rings {rings}"

    async def _serve(self) -> bool:
        """Whether every host issues addresses, or says correctly that there are none."""
        requests = [self.world.ask(name, Allocate("healed", None, 4_000)) for name in self.names]
        while not all(request.outcome for request in requests):
            await trio.sleep(0.1)
        return all(isinstance(request.answer, Leased) or _is_full(request) for request in requests)

    async def _shut_down(self) -> None:
        waiting = [self.world.ask(name, Allocate("at the end", None, 5_000)) for name in self.names]
        await trio.lowlevel.checkpoint()
        for name in self.names:
            await self.world.end(name)
        await trio.sleep(REST_S)
        if not all(request.outcome for request in waiting):
            raise Violation("somebody was not told that the node shut down")
        if self.world.network.sockets or self.world.network.listeners:
            left = [f"{sock.host} to {sock.outbox and sock.outbox.target}" for sock in self.world.network.sockets]
            raise Violation(f"sockets were left open: {left}")

    # ── faults ───────────────────────────────────────────────────────────────────────────────────

    def _all_faults(self) -> list[Callable[[], object]]:
        return [
            self._cut,
            self._stall,
            self._reset,
            self._garbage,
            self._stranger,
            self._kill,
            self._kill_at_a_commit,
            partial(self._end, cancel=False),
            partial(self._end, cancel=True),
            self._break_disk,
            self._slow_disk,
        ]

    def _later(self, after_ms: tuple[int, int], what: Callable[[], object]) -> None:
        async def then() -> None:
            await trio.sleep(self.rng.between(*after_ms) / 1000)
            what()

        self.nursery.start_soon(then)

    def _path(self) -> tuple[str, str]:
        one, other = self.rng.shuffled(self.names)[:2]
        return self.world.hosts[one].address, self.world.hosts[other].address

    def _cut(self) -> None:
        one, other = self._path()
        paths = [(one, other), (other, one)][: self.rng.between(1, 2)]
        self.world.marks[f"{len(paths)} directions were cut"] += 1
        for path in paths:
            self.world.network.cut(*path, self.nursery)
            self._later((200, 5_000), partial(self.world.network.mend, *path))

    def _stall(self) -> None:
        path = self._path()
        self.world.marks["a reader stopped reading"] += 1
        self.world.network.stall(*path)
        self._later((500, 4_000), partial(self.world.network.resume, *path))

    def _reset(self) -> None:
        inside = self.world.network.reset(*self._path())
        self.world.marks[f"a connection was reset{' inside of a frame' if inside else ''}"] += 1

    def _garbage(self) -> None:
        if self.world.network.inject(*self._path(), self.rng.pick(GARBAGE)):
            self.world.marks["garbage came over a connection"] += 1

    def _stranger(self) -> None:
        host = self.world.hosts[self.rng.pick(self.names)]
        self.nursery.start_soon(self._visit, host.address, self._nonsense(), self.rng.below(4_000) / 1000)

    def _nonsense(self) -> bytes:
        foreign = Hello(
            PROTOCOL_MIN, PROTOCOL_MAX, "x.1", (parse_cidr("203.0.113.0/24"),), "another", ":6783", 1, False, 1
        )
        newcomer = structs.replace(foreign, ranges=(self.address_range,), cluster="", observer=True)
        whole, two_names = frame(foreign), frame(newcomer) + frame(structs.replace(newcomer, peer="y.2"))
        return self.rng.pick(
            (b"", b"GET / HTTP/1.1\r\n\r\n", b"\x16\x03\x01", whole, whole[:7], whole + b"\xff" * 9, two_names)
        )

    async def _visit(self, address: str, says: bytes, stays_s: float) -> None:
        self.world.network.set_address_of_task(STRANGER)
        try:
            with trio.move_on_after(5):
                stream = await trio.open_tcp_stream(address, PORT)
                async with stream:
                    self.world.marks["a stranger came"] += 1
                    await stream.send_all(says)
                    with trio.move_on_after(stays_s):
                        while await stream.receive_some():
                            pass
        except OSError, trio.BrokenResourceError:
            self.world.marks["a stranger was turned away"] += 1

    def _kill(self) -> None:
        name = self.rng.pick(self.names)
        self.world.kill(name)
        self._later((0, 3_000), partial(self.world.start, name))

    def _kill_at_a_commit(self) -> None:
        name = self.rng.pick(self.names)
        disk = self.world.hosts[name].disk
        disk.kill_in, disk.kill_when = self.rng.between(1, 6), self.rng.pick(("before", "after"))
        self._later((2_000, 4_000), partial(self.world.start, name))

    def _end(self, *, cancel: bool) -> None:
        name = self.rng.pick(self.names)
        self.world.marks[f"a node was {'cancelled' if cancel else 'shut down'}"] += 1
        self.nursery.start_soon(partial(self.world.end, name, cancel=cancel))
        self._later((0, 3_000), partial(self.world.start, name))

    def _break_disk(self) -> None:
        disk = self.world.hosts[self.rng.pick(self.names)].disk
        disk.fails = self.rng.pick(("before", "after"))
        self._later((50, 4_000), partial(setattr, disk, "fails", ""))

    def _slow_disk(self) -> None:
        disk = self.world.hosts[self.rng.pick(self.names)].disk
        disk.delay_ms = self.rng.pick(((0, 3), (5, 50), (100, 300)))
        self._later((500, 4_000), partial(setattr, disk, "delay_ms", (0, 0)))

    def _mend_all(self) -> None:
        network = self.world.network
        addresses = [host.address for host in self.world.hosts.values()]
        for one in addresses:
            for other in addresses:
                network.mend(one, other)
                network.resume(one, other)
        for host in self.world.hosts.values():
            host.disk.fails, host.disk.kill_in, host.disk.delay_ms = "", 0, (0, 0)
        self._start_all()

    def _start_all(self) -> None:
        for name in self.names:
            self.world.start(name)


def _is_full(request: Request) -> bool:
    return isinstance(request.answer, NoSpaceError)


if __name__ == "__main__":
    logging.getLogger("ringipam").addHandler(logging.NullHandler())
    print(run(int(sys.argv[1])).digest)
