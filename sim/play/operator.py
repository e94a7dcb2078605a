"""Carries out the events of a deployment as an operator would, and measures how long the hosts take to heal.

A host can be down for several reasons at once, and comes back when the last one ends. Commands are repeated until they
succeed. An event has healed when its command is done and the hosts agree.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Protocol

from ringipam.api.cluster import Leave, RemovePeers
from ringipam.core.settings import name_of
from ringipam.errors import RingIpamError
from sim.play.deployment import Event, Kind
from sim.play.outcome import Healing
from sim.play.site import LOOK_MS, TIMEOUT_MS, Site, sides_of
from sim.world.network import CALM_DELAY_MS
from sim.world.requests import Request

RETRY_MS = 2_000


class Workload(Protocol):
    """The containers on the machines."""

    def start(self, host: str) -> None: ...
    def switch_on(self, host: str) -> None: ...
    def switch_off(self, host: str) -> None: ...


class Operator:
    """Carries out `events` at their times, and others at `begin`. An event that lasts beyond `duration_ms` stays."""

    def __init__(self, site: Site, containers: Workload, events: Sequence[Event], duration_ms: float) -> None:
        self._site = site
        self._world = site.world
        self._containers = containers
        self._after = site.world.loop.after
        self._duration_ms = duration_ms
        self.healings: list[Healing] = []
        self.unhealed: list[tuple[Healing, Callable[[], bool]]] = []
        """Each with the test of whether its command is done."""
        self._daemon_down: Counter[str] = Counter()
        self._machine_off: Counter[str] = Counter()
        self._weather: list[Event] = []
        self._dead: list[str] = []
        """Peers to be removed."""
        self._leaving: dict[str, Request | None] = {}
        self._removal: Request | None = None
        self._last_error = ""
        for event in events:
            for turn, hosts in enumerate([(host,) for host in event.hosts] if event.every_ms else [event.hosts]):
                self._after(event.at_ms + turn * event.every_ms, self.begin, event, hosts)
        self._after(RETRY_MS, self._repeat_commands)

    @property
    def is_done(self) -> bool:
        """Whether all events that have ended have healed, and the machines that have left are off."""
        return not self.unhealed and not self._leaving

    # ── events ───────────────────────────────────────────────────────────────────────────────────

    def begin(self, event: Event, named: Sequence[str]) -> None:
        """Let an event strike these hosts now. If it has a length, it ends by itself."""
        hosts = list(named) if event.kind is Kind.JOIN else self._present(named)
        if named and not hosts:
            return
        match event.kind:
            case Kind.SPLIT:
                self._site.split(event.sides)
            case Kind.LOSS | Kind.DELAY:
                self._set_weather([*self._weather, event])
            case Kind.BURST:
                for host in hosts * event.amount:
                    self._containers.start(host)
            case Kind.JOIN:
                self._join(event, hosts)
            case Kind.LEAVE | Kind.REMOVE:
                self._retire(event, hosts)
            case Kind.CRASH | Kind.REBOOT | Kind.LOSE_DISK:
                for host in hosts:
                    self._stop(host, event.kind)
            case Kind.LOAD:
                return  # the containers follow it by themselves
        if event.for_ms and self._site.now_ms + event.for_ms <= self._duration_ms:
            self._after(event.for_ms, self.end, event, hosts)

    def end(self, event: Event, hosts: Sequence[str]) -> None:
        if event.kind is Kind.SPLIT:
            names = list(self._site.roster.group_of)
            before = sides_of(names, self._site.splits)
            self._site.mend(event.sides)
            if sides_of(names, self._site.splits) == before:
                return  # another split still parts the same hosts
        elif event.kind in (Kind.LOSS, Kind.DELAY):
            self._set_weather([other for other in self._weather if other is not event])
        for host in self._present(hosts):
            self._start(host, event.kind)
        lost = []
        if event.kind is Kind.LOSE_DISK:
            lost = [peer for peer in self._dead if name_of(peer) in hosts]
        self._watch(event, hosts, lost)
        self._command()

    def _present(self, hosts: Sequence[str]) -> list[str]:
        return [name for name in hosts if name in self._world.hosts and self._world.hosts[name].wanted]

    def _set_weather(self, events: list[Event]) -> None:
        self._weather, weather = events, self._world.network.weather
        weather.loss = max((event.amount for event in events if event.kind is Kind.LOSS), default=0)
        delay_ms = max((event.amount for event in events if event.kind is Kind.DELAY), default=0)
        weather.delay_ms = (CALM_DELAY_MS[0] + delay_ms, CALM_DELAY_MS[1] + delay_ms)

    def _join(self, event: Event, hosts: Sequence[str]) -> None:
        for host in hosts:
            self._site.join(host)
            self._containers.switch_on(host)
        self._watch(event, hosts, [])

    def _retire(self, event: Event, hosts: Sequence[str]) -> None:
        peers = [self._world.hosts[name].settings.peer for name in hosts]
        for name in hosts:
            self._containers.switch_off(name)
            if event.kind is Kind.LEAVE:
                self._leaving[name] = None
            else:
                self._site.scrap(name)
        if event.kind is Kind.REMOVE:
            self._dead += peers
        self._watch(event, hosts, peers)
        self._command()

    def _stop(self, name: str, kind: Kind) -> None:
        host = self._world.hosts[name]
        self._daemon_down[name] += 1
        if kind is not Kind.CRASH:
            self._machine_off[name] += 1
            self._containers.switch_off(name)
            host.settings = replace(host.settings, boot_id=f"{name}-{self._site.now_ms}")
        self._world.crash(name)
        if kind is Kind.LOSE_DISK:
            self._dead.append(host.settings.peer)
            self._site.lose_disk(name)

    def _start(self, name: str, kind: Kind) -> None:
        self._daemon_down[name] -= 1
        self._machine_off[name] -= kind is not Kind.CRASH
        if not self._daemon_down[name]:
            self._world.restart(name)
        if not self._machine_off[name] and name not in self._leaving:
            self._containers.switch_on(name)

    # ── commands ─────────────────────────────────────────────────────────────────────────────────

    def _repeat_commands(self) -> None:
        self._command()
        self._after(RETRY_MS, self._repeat_commands)

    def _command(self) -> None:
        for name, request in list(self._leaving.items()):
            if not self._is_over(request):
                continue
            if self._world.hosts[name].standing.gone and request is not None and not self._has_failed(request):
                del self._leaving[name]
                self._site.scrap(name)
            else:
                self._leaving[name] = self._world.ask(name, Leave(TIMEOUT_MS, drop_leases=True))
        if self._is_over(self._removal):
            self._remove()

    def _remove(self) -> None:
        """Remove all dead peers in one command. After a lost disk, the manual says to run it on that host."""
        members = self._world.members()
        waiting = {host.name for host in members if not host.up}
        peers = [peer for peer in self._dead if self._is_member(peer) and name_of(peer) not in waiting]
        able = [host for host in members if host.up and host.has_ring and host.name not in self._leaving]
        if peers and able:
            host = next((host for host in able if host.name in map(name_of, peers)), able[0])
            self._removal = self._world.ask(host.name, RemovePeers(tuple(peers), TIMEOUT_MS, off=True))

    def _is_over(self, request: Request | None) -> bool:
        if request is not None and isinstance(request.answer, RingIpamError):
            self._last_error = f"{request.host}: {request.answer.message}"
        return request is None or not request.open

    @staticmethod
    def _has_failed(request: Request) -> bool:
        return request.lost or isinstance(request.answer, RingIpamError)

    def _is_member(self, peer: str) -> bool:
        """Whether a running host still counts this peer as a member."""
        known = (host.disk.durable.members.get(peer) for host in self._world.members() if host.up)
        return any(member is not None and not member.standing.gone for member in known)

    # ── healing ──────────────────────────────────────────────────────────────────────────────────

    def _watch(self, event: Event, hosts: Sequence[str], departing: Sequence[str]) -> None:
        healing = Healing(event.title(self._site.roster.describe(hosts)), self._site.now_ms)
        self.healings.append(healing)
        if not self.unhealed:
            self._after(LOOK_MS, self._look)
        self.unhealed.append((healing, lambda: not any(map(self._is_member, departing))))

    def _look(self) -> None:
        agrees = self._site.agrees
        for healing, is_done in self.unhealed:
            done = is_done()
            healing.waits_for = "" if done else self._last_error
            if done and agrees:
                healing.took_ms = self._site.now_ms - healing.at_ms
        self.unhealed = [(healing, is_done) for healing, is_done in self.unhealed if healing.took_ms is None]
        if self.unhealed:
            self._after(LOOK_MS, self._look)
