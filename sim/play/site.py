"""The hosts of a user's deployment: a world in which they have the settings of real daemons."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from itertools import permutations, product
from typing import Any, override

from ringipam.api.cluster import Apply, Prime
from ringipam.api.request import Verb
from ringipam.core.events import Effect, Event
from ringipam.core.peer import Peer
from ringipam.errors import DaemonUnreachableError, NotReadyError, RequestError, RingIpamError
from ringipam.features.networks.requests import CreateNetwork
from ringipam.model.address import Cidr, Range
from ringipam.model.forming import Init, Mode
from ringipam.model.networks import TAG
from ringipam.model.plan import Plan
from ringipam.model.times import TIMEOUT_S, TIMEOUT_S_MAX
from sim.checkers import Violation
from sim.checkers.leases.twice import NoAddressLeasedTwice
from sim.checkers.ownership.possession import NoAddressPossessedTwice
from sim.play.logs import Logs
from sim.play.roster import Roster
from sim.world.cluster import BareWorld
from sim.world.requests import Request
from sim.world.trace import Trace

TIMEOUT_MS = round(TIMEOUT_S * 1_000)
ANSWER_MS_MAX = round(TIMEOUT_S_MAX * 1_000) + TIMEOUT_MS
COPIES, OLDER_RING_MS = 2, 5_000
"""The defaults of a daemon."""
AGREE_MS_MAX = 120_000
SHARE_MS_MAX = 5_000
"""How long the next host waits until a new host has its first addresses. A full range has none to give."""
LOOK_MS = 100

Sides = Sequence[Sequence[str]]


class _NoTrace(Trace):
    """Saves the time for a digest, which only campaigns compare."""

    @override
    def step(self, time: int, host: str, event: Event | None, effects: list[Effect]) -> None:
        pass


class Site:
    """Its hosts are in their ring and know the plan and the networks. Whatever lets time pass can raise Violation.

    The first `founding` hosts form the ring together. The other hosts join it one after another, and `joined`
    gets how many have done so, and how many will.
    """

    def __init__(
        self,
        roster: Roster,
        hosts: Sequence[str],
        founding: int,
        ranges: Sequence[Cidr],
        plan: Plan | None,
        seed: int,
        *,
        networks: Sequence[CreateNetwork] = (),
        joined: Callable[[int, int], object] | None = None,
        keeps_logs: bool = False,
    ) -> None:
        self.roster = roster
        founders, self._joiners = hosts[:founding], hosts[founding:]
        self.world = world = BareWorld(
            seed,
            founders,
            list(map(str, ranges)),
            None,
            copies=COPIES,
            older_ring_ms=OLDER_RING_MS,
            trace=_NoTrace(),
        )
        world.strict = True  # no duplicate is excused
        world.watch(NoAddressLeasedTwice(world))
        world.watch(NoAddressPossessedTwice(world))
        self.logs = Logs(world)
        if keeps_logs:
            world.watch(self.logs)
        self.splits: list[Sides] = []
        self.retired: set[str] = set()
        """The hosts that a test has told to leave, or has removed."""
        self._is_founded = False
        if joined is not None:
            self._report_founding(joined)
        for name in founders:
            self._launch(name)
        self.perform(founders[0], Prime(TIMEOUT_MS))
        self.settle()
        self._is_founded = True
        for number, name in enumerate(self._joiners, 1):
            self.join(name)
            self.await_share(name)
            self.settle()
            world.forget_past()
            if joined is not None:
                joined(number, len(self._joiners))
        if plan is not None:
            try:
                self.perform(founders[0], Apply(plan))
            except RequestError as error:
                raise RequestError(f"the hosts refuse the plan: {error.message}") from None
            self.settle()
        if networks:
            self._create(founders[0], networks)
        self._zero = world.loop.now

    def _report_founding(self, joined: Callable[[int, int], object]) -> None:
        """Many founders need a minute of CPU time for a few simulated milliseconds, and Ctrl-C waits for `joined`."""
        if not self._is_founded:
            joined(0, len(self._joiners))
            self.world.loop.after(1, self._report_founding, joined)

    def _create(self, host: str, networks: Sequence[CreateNetwork]) -> None:
        for network in networks:
            try:
                self.perform(host, network)
            except RingIpamError as error:
                raise RequestError(f"the hosts refuse the network {network.name}: {error.message}") from None
        self.world.run_for(SHARE_MS_MAX)  # some hosts ask for parts of a new network
        self.settle()

    @property
    def now_ms(self) -> int:
        """The time since the hosts were ready."""
        return self.world.loop.now - self._zero

    def join(self, name: str) -> None:
        """Launch a new host, which never forms a ring of its own."""
        self.world.add_host(name, "observer", [host.name for host in self.world.members()])
        self._launch(name)

    def await_share(self, name: str) -> None:
        """Let time pass until a new host has its first addresses."""
        self.world.run_until(lambda: self.free(name, "") > 0, SHARE_MS_MAX, LOOK_MS)

    def lose_disk(self, name: str) -> None:
        """Empty the disk of a host that is down. Where hosts have joined, a founder comes back as they did."""
        host = self.world.hosts[name]
        if self._joiners:  # or else the only founder would form a second ring
            dial = tuple(other.settings.address for other in self.world.members() if other is not host)
            host.settings = replace(host.settings, init=Init(Mode.OBSERVER), dial=dial)
        self.world.lose_disk(host, host.settings.init)
        self.world.crashed(host)  # checkers read the disk of a host that is down

    def _launch(self, name: str) -> None:
        host = self.world.hosts[name]
        tags = tuple(filter(None, (self.roster.group_of[name], name, TAG)))  # every host can keep networks apart
        host.settings = replace(host.settings, tags=tags, always_waits=True)
        host.start()

    def perform(self, host: str, verb: Verb) -> Any:
        """Send a request, let time pass until it is answered, and return the answer or raise it."""
        request = self.world.ask(host, verb)
        self.world.run_until(lambda: not request.open, ANSWER_MS_MAX)
        return answer_of(request)

    def scrap(self, name: str) -> None:
        """Switch a machine off for good, so that its peer may be removed."""
        self.world.hosts[name].wanted = False
        self.world.crash(name)
        self.world.crashed(self.world.hosts[name])  # even if it was down, checkers must learn that it stays off

    # ── the network ──────────────────────────────────────────────────────────────────────────────

    def split(self, sides: Sides) -> None:
        self.splits.append(sides)
        self.world.network.cut_each(_across(sides))

    def mend(self, sides: Sides) -> None:
        self.splits.remove(sides)
        for source, target in _across(sides):
            self.world.network.mend(source, target)

    # ── what hosts know ──────────────────────────────────────────────────────────────────────────

    def settle(self) -> None:
        """Let time pass until the hosts agree, or raise NotReadyError."""
        if not self.world.run_until(lambda: self.agrees, AGREE_MS_MAX, LOOK_MS):
            raise NotReadyError(f"the hosts do not agree after {AGREE_MS_MAX // 1_000} simulated seconds")

    @property
    def agrees(self) -> bool:
        """Whether the running hosts of each side see each other, share one ring and plan, and may issue addresses."""
        running = {host.name: host.peer for host in self.world.members() if isinstance(host.peer, Peer)}
        return all(_agree([running[name] for name in side]) for side in sides_of(list(running), self.splits))

    def is_dry(self, name: str, pool: str) -> bool:
        """Whether a host has no free address, and nothing else keeps it from issuing one."""
        peer = self.world.hosts[name].peer
        may_issue = isinstance(peer, Peer) and bool(peer.cluster) and not peer.state.history.on_hold
        return may_issue and not self.free(name, pool)

    def lack_ring(self, names: Sequence[str]) -> bool:
        """Whether some of these hosts run, and none of them has reached the ring."""
        peers = list(self._running(names))
        return bool(peers) and not any(peer.cluster for peer in peers)

    def free(self, name: str, pool: str) -> int:
        """How many addresses a host can issue without asking another host. Resting addresses count."""
        return self.free_among([name], pool, [name])

    def free_among(self, hosts: Sequence[str], pool: str, users: Sequence[str]) -> int:
        """How many free addresses of a pool the running hosts have for `users`. They need not be users themselves."""
        spans = next(filter(None, (self._issuable(user, pool) for user in self._running(users))), [])
        return sum(peer.space.count(*span) for peer in self._running(hosts) for span in spans)

    def subnets(self) -> dict[str, Cidr]:
        """The subnet of each pool, as a running host knows it."""
        peer = next(self._running(list(self.world.hosts)))
        return {name: pool.subnet for name, pool in peer.planned.pools.all.items()}

    def running_among(self, names: Sequence[str]) -> set[str]:
        """The peers of these hosts that run now."""
        return {peer.state.me for peer in self._running(names)}

    def _issuable(self, peer: Peer, pool: str) -> list[Range]:
        pools = peer.planned.pools
        if pool and pool not in pools.all:
            return []
        subnets = [pools.all[pool].subnet] if pool else [source.subnet for source in peer.state.ranges.default]
        return [span for subnet in subnets for span in pools.available(subnet.range, subnet.issuable)]

    def _running(self, names: Sequence[str]) -> Iterator[Peer]:
        for name in names:
            host = self.world.hosts.get(name)
            if host is not None and isinstance(host.peer, Peer):
                yield host.peer


def answer_of(request: Request) -> Any:
    """Return the answer to a request that is over, or raise it."""
    if request.answered_ms is None:
        raise DaemonUnreachableError(f"the daemon of {request.host} does not answer")
    if isinstance(request.answer, RingIpamError):
        raise request.answer
    return request.typed_answer


def violation_text(violation: Violation) -> str:
    """What has happened, without the checker and the time of the world."""
    return violation.text.partition(" ms: ")[2]


def sides_of(hosts: Sequence[str], splits: Sequence[Sides]) -> list[list[str]]:
    """Group the hosts that none of the splits separates."""
    found: dict[tuple[bool, ...], list[str]] = {}
    for host in hosts:
        found.setdefault(tuple(host in side for sides in splits for side in sides), []).append(host)
    return list(found.values())


def _across(sides: Sides) -> Iterator[tuple[str, str]]:
    return (pair for side, other_side in permutations(sides, 2) for pair in product(side, other_side))


def _agree(peers: Sequence[Peer]) -> bool:
    first = peers[0]
    ids = {peer.state.me for peer in peers}
    return all(
        peer.cluster
        and not peer.state.history.on_hold
        and (peer.cluster, peer.ring, peer.shared.documents) == (first.cluster, first.ring, first.shared.documents)
        and ids <= {peer.state.me, *peer.state.members.in_reach()}
        for peer in peers
    )
