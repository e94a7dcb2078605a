"""People who interrupt a command and then want the opposite, while its messages are late or its host has failed."""

from collections.abc import Callable, Iterator
from typing import override

from ringipam.api.leases import Allocate, ClaimAddress, Leased, Release
from ringipam.core.durable import Change, PutRegistration, PutRound
from ringipam.core.events import Effect, Event, Received
from ringipam.core.settings import name_of
from ringipam.core.wire.links import Envelope, Recall
from ringipam.core.wire.rounds import QueryRound
from ringipam.model.lease import VIA, Lease
from sim.assembly import World
from sim.checkers.base import Checker
from sim.checkers.holders.use import EachAddressHasOneUser
from sim.faults.departures import STAY, others, spare
from sim.faults.fault import Fault, crash_for, cut_for
from sim.faults.mistakes import AWAY_MS
from sim.world.host import Host
from sim.world.requests import Request

USER, CLAIMANT = "user:wavers", "after-the-takeover"
EARLIER, LATER = "user:before-the-takeover-", "user:after-the-takeover"
TIMEOUT_MS = 8_000
TURN_MS = 5_000
LATE_MS = 2_500
PATIENCE_MS = 400
SILENT_MS = 15_000
"""After this time, members stop waiting for a silent coordinator."""


class WaveringUser:
    """Releases an address, interrupts that, and asks for it again. `EachAddressHasOneUser` notices if it is lost."""

    def __init__(self, world: World, uses: EachAddressHasOneUser, after_ms: int) -> None:
        self._world = world
        self._uses = uses
        self._rng = world.stream("wavering user")
        world.act_after(after_ms, self._turn)

    def _turn(self) -> None:
        world = self._world
        if world.healing:
            return
        world.act_after(TURN_MS, self._turn)
        hosts = self._rng.shuffled([host for host in world.orders.staying() if host.up and host.has_ring])
        held = self._uses.held(USER)
        if not held:
            if any(host.name == "h1" for host in hosts):  # in two rings, the id would mean two users
                self._ask("h1")
            return
        names = [host.name for host in hosts if host.disk.durable.meta.get("cluster") == self._uses.ring_of(held[0])]
        if len(names) < 3:
            return
        first, second, *rest = names
        world.disturbed()
        slow_hosts = (first, *rest[1:]) if self._rng.chance(500) else (first,)
        for slow in slow_hosts:
            for other in names:
                if other != slow:
                    world.network.clog(slow, other, world.loop.now + PATIENCE_MS + self._rng.below(LATE_MS))
        if self._rng.chance(500):
            self._ask(second)
        world.loop.after(1 + self._rng.below(PATIENCE_MS), self._release, first, second)

    def _release(self, host: str, other: str) -> None:
        if self._world.hosts[host].up:
            request = self._world.ask(host, Release(USER))
            self._world.loop.after(1 + self._rng.below(PATIENCE_MS), self._regret, request, other)

    def _regret(self, request: Request, host: str) -> None:
        if request.open:
            self._world.cancel(request)
        self._ask(host)

    def _ask(self, host: str) -> None:
        if self._world.hosts[host].up:
            self._world.ask(host, Allocate(USER, None, TIMEOUT_MS))


class _UnheardRemoval:
    """A coordinator fails as soon as it has stored a removal, so operators start the removed host again."""

    def __init__(self, world: World, after_ms: int, fail: Callable[[Host, str], None]) -> None:
        """`fail` gets the coordinator, which it has to stop, and the removed peer."""
        self.world = world
        self._fail = fail
        self._target = ""
        world.loop.after(after_ms, self._remove)

    def _remove(self) -> None:
        world = self.world
        found = spare(world, Fault(0, "", (world.stream("regrets").pick(list(world.hosts)),), 0, 0))
        helpers = others(world, *(host.name for host in found))
        if found and len(helpers) > STAY and not world.healing and crash_for(world, found[0].name, 3 * AWAY_MS):
            self._target = found[0].settings.peer
            world.disturbed()
            world.traps.append(self)
            for after_ms in TURN_MS, 2 * TURN_MS, 3 * TURN_MS:
                world.orders.condemn(found[0], helpers[:1], after_ms, force=False)

    def reached(self, point: str, host: Host, subject: object) -> bool:
        changes = subject if point == "durable" and isinstance(subject, tuple) else ()
        rounds = (change.round for change in changes if isinstance(change, PutRound))
        if not any(round_.done and self._target in round_.targets for round_ in rounds):
            return False
        self.world.traps.remove(self)
        self.world.disturbed()
        self._fail(host, self._target)
        self.world.loop.after(1, self.world.restart, name_of(self._target))
        return True


