"""Records a run for its page: steps, messages, processes, requests, and what each host believed at what time.

Memory is bounded: only the latest records of each kind are kept.
"""

from collections import defaultdict, deque
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal, override

from ringipam.core.durable import Change, DropLease, PutConflict, PutLease, PutMeta, PutTokens
from ringipam.core.events import Effect, Event, LinkUp, Received
from ringipam.core.ring.intervals import Intervals
from ringipam.core.ring.ring import Ring
from ringipam.core.wire.claims import Claim
from ringipam.core.wire.links import Message
from ringipam.model.address import ALL_ADDRESSES
from ringipam.model.lease import Lease
from sim.assembly import World
from sim.checkers.base import Checker
from sim.checkers.ownership.possession import NOTHING, Possession, durable_possession
from sim.world.host import Host, persisted
from sim.world.requests import Request

KEPT_MAX = 50_000
"""The number of records of each kind that are kept."""


@dataclass(slots=True)
class Step:
    """A host processed an event, or started if `event` is None."""

    at: int
    host: str
    event: Event | None
    effects: tuple[Effect, ...]


@dataclass(slots=True)
class Sent:
    at: int
    source: str
    target: str
    message: Message
    arrives: int | None
    """When the network delivers it; None if it is lost."""
    received: int | None = None
    """When the target processed it; None if it never did."""


@dataclass(slots=True)
class Span:
    """A period. `until` is None while it lasts."""

    since: int
    until: int | None = None


@dataclass(slots=True)
class Life:
    """One process of a host."""

    span: Span
    pauses: list[Span] = field(default_factory=list)


@dataclass(slots=True)
class View:
    """A host believed that `owner` owned `[start, end)`; "" is nobody."""

    span: Span
    host: str
    start: int
    end: int
    owner: str
    down: bool
    """The host was down, and this is from its disk."""


@dataclass(slots=True)
class Held:
    span: Span
    host: str
    lease: Lease


Doubled = Literal["possess", "possess on disk", "lease"]


@dataclass(slots=True)
class Double:
    """Two hosts had the same range or lease at the same time, which must never happen."""

    span: Span
    start: int
    end: int
    hosts: tuple[str, str]
    how: Doubled
    """With `possess on disk`, at least one of them would possess the range only after a restart."""


