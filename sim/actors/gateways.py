"""Hosts that take gateways which CNI names, without a lease (safety.md S37).

An ADD goes as in release 0.3, which does not lease the gateway: it checks the gateway, leases an address for its
container, and checks again unless the first answer was certain and is recent. So these runs test the rules that remain
when a gateway's lease is gone. Operators often name an address that somebody uses, and users ask for that of a gateway.
As with `ptp`, the gateway goes again after a while. It answers no search.

`EachAddressHasOneUser` judges the gateways. What docs/safety.md says of them alone is excused here.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import override

from ringipam.api.cluster import Leave
from ringipam.api.host import CHECKED_MS, CheckGateway, GatewayAllowed
from ringipam.api.leases import Allocate, ClaimAddress, Leased
from ringipam.api.request import Verb
from ringipam.core.durable import Change, PutLease, PutRegistration
from ringipam.core.events import Effect, Event, Received
from ringipam.core.peer import Peer
from ringipam.core.unleased.address_reports import LENT, OWN
from ringipam.core.wire.leases import AddressQuery
from ringipam.core.wire.links import Envelope
from ringipam.model.address import Range
from ringipam.model.lease import STATIC, VIA, Lease, as_claimed, spare_pool
from sim.assembly import World
from sim.checkers.base import Checker
from sim.checkers.holders.use import WRONG_OFF, EachAddressHasOneUser, Use
from sim.world.host import Host
from sim.world.names import UNLUCKY
from sim.world.requests import Request

GATEWAY = "gateway"
PAUSE_MS = 700
TIMEOUT_MS = 3_000
LIFE_MS = 45_000
GATEWAYS_MAX = 3
"""Further ones go at once."""
WAITS_MS, RESTS_MS = 10_000, 20_000
"""For so long after the question, a user and anybody else do not get the address, even with a clock that runs fast."""


@dataclass(slots=True, eq=False)
class _Add:
    host: str
    address: int
    container: str
    checked_ms: int = 0
    is_certain: bool = False
    has_lease: bool = False
    up_ms: int | None = None
    heard_by: set[tuple[str, int, str]] = field(default_factory=set)
    """The processes that have got the latest question."""
    excuses: dict[str, str] = field(default_factory=dict)
    """Id → why that could get the address since the first question. "" stands for a kernel or a DHCP server."""

    @property
    def use(self) -> Use:
        return Use(GATEWAY, "of CNI", self.host, Range(self.address, self.address + 1))


class NamedGateways(Checker):
    world: World

    def __init__(self, world: World, uses: EachAddressHasOneUser, notice: Callable[[str], None], until_ms: int) -> None:
        """`notice` tells the daemon of a host that its addresses have changed. No gateway stays after `until_ms`."""
        super().__init__(world)
        self._uses = uses
        self._notice = notice
        self._until_ms = until_ms
        self._rng = world.stream("gateways")
        self._running: list[tuple[Verb, _Add]] = []
        """Each ADD that is under way, with the request for which it waits."""
        self._up: list[_Add] = []
        self._former: set[int] = set()
        """The addresses that were a gateway."""
        uses.sources.append(self._users)
        uses.shares[GATEWAY] = lambda first, second: True
        uses.excuses.append(self._excuse)
        uses.gateways_on = self._on
        world.watch(self)
        world.act_after(PAUSE_MS, self._go_on)

    def _on(self, host: str) -> list[int]:
        return [add.address for add in self._up if add.host == host]

    def _users(self, address: int) -> Iterator[Use]:
        return (add.use for add in self._up if add.address == address)

    # ── operators and users ──────────────────────────────────────────────────────────────────────

    def _go_on(self) -> None:
        world, rng = self.world, self._rng
        if world.loop.now >= self._until_ms:
            return
        world.act_after(1 + rng.below(2 * PAUSE_MS), self._go_on)
        if hosts := [host.name for host in world.orders.staying() if host.up]:
            name, holder = rng.pick(hosts), f"{UNLUCKY}-by-a-gateway-{world.elapsed_ms}"
            if self._up and rng.chance(300):
                self._claim(name, holder, rng.pick(self._up).address)
            else:
                self._check(_Add(name, self._named(), holder))

    def _named(self) -> int:
        """Any address, one in use, or one in use that its owner cannot name: these are the worst to ask for."""
        world = self.world
        rng = self._rng
        whole = self.world.address_range.issuable
        routed = (use for name in world.hosts for use in self._uses.on(name) if _has_ticket(use))
        used = [*self._uses.users(whole), *routed]
        worst = [use for use in used if use.host and use.kind != GATEWAY and self._is_hard_to_find(use)]
        if worst and rng.chance(600):
            among = worst
        elif rng.chance(500):
            among = used
        else:
            among = []
        span = rng.pick(among).span if among else whole
        return rng.between(span.start, span.end - 1)

    def _is_hard_to_find(self, use: Use) -> bool:
        peer = self.world.hosts[use.host].peer
        return not isinstance(peer, Peer) or bool(peer.state.history.on_hold) or not peer.state.holders.held(*use.span)

    def _claim(self, host: str, holder: str, address: int) -> None:
        length = self.world.address_range.prefix_len
        if self._rng.chance(500):
            self.world.ask(host, ClaimAddress(holder, address, length, TIMEOUT_MS, labels={VIA: "cni"}, is_new=True))
        else:
            self.world.ask(host, ClaimAddress(f"user:{holder}", address, length, TIMEOUT_MS))

    @override
    def asked(self, request: Request) -> None:
        """Containers end before their host leaves."""
        if isinstance(request.verb, Leave):
            self._abort(request.host)
            self._up = [add for add in self._up if add.host != request.host]

    # ── an ADD ───────────────────────────────────────────────────────────────────────────────────

    def _ask(self, add: _Add, verb: Verb) -> None:
        self._running.append((verb, add))
        self.world.loop.after(0, self.world.ask, add.host, verb)

    def _abort(self, host: str) -> None:
        self._running = [(verb, add) for verb, add in self._running if add.host != host]

    @override
    def crashed(self, host: Host) -> None:
        self._abort(host.name)

    @override
    def rebooted(self, host: Host) -> None:
        self._up = [add for add in self._up if add.host != host.name]

    def _check(self, add: _Add) -> None:
        add.is_certain = False
        add.checked_ms = self.world.loop.now
        add.heard_by = {_process(self.world.hosts[add.host])}
        self._ask(add, CheckGateway(add.address, has_ticket=any(map(_has_ticket, self._uses.users(add.use.span)))))

    @override
    def answered(self, request: Request) -> None:
        add = next((running for verb, running in self._running if verb is request.verb), None)
        if add is None:
            return
        self._running.remove((request.verb, add))
        answer = request.answer
        if isinstance(answer, GatewayAllowed):
            add.is_certain = answer.is_certain
            if add.has_lease:
                self._take(add)
            else:
                self._ask(add, Allocate(add.container, None, TIMEOUT_MS, avoid=(add.address,)))
        elif isinstance(answer, Leased):
            add.has_lease = True
            if add.is_certain and self.world.loop.now <= add.checked_ms + CHECKED_MS:
                self._take(add)
            else:
                self._check(add)

    def _take(self, add: _Add) -> None:
        world, left_ms = self.world, self._until_ms - self.world.loop.now
        world.mark("a host takes a named gateway")
        add.up_ms = world.loop.now
        if add.address in self._former and not add.is_certain:
            for use in self._uses.users(add.use.span):
                if use.kind != GATEWAY and use.host != add.host:
                    add.excuses[_id(use)] = "a gateway is taken back while its owner is cut off"
        self._up.append(add)
        self._uses.begins(add.use)
        is_alone = all(use.kind == GATEWAY or _is_claim(use) for use in self._uses.users(add.use.span))
        if is_alone and len(self._up) <= GATEWAYS_MAX and left_ms > 0 and add.address in world.address_range.range:
            self._former.add(add.address)
            world.loop.after(min(1 + self._rng.below(LIFE_MS), left_ms), self._end, add)
            world.loop.after(1, self._notice, add.host)
        else:
            self._up.remove(add)

    def _end(self, add: _Add) -> None:
        if add in self._up:
            self._up.remove(add)
        self._notice(add.host)

    # ── tier B and known limits ──────────────────────────────────────────────────────────────────

    @override
    def acted(self, host: Host, event: Event | None, effects: list[Effect]) -> None:
        message = event.message if isinstance(event, Received) else None
        if not (isinstance(message, Envelope) and isinstance(message.body, AddressQuery)):
            return
        if message.body.is_gateway and message.target in ("", host.settings.peer):
            for _, add in self._running:
                if add.address == message.body.address:
                    add.heard_by.add(_process(host))

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        """What a host could know counts when it makes a lease. The holder begins to use that later."""
        for lease in _made(host, changes):
            for add in (*self._up, *(running for _, running in self._running)):
                if add.address in lease.span and (why := self._why_issued(host, add, lease)):
                    add.excuses[lease.id] = why
                    if lease.class_ in ("group", "machine") or spare_pool(lease.id):
                        add.excuses[""] = why

    def _why_issued(self, host: Host, add: _Add, lease: Lease) -> str:
        taker, is_user = self.world.hosts[add.host], lease.class_ in ("user", "machine")
        if host is taker and add.up_ms is not None:
            return "it was claimed on the host that has it" if is_user else ""
        is_recent = self.world.loop.now < add.checked_ms + (WAITS_MS if is_user else RESTS_MS)
        must_know = _process(host) in add.heard_by or (add.is_certain and not is_user)  # a rest is stored and passed on
        if not isinstance(host.peer, Peer) or (is_recent and must_know):
            return ""
        if any(lapse.why == WRONG_OFF and lapse.peer == taker.settings.peer for lapse in self._uses.lapses):
            return WRONG_OFF
        needs = host.peer.state.unleased.reports.needs.get(taker.settings.peer, {})
        is_reported = needs.get(add.address) in (OWN, LENT)
        could_tell = not taker.fenced and self._uses.heard(add.up_ms, add.host, host.name)
        return "" if is_reported or could_tell else "its host was not heard"

    def _excuse(self, new: Use, old: Use) -> str:
        if GATEWAY not in (new.kind, old.kind):
            return ""
        gateway, other = (new, old) if new.kind == GATEWAY else (old, new)
        in_block = self._uses.users(gateway.span) if other.span.size > 1 and other.host == gateway.host else ()
        if _is_claim(other) or any(map(_is_claim, in_block)):
            return "a claim can be meant for a gateway"
        return max((add.excuses.get(_id(other), "") for add in self._up if add.use == gateway), default="")


def _id(use: Use) -> str:
    return use.holder if use.lease is not None else ""


def _process(host: Host) -> tuple[str, int, str]:
    return host.name, host.life, host.settings.peer


def _has_ticket(use: Use) -> bool:
    return use.lease is not None and bool(use.lease.ticket)


def _is_claim(use: Use) -> bool:
    """Whether it records what runs already. The claims of unlucky users are for new containers."""
    return use.lease is not None and as_claimed(use.lease).class_ == STATIC and not use.holder.startswith(UNLUCKY)


def _made(host: Host, changes: tuple[Change, ...]) -> Iterator[Lease]:
    """The leases that a host stores as their owner."""
    for change in changes:
        if isinstance(change, PutLease):
            yield change.lease
        elif isinstance(change, PutRegistration):
            registration = change.registration
            if registration.held and registration.claim.owner == host.settings.peer:
                yield registration.lease