class UnheardRemovalIsInDoubt(Checker):
    """A coordinator issues no address of a removed host, once a member has said that this host has gone on (S10)."""

    world: World

    def __init__(self, world: World, uses: EachAddressHasOneUser, after_ms: int) -> None:
        super().__init__(world)
        self._uses = uses
        self._target = ""
        world.watch(self)
        _UnheardRemoval(world, after_ms, self._stop_coordinator)

    def _stop_coordinator(self, coordinator: Host, target: str) -> None:
        self._target = target
        crash_for(self.world, coordinator.name, SILENT_MS)
        self.world.loop.after(SILENT_MS - 1, self._stop_daemon, name_of(target))

    def _stop_daemon(self, name: str) -> None:
        """Its containers go on, and it cannot tell the coordinator of them."""
        if not self.world.healing:
            self.world.disturbed()
            crash_for(self.world, name, TURN_MS)

    @override
    def acted(self, host: Host, event: Event | None, effects: list[Effect]) -> None:
        message = event.message if isinstance(event, Received) else None
        if not isinstance(message, Envelope) or not isinstance(query := message.body, QueryRound | Recall):
            return
        ring, me = host.peer.ring if host.peer is not None else None, host.settings.peer
        if ring is None or self._target not in query.released or message.target not in ("", me):
            return
        name, self._target = name_of(self._target), ""
        for use in self._uses.on(name):
            if (claim := ring.at(use.span.start)).owner == me and claim.epoch == query.epoch:
                self.world.loop.after(1, self._claim, host, host.peer, use.span.start)
                return

    def _claim(self, host: Host, peer: object, address: int) -> None:
        """Unlike other requests, a claim does not wait for the rest after a takeover."""
        if host.up and host.peer is peer:
            length = self.world.range_of(address).prefix_len
            self.world.ask(host.name, ClaimAddress(CLAIMANT, address, length, LATE_MS, labels={VIA: "cni"}))

    @override
    def answered(self, request: Request) -> None:
        if isinstance(request.answer, Leased) and (lease := request.answer.lease).id == CLAIMANT:
            self.fail(f"{request.host} has issued {lease.address}, although the removed owner has gone on as a member")


class UnheardTakeoverIsWithheld(Checker):
    """That coordinator comes back cut off. It issues nothing that it took before it hears a member (S10)."""

    world: World

    def __init__(self, world: World, after_ms: int) -> None:
        super().__init__(world)
        self._withholds = ""
        """The coordinator, until it has a reason to go on."""
        world.watch(self)
        _UnheardRemoval(world, after_ms, self._stop_coordinator)

    def _stop_coordinator(self, coordinator: Host, _: str) -> None:
        self._withholds = coordinator.settings.peer
        crash_for(self.world, coordinator.name, LATE_MS)
        for other in sorted(self.world.hosts.keys() - {coordinator.name}):
            cut_for(self.world, coordinator.name, other, SILENT_MS)
        done = (epoch for epoch, round_ in coordinator.disk.durable.rounds.items() if round_.done)
        self.world.loop.after(LATE_MS + TURN_MS, self._claim, coordinator, max(done))

    def _claim(self, host: Host, epoch: int) -> None:
        if host.peer is None or (ring := host.peer.ring) is None or self.world.healing:
            return
        for start, _, claim in ring.segments(*self.world.address_range.issuable):
            if (claim.owner, claim.epoch) == (self._withholds, epoch):
                self.world.ask(host.name, ClaimAddress(CLAIMANT, start, self.world.address_range.prefix_len, LATE_MS))

    @override
    def acted(self, host: Host, event: Event | None, effects: list[Effect]) -> None:
        message = event.message if isinstance(event, Received) else None
        if host.settings.peer == self._withholds and isinstance(message, Envelope) and isinstance(message.body, Recall):
            self._withholds = ""

    @override
    def committed(self, host: Host, changes: tuple[Change, ...]) -> None:
        if host.settings.peer == self._withholds and any(
            isinstance(change, PutRound) and change.round.done for change in changes
        ):
            self._withholds = ""

    @override
    def answered(self, request: Request) -> None:
        if self._withholds and isinstance(request.answer, Leased) and (lease := request.answer.lease).id == CLAIMANT:
            self.fail(f"{request.host} has issued {lease.address}, although nobody has heard of its takeover")