class Recorder(Checker):
    """Times are in milliseconds since the run began.

    It must be watched `first`, as a checker that raises ends the step for those after it.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.steps: deque[Step] = deque(maxlen=KEPT_MAX)
        self.messages: deque[Sent] = deque(maxlen=KEPT_MAX)
        self.requests: deque[Request] = deque(maxlen=KEPT_MAX)
        self._past_views: deque[View] = deque(maxlen=KEPT_MAX)
        self._past_held: deque[Held] = deque(maxlen=KEPT_MAX)
        self.doubles: list[Double] = []
        self.lives: defaultdict[str, list[Life]] = defaultdict(list)
        self.links: dict[int, str] = {}
        """The host at the other end of a link."""
        self._zero = world.loop.now - world.elapsed_ms
        self._flying: defaultdict[str, list[Sent]] = defaultdict(list)
        self._columns: dict[str, tuple[list[int], list[Claim]]] = {}
        self._open_views: defaultdict[str, dict[tuple[int, int, str], View]] = defaultdict(dict)
        self._open_held: defaultdict[str, dict[str, Held]] = defaultdict(dict)
        self._open_doubles: defaultdict[tuple[str, str], dict[tuple[int, int, Doubled], Double]] = defaultdict(dict)
        self._memory: dict[str, Possession] = {}
        self._disk: dict[str, Possession] = {}
        world.network.on_send = self._sent
        for host in world.hosts.values():
            if host.up:
                self.restarted(host)

    # ── events ───────────────────────────────────────────────────────────────────────────────────

    @override
    def stepped(self, host: Host, event: Event | None, effects: list[Effect]) -> None:
        now = self.world.elapsed_ms
        self.steps.append(Step(now, host.name, event, tuple(effects)))
        if isinstance(event, LinkUp):
            self.links[event.link] = event.host
        elif isinstance(event, Received):
            self._receive(host.name, event.message, now)
        self._look_for_pauses()
        changes = persisted(effects)
        for change in changes:
            if isinstance(change, PutLease):
                self._hold(host.name, change.lease)
            elif isinstance(change, DropLease):
                self._let_go(host.name, change.lease)
        self._look(host, anew=any(isinstance(change, PutConflict | PutMeta) for change in changes))

    @override
    def committed(self, host: Host, changes: tuple[Change, ...]) -> None:
        if any(isinstance(change, PutTokens | PutConflict | PutMeta) for change in changes):
            self._look_at_disk(host)

    @override
    def restarted(self, host: Host) -> None:
        self.lives[host.name].append(Life(Span(self.world.elapsed_ms)))
        self._disk[host.name] = durable_possession(host)
        self._look(host, anew=True)
        assert host.peer is not None
        self._hold_just(host.name, host.peer.leases)

    @override
    def crashed(self, host: Host) -> None:
        now = self.world.elapsed_ms
        life = self.lives[host.name][-1]
        life.span.until = now
        for pause in life.pauses:
            pause.until = min(pause.until or now, now)
        self._flying[host.name].clear()
        self._columns.pop(host.name, None)
        self._memory.pop(host.name, None)
        stored = host.disk.durable
        tokens = sorted(stored.tokens.items())
        ring = Ring.from_tokens(ALL_ADDRESSES, tokens) if tokens else None
        self._view(host.name, ring, down=True)
        self._hold_just(host.name, stored.leases)
        self._look_at_disk(host)

    @override
    def asked(self, request: Request) -> None:
        self.requests.append(request)

    @property
    def views(self) -> list[View]:
        """All past and present views that lasted, in the order of their beginning."""
        now = [view for views in self._open_views.values() for view in views.values()]
        return sorted([*self._past_views, *now], key=lambda view: view.span.since)

    @property
    def held(self) -> list[Held]:
        """All past and present leases, the oldest first."""
        now = [held for leases in self._open_held.values() for held in leases.values()]
        return sorted([*self._past_held, *now], key=lambda held: held.span.since)

    def since_begin(self, time: int) -> int:
        """Convert the loop's time to time since the run began."""
        return time - self._zero

    # ── messages and pauses ──────────────────────────────────────────────────────────────────────

    def _sent(self, source: str, target: str, message: Message, at: int, arrives: int | None) -> None:
        due = None if arrives is None else self.since_begin(arrives)
        sent = Sent(self.since_begin(at), source, target, message, due)
        self.messages.append(sent)
        if due is not None:
            self._flying[target].append(sent)

    def _receive(self, host: str, message: Message, now: int) -> None:
        flying = self._flying[host]
        for place, sent in enumerate(flying):
            if sent.message is message:
                sent.received = now
                del flying[place]
                return

    def _look_for_pauses(self) -> None:
        """Pauses cause no event, so they are looked for whenever another host takes a step."""
        now = self.world.elapsed_ms
        for name, host in self.world.hosts.items():
            if host.up and host.paused_until > self.world.loop.now:
                until = self.since_begin(host.paused_until)
                pauses = self.lives[name][-1].pauses
                if pauses and (pauses[-1].until or 0) >= now:
                    pauses[-1].until = until
                else:
                    pauses.append(Span(now, until))

    # ── views ────────────────────────────────────────────────────────────────────────────────────

    def _look(self, host: Host, *, anew: bool) -> None:
        """Update a host's view if its ring has changed, or in any case if `anew`: its cluster or conflicts may have."""
        assert host.peer is not None
        ring = host.peer.ring
        columns = ring.columns() if ring is not None else ([], [])
        if not anew and self._columns.get(host.name) == columns:
            return
        self._columns[host.name] = columns
        self._view(host.name, ring, down=False)
        self._memory[host.name] = (host.peer.cluster, host.peer.possessed())
        self._compare(host.name)

    def _look_at_disk(self, host: Host) -> None:
        self._disk[host.name] = durable_possession(host)
        self._compare(host.name)

    def _view(self, host: str, ring: Ring | None, *, down: bool) -> None:
        now = self.world.elapsed_ms
        before = self._open_views[host]
        runs = _runs(ring) if ring is not None else []
        after = {}
        for start, end, owner in runs:
            view = before.pop((start, end, owner), None)
            if view is None or view.down != down:
                if view is not None:
                    before[start, end, owner] = view
                view = View(Span(now), host, start, end, owner, down)
            after[start, end, owner] = view
        for view in before.values():
            view.span.until = now
            if view.span.since < now:
                self._past_views.append(view)
        self._open_views[host] = after

    def _compare(self, name: str) -> None:
        """Find the ranges that this host shares with any other, in memory or on disk."""
        for other in self.world.hosts:
            if other == name:
                continue
            first, second = (name, other) if name < other else (other, name)
            both = _shared(self._memory.get(first, NOTHING), self._memory.get(second, NOTHING))
            found: list[tuple[int, int, Doubled]] = [(start, end, "possess") for start, end in both]
            either = _shared(self._believed(first), self._believed(second))
            for start, end in both:
                either.discard(start, end)
            found += [(start, end, "possess on disk") for start, end in either]
            self._doubled((first, second), found, ("possess", "possess on disk"))

    def _believed(self, name: str) -> Possession:
        """The ranges that a host possesses in memory or on disk. If the clusters differ, memory counts."""
        cluster, ranges = self._memory.get(name, NOTHING)
        durable_cluster, durable = self._disk.get(name, NOTHING)
        if cluster and durable_cluster and cluster != durable_cluster:
            return cluster, ranges
        if ranges == durable:
            return cluster or durable_cluster, ranges
        union = Intervals()
        for start, end in [*ranges, *durable]:
            union.add(start, end)
        return cluster or durable_cluster, list(union)

    def _doubled(
        self, hosts: tuple[str, str], found: list[tuple[int, int, Doubled]], hows: tuple[Doubled, ...]
    ) -> None:
        """Replace the current entries of the kinds `hows` for these two hosts by those found."""
        now = self.world.elapsed_ms
        known = self._open_doubles[hosts]
        for key in [key for key in known if key[2] in hows and key not in found]:
            known.pop(key).span.until = now
        for start, end, how in found:
            if (start, end, how) not in known:
                known[start, end, how] = Double(Span(now), start, end, hosts, how)
                self.doubles.append(known[start, end, how])

    # ── leases ───────────────────────────────────────────────────────────────────────────────────

    def _hold(self, host: str, lease: Lease) -> None:
        if lease.lease not in self._open_held[host]:
            self._open_held[host][lease.lease] = Held(Span(self.world.elapsed_ms), host, lease)
            self._compare_leases(host)

    def _let_go(self, host: str, lease: str) -> None:
        held = self._open_held[host].pop(lease, None)
        if held is not None:
            held.span.until = self.world.elapsed_ms
            self._past_held.append(held)
            self._compare_leases(host)

    def _hold_just(self, host: str, leases: Mapping[str, Lease]) -> None:
        """Replace a host's leases after a crash or a start."""
        for lease_id in [lease_id for lease_id in self._open_held[host] if lease_id not in leases]:
            self._let_go(host, lease_id)
        for lease in leases.values():
            self._hold(host, lease)

    def _compare_leases(self, name: str) -> None:
        mine = {held.lease.at for held in self._open_held[name].values()}
        for other in self.world.hosts:
            if other != name:
                theirs = [held.lease.at for held in self._open_held[other].values()]
                found: list[tuple[int, int, Doubled]] = [(a, a + 1, "lease") for a in theirs if a in mine]
                self._doubled((name, other) if name < other else (other, name), found, ("lease",))


def _runs(ring: Ring) -> list[tuple[int, int, str]]:
    """The ring as ranges and owners. Neighbours with one owner are merged."""
    runs: list[tuple[int, int, str]] = []
    for start, end, claim in ring.segments():
        if runs and runs[-1][2] == claim.owner:
            start = runs.pop()[0]
        runs.append((start, end, claim.owner))
    return runs


def _shared(first: Possession, second: Possession) -> Intervals:
    """The ranges that two hosts of one cluster both possess."""
    shared = Intervals()
    if not first[0] or first[0] != second[0]:
        return shared
    i = j = 0
    while i < len(first[1]) and j < len(second[1]):
        mine, theirs = first[1][i], second[1][j]
        shared.add(max(mine.start, theirs.start), min(mine.end, theirs.end))
        if mine.end < theirs.end:
            i += 1
        else:
            j += 1
    return shared
