"""Operators who add a range in strict runs, and then drain and restore ranges, also during partitions and crashes."""

from typing import override

from ringipam.api.leases import Allocate
from ringipam.core.durable import Change, PutLease
from ringipam.core.events import Effect, Event
from ringipam.features.retiring.requests import MarkRange
from ringipam.model.address import parse_cidr
from ringipam.model.closed import DRAINING
from sim.assembly import World
from sim.checkers.base import Checker, restores
from sim.checkers.offered import closed
from sim.faults.fault import ring_everywhere
from sim.features.feature import Feature
from sim.world.host import Host

CHANCE = 300
"""In how many of a thousand strict runs the cluster moves."""
PAUSE_MS = 8_000
NEW = parse_cidr("10.103.0.0/27")
DRAINED = "a host issues an address while it knows a draining range"


class DrainingRangeIsSpared(Checker):
    """A host that knows of a drain gives no address of that range to a request that names no smaller subnet."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._known: set[str] = set()

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        for lease in (change.lease for change in changes if isinstance(change, PutLease)):
            is_new = lease.lease not in self._known and not restores(changes)
            self._known.add(lease.lease)
            verbs = self.world.asked_for(host.name, lease.id) if is_new and closed(host) else ()
            if verbs and all(isinstance(verb, Allocate) for verb in verbs):
                self.world.mark(DRAINED)
                if lease.block in closed(host):
                    self.fail(f"{host.name} gave {lease.address} to {lease.id}, although {lease.block} is draining")


class Movers:
    def __init__(self, world: World, until_ms: int) -> None:
        self._world = world
        self._until_ms = until_ms
        self._rng = world.stream("moving to another range")
        self.is_drawn = self._rng.chance(CHANCE)

    def act(self) -> None:
        """Add the new range until a host knows it. Then change the state of one range, on one host or on two."""
        world, rng = self._world, self._rng
        if world.loop.now >= self._until_ms:
            return
        world.act_after(1 + rng.below(2 * PAUSE_MS), self.act)
        up = [host for host in world.orders.staying() if host.up and host.peer is not None and host.has_ring]
        for host in rng.shuffled(up)[: 2 if rng.chance(200) else 1]:
            assert host.peer is not None
            if NEW in host.peer.ranges:
                whole = rng.pick(list(closed(host)) or (world.address_range, world.address_range, NEW))
                world.ask(host.name, MarkRange(whole, None if whole in closed(host) else DRAINING))
            elif not world.healing and ring_everywhere(world):
                world.orders.add(host.name, NEW)


def _move(world: World, seed: int, begin_ms: int, until_ms: int) -> None:
    if world.strict and (movers := Movers(world, until_ms)).is_drawn:
        world.watch(DrainingRangeIsSpared(world))
        world.loop.after(begin_ms - world.loop.now, movers.act)


FEATURE = Feature(lambda *_: None, users=_move)
