"""Simulated users, who allocate, repeat, look up, claim and release on every host, one request per id at a time.

In some runs they also lease blocks, ask for parts of a subnet, name the interface that an address is for, and reconcile
instead of releasing. Their requests are recorded, so that a run can be repeated with fewer of them (`Script`).
"""

from collections.abc import Sequence
from dataclasses import dataclass, field

from msgspec import structs

from ringipam.api.leases import (
    AllLeased,
    Allocate,
    AllocateAll,
    AllocateBlock,
    ClaimAddress,
    Leased,
    LeaseList,
    Leases,
    Reconcile,
    Release,
    Source,
)
from ringipam.api.request import Verb
from ringipam.core.rng import Rng
from ringipam.errors import NoSpaceError
from ringipam.model.address import Cidr, Range
from ringipam.model.lease import BLOCK, VIA, Lease
from sim.assembly import World
from sim.checkers.base import answers
from sim.checkers.leases.idempotence import NETWORK
from sim.world.names import NAMES, OTHERS
from sim.world.requests import Request, parts

ADDED = 250
"""The share of requests, in per mille, that name an added range, once there is one."""
TOGETHER = {"addresses": "2"}
"""The label of leases that were allocated together. They are released together."""


@dataclass(frozen=True, slots=True)
class Ask:
    """One request at `at_ms` of simulated time. A `named` release names the lease of the last answer."""

    at_ms: int
    host: str
    verb: Verb
    named: bool = False
    cancel_ms: int | None = None
    """The caller cancels after that time, unless it has an answer."""
    late: bool = False
    """A repeated release, which names the lease before the last one."""


