"""Spare addresses on simulated hosts, with a simulated kernel and network, and faults of their own."""

from collections.abc import Sequence
from typing import Any, override

from ringipam.api.cluster import Apply, Leave, Prime, RemovePeers
from ringipam.api.leases import Allocate
from ringipam.core.durable import Change, DropLease, PutLease
from ringipam.core.rng import Rng
from ringipam.errors import RingIpamError
from ringipam.features.spares.requests import KeepSpares, SparesToKeep
from ringipam.model.address import address_text, parse_cidr
from ringipam.model.lease import ACTIVE, RESERVED, STANDBY, STATE, UNALLOCATED, UNMANAGED, spare_pool
from ringipam.model.plan import Plan, Pool
from sim.assembly import World
from sim.checkers import Checker, Violation
from sim.world.host import Host
from sim.world.requests import Request

KEEP_MS = 250
TEST_MS = 300
READY = 2
"""How many spare addresses each host keeps."""
RELEASE_S = 5.0
POOL = "public"
SPAN = parse_cidr("10.0.0.0/26")
SETTLE_MS = 60_000
TIMEOUT_MS = 60_000
NEIGHBOURS = {
    frozenset(pair)
    for pair in (
        (UNMANAGED, UNALLOCATED),
        (UNALLOCATED, RESERVED),
        (RESERVED, STANDBY),
        (STANDBY, ACTIVE),
    )
}


class Interfaces(Checker):
    """The daemon, the kernel and the services of each host.

    Checks that no address is on two hosts, that a used one stays, that a stranger's is left alone, and that states only
    change to neighbours.
    """

    def __init__(self, world: World, rng: Rng) -> None:
        super().__init__(world)
        self.on: dict[str, set[int]] = {name: set() for name in world.hosts}
        """The spare addresses that the kernel of each host has."""
        self.used: dict[str, set[int]] = {name: set() for name in world.hosts}
        """The addresses to which services are bound."""
        self.strangers = {SPAN.range.start + rng.below(SPAN.size) for _ in range(5)}
        """Addresses that machines outside the cluster use."""
        self.answers = True
        """Whether the test service can be reached."""
        self._states: dict[str, str] = {}
        """Number of each lease → its state."""
        self._tried: dict[str, dict[int, int]] = {name: {} for name in world.hosts}
        """Host → reserved address → when its test ends."""
        self._waiting: dict[str, int] = {}
        self._looked: dict[str, int] = {}
        world.watch(self)
        for number, name in enumerate(world.hosts):
            world.loop.after(number, self._keep, name)

    def ready(self, name: str) -> int:
        """How many addresses stand by on a host."""
        leases = self.world.hosts[name].disk.durable.leases.values()
        return sum(lease.labels.get(STATE) == STANDBY for lease in leases)

    def is_ready(self, name: str, address: int) -> bool:
        leases = self.world.hosts[name].disk.durable.leases.values()
        return any(lease.at == address and lease.labels.get(STATE) == STANDBY for lease in leases)

    def _keep(self, name: str) -> None:
        world = self.world
        host = self.world.hosts[name]
        now = self.world.loop.now
        world.loop.after(KEEP_MS, self._keep, name)
        if not host.up or self._waiting.get(name) == host.life:
            return
        self._waiting[name] = host.life
        over = {at for at, end in self._tried[name].items() if end <= now}
        foreign = dict.fromkeys(over & self.strangers, "02:00:00:00:00:01")
        confirmed = frozenset(over - foreign.keys() if self.answers else ())
        used = frozenset(self.used[name]) if self._looked.get(name) == host.life else None
        world.ask(name, KeepSpares(frozenset(self.on[name]), confirmed, used, foreign))

    @override
    def answered(self, request: Request) -> None:
        answer: Any = request.answer
        if not isinstance(request.verb, KeepSpares):
            return
        name, now = request.host, self.world.loop.now
        self._waiting.pop(name, None)
        if not isinstance(answer, SparesToKeep):
            return
        self._looked[name] = self.world.hosts[name].life
        places = {first: state for first, _, state, _ in answer.places}
        left = (self.on[name] - places.keys()) & self.used[name]
        self.lost(name, left)
        tried = self._tried[name]
        reserved = {first for first, state in places.items() if state == RESERVED}
        self._tried[name] = {first: tried.get(first, now + TEST_MS) for first in reserved}
        before = self.on[name]
        self.on[name] = left | {first for first in places if first not in reserved or first not in self.strangers}
        if answer.wanted:
            self.lease(name, answer.wanted)
        self.configured(name, self.on[name] - before)

    def lease(self, name: str, wanted: Sequence[tuple[str, str, int]]) -> None:
        for holder, pool, _ in wanted:
            self.world.ask(name, Allocate(holder, None, 5_000, "spare", {STATE: RESERVED}, pool=pool))

    def lost(self, name: str, addresses: set[int]) -> None:
        """A host should no longer have these addresses, which services use."""
        for address in addresses:
            self.fail(f"{address_text(address)} is taken from a service on {name}")

    def configured(self, name: str, addresses: set[int]) -> None:
        """A kernel has further addresses."""
        for address in addresses:
            others = [other for other, on in self.on.items() if address in on and other != name]
            if others:
                self.fail(f"{address_text(address)} is on {name} and {', '.join(others)}")
            if address in self.strangers:
                self.fail(f"{address_text(address)} is on {name}, although a stranger uses it")

    @override
    def committed(self, host: Host, changes: tuple[Change, ...]) -> None:
        """Follow the state of each lease. One commit can contain several steps."""
        for change in changes:
            if isinstance(change, PutLease) and spare_pool(change.lease.id):
                self._step(change.lease.lease, change.lease.labels[STATE])
            elif isinstance(change, DropLease) and change.lease in self._states:
                self._step(change.lease, UNALLOCATED)

    def _step(self, lease: str, state: str) -> None:
        before = self._states.get(lease, UNALLOCATED)
        if state != before and frozenset((before, state)) not in NEIGHBOURS:
            self.fail(f"the lease {lease} was {before} and became {state}")
        self._states[lease] = state