class RemovedCoordinatorChangesNoLease(Checker):
    """The coordinator of an unheard removal is removed too. An address gets another user, and the coordinator returns.

    No member that has stored the new user may go back to the former one (S29).
    """

    world: World

    def __init__(self, world: World, after_ms: int) -> None:
        super().__init__(world)
        self._released = ""
        """The number of the former lease, once the new one is confirmed."""
        self._aware: set[str] = set()
        """The peers that had stored the new lease when the coordinator returned."""
        world.watch(self)
        world.loop.after(after_ms - LATE_MS, self._give_addresses)
        _UnheardRemoval(world, after_ms, self._stop_coordinator)

    def _give_addresses(self) -> None:
        for host in self.world.orders.staying():
            if host.up:
                self.world.ask(host.name, Allocate(f"{EARLIER}{host.name}", None, TIMEOUT_MS))

    def _stop_coordinator(self, coordinator: Host, target: str) -> None:
        self.world.crash(coordinator.name)
        self._go_on(self._steps(coordinator, self.world.hosts[name_of(target)]))

    def _go_on(self, steps: Iterator[int]) -> None:
        if not self.world.healing and (pause_ms := next(steps, 0)):
            self.world.loop.after(pause_ms, self._go_on, steps)

    def _steps(self, coordinator: Host, target: Host) -> Iterator[int]:
        """Yield the pauses between the steps of the operator."""
        world, peer = self.world, coordinator.settings.peer
        yield SILENT_MS
        if len(helpers := others(world, coordinator.name, target.name)) >= STAY and not coordinator.up:
            world.disturbed()
            world.orders.condemn(coordinator, helpers[:1], 1, force=False)
        yield TURN_MS
        earlier = _lease_on(target, f"{EARLIER}{target.name}")
        if earlier is not None and target.up:
            world.ask(target.name, Release(earlier.id))
            yield LATE_MS
            if target.up:
                world.ask(target.name, ClaimAddress(LATER, earlier.at, earlier.prefix_len, LATE_MS))
            yield LATE_MS
            records = [host.disk.durable.members.get(peer) for host in helpers]
            if all(record is not None and record.standing.gone for record in records) and not coordinator.up:
                self._released = earlier.lease
                self._aware = {host.settings.peer for host in helpers if _lease_on(host, LATER)}
        world.disturbed()
        world.restart(coordinator.name)

    @override
    def committed(self, host: Host, changes: tuple[Change, ...]) -> None:
        if host.settings.peer in self._aware:
            registrations = (change.registration for change in changes if isinstance(change, PutRegistration))
            for registration in registrations:
                lease = registration.lease
                if registration.held and lease.lease == self._released:
                    self.fail(f"{host.name} has given {lease.address} of {LATER} back to {lease.id}")


def _lease_on(host: Host, holder: str) -> Lease | None:
    held = (registration.lease for registration in host.disk.durable.register.values() if registration.held)
    return next((lease for lease in held if lease.id == holder), None)
