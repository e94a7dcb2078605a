"""The load of an orchestrator that starts and stops containers at a steady rate."""

from dataclasses import dataclass, field
from typing import override

from ringipam.api.leases import Allocate, Leased, Release
from ringipam.core.rng import Rng
from sim.assembly import World
from sim.checkers import Checker
from sim.world.host import Host
from sim.world.requests import Request

BUSY_SHARE = 20
"""Under uneven load, one host in 20 is busy."""
BUSY_STARTS = 800
"""The busy hosts' share of the starts, in per mille."""


@dataclass(frozen=True, slots=True)
class Pace:
    """`per_s` starts a second, and as many stops once `containers` run."""

    per_s: int
    containers: int
    uneven: bool = True
    """A twentieth of the hosts, but at least one, gets four fifths of the starts."""
    shift_ms: int = 0
    """How often the busy hosts change; 0 is never."""
    timeout_ms: int = 10_000


@dataclass(slots=True)
class Tally:
    """The outcomes of the starts in one period."""

    starts: int = 0
    answers_ms: list[int] = field(default_factory=list)
    waited_ms: list[int] = field(default_factory=list)
    """Latencies of the answers that needed another host."""
    refused: int = 0
    lost: int = 0


class Load(Checker):
    """Checks nothing. It sends the requests, and stops containers whose start a crash left unclear."""

    def __init__(self, world: World, pace: Pace) -> None:
        super().__init__(world)
        self.pace = pace
        self.tally = Tally()
        self.hosts = list(world.hosts)
        self.running: list[tuple[str, str]] = []
        self._rng: Rng = world.stream("load")
        self._order = self._rng.shuffled(self.hosts)
        self._starting: dict[str, dict[str, None]] = {}  # host → ids
        self._unclear: dict[str, list[str]] = {}
        self._count = 0
        self._on = False
        self._filling = False
        self._next_us = 0
        world.watch(self)
        if pace.shift_ms:
            world.loop.after(pace.shift_ms, self._shift)

    # ── on and off ───────────────────────────────────────────────────────────────────────────────

    def fill(self, per_s: int) -> None:
        """Start containers evenly on all hosts until there are enough, then continue with the normal load."""
        self._on = True
        self._filling = True
        self._next_us = self.world.loop.now * 1_000
        self._tick(per_s)

    def stop(self) -> None:
        self._on = False

    def add(self, host: str) -> None:
        """Include a host in the load."""
        self.hosts.append(host)
        self._order.append(host)

    def remove(self, host: str) -> None:
        """Exclude a host from the load."""
        self.hosts.remove(host)
        self._order.remove(host)
        self.running = [(name, holder) for name, holder in self.running if name != host]

    def count_anew(self) -> Tally:
        """Return the tally so far and begin a new one."""
        before, self.tally = self.tally, Tally()
        return before

    def _shift(self) -> None:
        self._order = self._rng.shuffled(self.hosts)
        self.world.loop.after(self.pace.shift_ms, self._shift)

    def _tick(self, per_s: int) -> None:
        if not self._on:
            return
        full = len(self.running) >= self.pace.containers
        self._filling = self._filling and not full
        rate = self.pace.per_s if full else per_s
        self._next_us += self._rng.between(0, 2_000_000 // rate)
        self.world.loop.at(self._next_us // 1_000, self._tick, rate)
        self._start_one()
        if full:
            self._stop_one()

    # ── starts and stops ─────────────────────────────────────────────────────────────────────────

    def _start_one(self) -> None:
        host = self._pick()
        if not self.world.hosts[host].up:
            return
        self._count += 1
        holder = f"c{self._count}"
        self._starting.setdefault(host, {})[holder] = None
        self.tally.starts += 1
        self.world.ask(host, Allocate(holder, None, self.pace.timeout_ms))

    def _pick(self) -> str:
        if self._filling or not self.pace.uneven:
            return self._rng.pick(self.hosts)
        busy = max(1, len(self._order) // BUSY_SHARE)
        first, last = (0, busy) if self._rng.chance(BUSY_STARTS) else (busy, len(self._order))
        return self._order[first + self._rng.below(last - first)] if last > first else self._order[0]

    def _stop_one(self) -> None:
        running = self.running
        chosen = self._rng.below(len(running))
        host, holder = running[chosen]
        if self.world.hosts[host].up:
            running[chosen] = running[-1]
            running.pop()
            self.world.ask(host, Release(holder))

    # ── outcomes ─────────────────────────────────────────────────────────────────────────────────

    @override
    def answered(self, request: Request) -> None:
        if not isinstance(request.verb, Allocate):
            return
        mine = self._starting.get(request.host, {})
        if request.verb.id not in mine:
            return
        del mine[request.verb.id]
        assert request.answered_ms is not None
        took = request.answered_ms - request.asked_ms
        self.tally.answers_ms.append(took)
        if request.waited:
            self.tally.waited_ms.append(took)
        if isinstance(request.answer, Leased):
            self.running.append((request.host, request.verb.id))
        else:
            self.tally.refused += 1

    @override
    def crashed(self, host: Host) -> None:
        lost = self._starting.pop(host.name, {})
        self.tally.lost += len(lost)
        self._unclear.setdefault(host.name, []).extend(lost)

    @override
    def restarted(self, host: Host) -> None:
        self.world.loop.after(1, self._clear, host)

    def _clear(self, host: Host) -> None:
        """Release leases of starts that the crash interrupted, in case they were made."""
        if host.up:
            for holder in self._unclear.pop(host.name, []):
                self.world.ask(host.name, Release(holder))