def run(seed: int, faults: int = 30) -> Interfaces:
    """Run hosts with spare addresses through random faults. Raises Violation."""
    world = World(seed, 4, "10.0.0.0/24", "consensus=4", checked=False, quarantine_ms=2_000, copies=2)
    rng = world.stream("faults")
    interfaces, names = Interfaces(world, rng), list(world.hosts)
    world.ask(names[0], Prime(10_000))
    world.run_until(lambda: all(host.peer and host.peer.cluster for host in world.hosts.values()), 20_000)
    pool = Pool(str(SPAN), announce=("arp",), standby=READY, test="10.0.0.254", release_after_s=RELEASE_S)
    world.ask(names[0], Apply(Plan(pool={POOL: pool})))
    _settle(world, interfaces)
    for _ in range(faults):
        _strike(world, interfaces, rng)
        world.run_for(rng.between(100, 8_000))
    world.network.mend_all()
    interfaces.answers = True
    _settle(world, interfaces)
    _lose_two(world, interfaces)
    return interfaces


def _lose_two(world: World, interfaces: Interfaces) -> None:
    """Let a host leave, and remove another one that is off. Later that one is switched on again."""
    first, _, leaver, dead = world.hosts
    for name in (leaver, dead):
        interfaces.used[name].clear()
    world.run_for(10_000)
    _answered(world, world.ask(leaver, Leave(TIMEOUT_MS)))
    world.crash(dead)
    interfaces.on[dead].clear()
    _answered(world, world.ask(first, RemovePeers((world.hosts[dead].settings.peer,), TIMEOUT_MS, off=True)))
    world.hosts[leaver].wanted = False
    for _ in range(20):  # the others take what the two had
        interfaces.used[first] |= {at for at in interfaces.on[first] if interfaces.is_ready(first, at)}
        world.run_for(3_000)
    world.restart(dead)
    world.run_for(10_000)


def _answered(world: World, request: Request) -> None:
    world.run_until(lambda: not request.open, 2 * TIMEOUT_MS)
    if isinstance(request.answer, RingIpamError) or request.open:
        raise Violation("Interfaces", f"{request.verb}: {request.answer}")


def _strike(world: World, interfaces: Interfaces, rng: Rng) -> None:
    """Let a service start or end, or a fault begin."""
    name = rng.pick(list(world.hosts))
    on, used = interfaces.on[name], interfaces.used[name]
    kind = rng.below(7)
    if kind <= 1 and (free := sorted(on - used)):  # a service starts, if the address is ready
        address = rng.pick(free)
        if interfaces.is_ready(name, address):
            used.add(address)
    elif kind == 2 and used:
        used.discard(rng.pick(sorted(used)))
    elif kind == 3:  # a process is killed; the kernel and the services go on
        world.crash(name)
        world.loop.after(rng.below(5_000), world.restart, name)
    elif kind == 4:  # `ip address flush`, or a host that restarts
        on.clear()
        used.clear()
    elif kind == 5:
        interfaces.answers = not interfaces.answers
    else:
        world.cut(name, rng.pick([other for other in world.hosts if other != name]))


def _settle(world: World, interfaces: Interfaces) -> None:
    """Wait until each host has as many spare addresses as its policy wants."""
    if not world.run_until(lambda: all(interfaces.ready(name) == READY for name in world.hosts), SETTLE_MS):
        ready = {name: interfaces.ready(name) for name in world.hosts}
        interfaces.fail(f"after {SETTLE_MS} ms, {ready} stand by")
