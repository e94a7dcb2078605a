"""People who interrupt a command and then want the opposite, while its messages are late or its host has failed."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ringipam.api.leases import Allocate, ClaimAddress, Leased, Release
from ringipam.core.durable import PutRound
from ringipam.core.events import Effect, Event, Received
from ringipam.core.settings import name_of
from ringipam.core.wire.links import Envelope, Recall
from ringipam.core.wire.rounds import QueryRound
from ringipam.model.lease import VIA
from sim.checkers.base import Checker
from sim.faults.departures import STAY, others, spare
from sim.faults.fault import Fault, crash_for
from sim.faults.mistakes import AWAY_MS
from sim.features.feature import TIMEOUT_MS

if TYPE_CHECKING:
    from sim.checkers.use import EachAddressHasOneUser
    from sim.cluster import Request, World
    from sim.host import Host

USER, CLAIMANT = "user:wavers", "after-the-takeover"
TURN_MS, LATE_MS, PATIENCE_MS = 5_000, 2_500, 400
SILENT_MS = 15_000
"""After this time, members stop waiting for a silent coordinator."""


class WaveringUser:
    """Releases an address, interrupts that, and asks for it again. `EachAddressHasOneUser` notices if it is lost."""

    def __init__(self, world: World, uses: EachAddressHasOneUser, after_ms: int) -> None:
        self._world = world
        self._uses = uses
        self._rng = world.stream("wavering user")
        world.loop.after(after_ms, self._turn)

    def _turn(self) -> None:
        world = self._world
        if world.healing:
            return
        world.loop.after(TURN_MS, self._turn)
        hosts = self._rng.shuffled([host for host in world.orders.staying() if host.up and host.has_ring])
        held = self._uses.held(USER)
        if not held:
            if any(host.name == "h1" for host in hosts):  # in two rings, the id would mean two users
                self._ask("h1")
            return
        names = [one.name for one in hosts if one.disk.durable.meta.get("cluster") == self._uses.ring_of(held[0])]
        if len(names) < 3:
            return
        first, second, *rest = names
        world.disturbed()
        for slow in (first, *rest[1:]) if self._rng.chance(500) else (first,):
            for other in (one for one in names if one != slow):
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


class UnheardRemovalIsInDoubt(Checker):
    """A coordinator fails as soon as it has stored a removal, so operators start the removed host again.

    Once a member has told the coordinator of that, it must not give the addresses of that host to anybody (S10).
    """

    def __init__(self, world: World, uses: EachAddressHasOneUser, after_ms: int) -> None:
        super().__init__(world)
        self._uses = uses
        self._target = ""
        world.watch(self)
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
        if not any(
            isinstance(one, PutRound) and one.round.done and self._target in one.round.targets for one in changes
        ):
            return False
        self.world.traps.remove(self)
        self.world.disturbed()
        crash_for(self.world, host.name, SILENT_MS)
        self.world.loop.after(1, self.world.restart, name_of(self._target))
        self.world.loop.after(SILENT_MS - 1, self._stop_daemon, name_of(self._target))
        return True

    def _stop_daemon(self, name: str) -> None:
        """Its containers go on, and it cannot tell the coordinator of them."""
        if not self.world.healing:
            self.world.disturbed()
            crash_for(self.world, name, TURN_MS)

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

    def answered(self, request: Request) -> None:
        if isinstance(request.answer, Leased) and (lease := request.answer.lease).id == CLAIMANT:
            self.fail(f"{request.host} has issued {lease.address}, although the removed owner has gone on as a member")