@dataclass(slots=True)
class Users:
    """The users of all hosts. Chances are per mille of each action."""

    world: World
    subnets: tuple[Cidr | None, ...]
    pause_ms: int
    """The mean time between two actions on one host."""
    until_ms: int
    quiet_ms: int = 0
    """The time before the first action."""
    backoff_ms: int = 0
    """After "no free address", the users of a host ask for no further one for this long."""
    release: int = 350
    claim: int = 60
    again: int = 80
    leave: int = 15
    look: int = 20
    return_: int = 100
    """After a release the same id allocates again, and then the release is repeated (the ABA problem)."""
    shared_ids: int = 20
    special: int = 0
    """The chance of a request from `_special`."""
    together: int = 0
    """The chance of a request for addresses of two ranges at once."""
    lasting: int = 0
    """The chance of a request for the address of a user or machine."""
    pooled: int = 0
    """The chance of a request for an address or a block of a pool."""
    timeout_ms: tuple[int, ...] = (2_000, 10_000, 20_000)
    busy: dict[str, dict[str, Verb]] = field(default_factory=dict)
    """The pending request of each id on each host."""
    unsure: dict[str, list[Verb]] = field(default_factory=dict)
    """Requests that a crash left unanswered, by host. They are repeated."""
    held: dict[str, dict[str, Lease]] = field(default_factory=dict)
    all_end: bool = False
    """Whether all containers end before the run does, so that housekeeping finds only free addresses."""
    ended: dict[str, frozenset[str]] = field(default_factory=dict)
    """Ids of ended containers that a pending `reconcile` will release, by host."""
    asked: list[Ask] = field(default_factory=list)
    _rng: dict[str, Rng] = field(default_factory=dict)
    _returns: dict[str, Rng] = field(default_factory=dict)
    _specials: dict[str, Rng] = field(default_factory=dict)
    _pairs: dict[str, Rng] = field(default_factory=dict)
    _lasting: dict[str, Rng] = field(default_factory=dict)
    _pooled: dict[str, Rng] = field(default_factory=dict)
    _full_until_ms: dict[str, int] = field(default_factory=dict)
    _count: int = 0

    def start(self) -> None:
        self.world.listeners.append(self._answered)
        for name in self.world.hosts:
            self.busy[name] = {}
            self.unsure[name] = []
            self.held[name] = {}
            self._rng[name] = self.world.stream(f"users of {name}")
            self._returns[name] = self.world.stream(f"who returns to {name}")
            self._specials[name] = self.world.stream(f"special requests on {name}")
            self._pairs[name] = self.world.stream(f"addresses of two ranges on {name}")
            self._lasting[name] = self.world.stream(f"users and machines on {name}")
            self._pooled[name] = self.world.stream(f"pools on {name}")
            self._later(name, self.quiet_ms)
            if self.all_end:
                self.world.loop.at(self.until_ms, self._end, name)

    def _end(self, host: str) -> None:
        if self.world.hosts[host].up:
            self._ask(host, Reconcile(frozenset(), 0))

    def _later(self, host: str, least_ms: int = 0) -> None:
        self.world.act_after(least_ms + 1 + self._rng[host].below(2 * self.pause_ms), self._act, host)

    def _act(self, host: str) -> None:
        if self.world.loop.now >= self.until_ms:
            return
        self._later(host)
        if not self.world.hosts[host].up:
            return
        verb = self._choose(host)
        is_full = self.world.loop.now < self._full_until_ms.get(host, 0)
        if verb is not None and not (is_full and isinstance(verb, Allocate | AllocateBlock)):
            self._ask(host, verb)

    def _ask(self, host: str, verb: Verb, *, late: bool = False) -> None:
        self.busy[host][_id(verb)] = verb
        rng = self._rng[host]
        cancel_ms = rng.below(300) if rng.chance(self.leave) and not late else None
        named = isinstance(verb, Release) and bool(verb.lease)
        self._note(Ask(self.world.elapsed_ms, host, verb, named, cancel_ms, late))
        request = self.world.ask(host, verb)
        if request.lost:
            self._forget(request)
        elif cancel_ms is not None:
            self.world.loop.after(cancel_ms, self._give_up, request)

    def _note(self, ask: Ask) -> None:
        self.asked.append(ask)

    def _choose(self, host: str) -> Verb | None:
        rng = self._rng[host]
        ended = self.ended.get(host, frozenset())
        mine = [holder for holder in sorted(self.held[host]) if holder not in self.busy[host] and holder not in ended]
        added = [cidr for cidr in self.world.ranges if cidr not in self.world.founded]
        if added and self._pairs[host].chance(ADDED):
            return Allocate(self._own_id(host), self._pairs[host].pick(added), self.timeout_ms[0])
        if self.together and self._pairs[host].chance(self.together):
            return self._together(host, mine)
        if self.lasting and self._lasting[host].chance(self.lasting):
            return self._lasting_request(host)
        if self.pooled and self._pooled[host].chance(self.pooled):
            return self._of_pool(host)
        if self.special and self._specials[host].chance(self.special):
            return self._special(host, mine)
        drawn = rng.below(1000)
        timeout = rng.pick(self.timeout_ms)
        if rng.chance(self.look):
            return Leases(cluster=rng.chance(500))
        if mine and drawn < self.release:
            holder = rng.pick(mine)
            held = self.held[host][holder]
            # A container with several interfaces releases all its addresses.
            return Release(holder, lease=held.lease if rng.chance(800) and not held.labels else None)
        if drawn < self.release + self.claim:
            return self._claim(host, timeout)
        if mine and drawn < self.release + self.claim + self.again:
            holder = rng.pick(mine)
            held = self.held[host][holder]
            if held.class_ == BLOCK:
                return AllocateBlock(holder, held.prefix_len, None, timeout)
            return Allocate(holder, held.block, timeout)
        return Allocate(self._new_id(host), rng.pick(self.subnets), timeout)

    # ── users and machines ───────────────────────────────────────────────────────────────────────

    def _lasting_request(self, host: str) -> Verb | None:
        """Ask for the address of a user or a machine, which may use any host, or release it."""
        rng = self._lasting[host]
        holder = rng.pick(("user:ann", "user:bob", "user:eve", "machine:m1", "machine:m1@02:00:00:00:00:01"))
        if holder in self.busy[host]:
            return None
        timeout = rng.pick(self.timeout_ms)
        if rng.chance(300):
            return Release(holder)
        if rng.chance(100):
            address = self.world.address_range.start + rng.below(32)
            return ClaimAddress(holder, address, self.world.address_range.prefix_len, timeout)
        return Allocate(holder, None, timeout)

    def _of_pool(self, host: str) -> Verb:
        rng = self._pooled[host]
        name, timeout = rng.pick(NAMES), rng.pick(self.timeout_ms)
        if rng.chance(100):
            length = self.world.address_range.bits - rng.between(2, 3)
            return AllocateBlock(self._own_id(host), length, None, timeout, pool=name)
        return Allocate(self._own_id(host), None, timeout, pool=name)

    # ── several ranges ───────────────────────────────────────────────────────────────────────────

    def _together(self, host: str, mine: list[str]) -> Verb:
        """Ask for an address of each of two ranges, or of either of them, for a new or a known id."""
        rng = self._pairs[host]
        timeout = rng.pick(self.timeout_ms)
        first, second = rng.shuffled([self._part(rng, cidr) for cidr in self.world.founded[:2]])
        if rng.chance(250):
            return Allocate(self._own_id(host), first, timeout, instead=(Source(second),))
        having = [holder for holder in mine if self.held[host][holder].class_ != BLOCK]
        holder = rng.pick(having) if having and rng.chance(250) else self._own_id(host)
        wanted: Allocate | ClaimAddress = Allocate(holder, first, timeout, labels=TOGETHER)
        if rng.chance(150):
            whole = self.world.range_of(first.start)
            wanted = ClaimAddress(holder, first.issuable.start + rng.below(2), whole.prefix_len, timeout)
        return AllocateAll((wanted, Allocate(holder, second, timeout, labels=TOGETHER)), timeout)

    def _part(self, rng: Rng, whole: Cidr) -> Cidr:
        """A range or a subnet of it."""
        parts = [subnet for subnet in self.subnets if subnet is not None and whole.range.covers(subnet.range)]
        return rng.pick([whole, *parts])

    # ── special requests ─────────────────────────────────────────────────────────────────────────

    def _special(self, host: str, mine: list[str]) -> Verb | None:
        rng = self._specials[host]
        timeout = rng.pick(self.timeout_ms)
        blocks = [lease for lease in map(self.held[host].__getitem__, mine) if lease.class_ == BLOCK]
        drawn = rng.below(100)
        if drawn < 10:
            self._list(host)
            return None
        if blocks and drawn < 35:
            return self._inside(host, rng.pick(blocks), timeout)
        if drawn < 50:
            return self._block(host, timeout)
        if drawn < 70:
            named = [holder for holder in mine if NETWORK in self.held[host][holder].labels]
            holder = rng.pick(named) if named and rng.chance(600) else self._own_id(host)
            labels = {NETWORK: rng.pick(("front", "back")), "started": str(self.world.elapsed_ms)}
            return Allocate(holder, rng.pick(self.subnets), timeout, labels=labels, same=(NETWORK,))
        return self._narrowed(host, timeout)

    def _own_id(self, host: str) -> str:
        self._count += 1
        return f"{host}-{self._count}"

    def _block(self, host: str, timeout: int) -> Verb:
        rng = self._specials[host]
        shorter = rng.between(2, 4)
        subnet = rng.pick(self.subnets)
        length = (subnet or self.world.address_range).bits - shorter
        return AllocateBlock(
            self._own_id(host), length, subnet if subnet and subnet.prefix_len <= length else None, timeout
        )

    def _inside(self, host: str, block: Lease, timeout: int) -> Verb:
        """Ask for an address of a block by naming the block."""
        subnet = block.block
        if self._specials[host].chance(700):
            return Allocate(self._own_id(host), subnet, timeout)
        address = subnet.start + 1 + self._specials[host].below(subnet.size - 2)
        return ClaimAddress(self._own_id(host), address, subnet.prefix_len, timeout)

    def _narrowed(self, host: str, timeout: int) -> Verb:
        """Ask for an address in a part of a subnet, avoiding those that would be issued first."""
        rng = self._specials[host]
        subnet = rng.pick(self.subnets)
        whole = (subnet or self.world.address_range).issuable
        start = whole.start + rng.below(min(whole.size, 256))
        span = Range(start, min(whole.end, start + 1 + rng.below(64))) if rng.chance(700) else None
        first = (span or whole).start
        avoid = tuple(first + number for number in range(rng.below(4)))
        return Allocate(self._own_id(host), subnet, timeout, span=span, avoid=avoid)

    def _list(self, host: str) -> None:
        """End some containers without releasing their addresses, and list the running ones.

        The list is sent a while later, so that it lacks the containers that start meanwhile. Ended ones do not start
        again before that.
        """
        rng = self._specials[host]
        if self.ended.get(host):
            return
        waiting = {_id(verb) for verb in (*self.busy[host].values(), *self.unsure[host])}
        idle = [holder for holder in sorted(self.held[host]) if holder not in waiting]
        ended = frozenset(holder for holder in idle if not holder.startswith("shared") and rng.chance(400))
        live = frozenset([*self.held[host], *waiting]) - ended
        delay_ms = rng.below(3_000)
        older_ms = delay_ms + 1 + rng.pick((0, 500, 5_000))
        labels = {NETWORK: "front"} if rng.chance(200) else {}
        self.ended[host] = ended
        verb = Reconcile(live, older_ms, labels, dry_run=rng.chance(150))
        self.world.loop.after(delay_ms, self._reconcile, host, verb, ended)

    def _reconcile(self, host: str, verb: Reconcile, ended: frozenset[str]) -> None:
        if self.ended.get(host) is ended and self.world.hosts[host].up:
            self._ask(host, verb)

    def _reconciled(self, host: str, freed: LeaseList) -> None:
        held = self.held[host]
        for lease in freed.leases:
            if lease.id in held and held[lease.id].lease == lease.lease:
                del held[lease.id]

    # ── claims and ids ───────────────────────────────────────────────────────────────────────────

    def _claim(self, host: str, timeout: int) -> Verb:
        rng = self._rng[host]
        wanted = (rng.pick(self.subnets) or self.world.address_range).range
        address = wanted.start + rng.below(min(wanted.size, 256))
        holder = self._new_id(host)
        elsewhere = [held[holder] for other, held in self.held.items() if other != host and holder in held]
        if elsewhere:
            address = elsewhere[0].at  # the container moved, and its former host still holds the address
        length = self.world.range_of(address).prefix_len
        # Without the label of a runtime, a claim in a pool that is not managed is one for a device.
        labels = {VIA: "cni"} if self.world.features is not None else {}
        return ClaimAddress(holder, address, length, timeout, labels=labels)

    def _new_id(self, host: str) -> str:
        self._count += 1
        return f"shared-{self._count % 5}" if self._rng[host].chance(self.shared_ids) else f"{host}-{self._count}"

    def _give_up(self, request: Request) -> None:
        self.world.cancel(request)
        if request.cancelled:
            self._forget(request)

    def _forget(self, request: Request) -> None:
        self.busy[request.host].pop(_id(request.verb), None)
        if isinstance(request.verb, Reconcile):
            self.ended.pop(request.host, None)

    def _answered(self, request: Request) -> None:
        if request.host not in self.held:
            return
        holder = _id(request.verb)
        if holder.startswith(OTHERS):
            return
        held = self.held[request.host]
        match request.answer:
            case Leased(lease, _) | AllLeased((Leased(lease, _), *_)):
                held[holder] = lease
            case NoSpaceError():
                self._full_until_ms[request.host] = self.world.loop.now + self.backoff_ms
            case LeaseList() if isinstance(request.verb, Reconcile):
                if not request.verb.dry_run:
                    self._reconciled(request.host, request.answer)
            case LeaseList() if isinstance(request.verb, Release):
                held.pop(holder, None)
                if request.verb.lease and self._returns[request.host].chance(self.return_):
                    self.world.loop.after(1, self._return, request.host, request.verb)
        self._forget(request)

    def _return(self, host: str, release: Release) -> None:
        if self._free(host, release.id) and release.id not in self.held[host]:
            self._ask(host, Allocate(release.id, None, self.timeout_ms[0]))
            self.world.loop.after(1 + self._returns[host].below(2_000), self._again, host, release)

    def _again(self, host: str, release: Release) -> None:
        """Repeat a release while the id has another lease than it names."""
        if self._free(host, release.id) and release.id in self.held[host]:
            self._ask(host, release, late=True)

    def _free(self, host: str, holder: str) -> bool:
        return self.world.hosts[host].up and holder not in self.busy[host] and self.world.loop.now < self.until_ms

    def crashed(self, host: str) -> None:
        """The pending requests are lost. Users repeat them when the host is back."""
        if host in self.busy:
            self.unsure[host] += [verb for verb in self.busy[host].values() if not isinstance(verb, Reconcile)]
            self.busy[host].clear()
            self.ended.pop(host, None)  # a list from before the crash is dropped

    def recover(self, host: str) -> None:
        """After a restart, look up the leases and repeat the requests that were lost."""
        if host not in self.held:
            return
        self._note(Ask(self.world.elapsed_ms, host, Leases()))
        request = self.world.ask(host, Leases())
        if isinstance(request.answer, LeaseList):
            self._learn(request)
        else:
            self.world.listeners.append(lambda r: self._learn(r) if r is request else None)

    def _learn(self, request: Request) -> None:
        assert isinstance(request.answer, LeaseList)
        host = request.host
        self.held[host] = {lease.id: lease for lease in request.answer.leases if not lease.id.startswith(OTHERS)}
        unsure, self.unsure[host] = self.unsure[host], []
        for verb in unsure:
            if _id(verb) not in self.busy[host] and self._rng[host].chance(700):
                self._ask(host, verb)


class Script:
    """Users who send recorded requests at their recorded times."""

    def __init__(self, world: World, asks: Sequence[Ask]) -> None:
        self.world = world
        self.asked = list(asks)
        self._returned: dict[tuple[str, str], list[str]] = {}

    def start(self) -> None:
        self.world.listeners.append(self._answered)
        for ask in self.asked:
            if ask.host in self.world.hosts:
                self.world.loop.after(ask.at_ms, self._ask, ask)

    def _ask(self, ask: Ask) -> None:
        verb = ask.verb
        if isinstance(verb, Release):
            returned = self._returned.get((ask.host, verb.id), [])[-2 if ask.late else -1 :]
            verb = structs.replace(verb, lease=returned[0] if ask.named and returned else None)
        request = self.world.ask(ask.host, verb)
        if ask.cancel_ms is not None:
            self.world.loop.after(ask.cancel_ms, self.world.cancel, request)

    def _answered(self, request: Request) -> None:
        for _, leased in answers(request):
            returned = self._returned.setdefault((request.host, leased.lease.id), [])
            if leased.new:
                returned.append(leased.lease.lease)


def _id(verb: Verb) -> str:
    return getattr(parts(verb)[0], "id", None) or ""
