"""Joins of rings are commutative, associative and idempotent, and never go back (docs/design/ownership.md, "The
ring")."""

from typing import override

from ringipam.core.durable import Change, PutTokens
from ringipam.core.events import Effect, Event
from ringipam.core.ring.ring import Ring
from sim.checkers.base import Checker
from sim.world.cluster import BareWorld
from sim.world.host import Host

EVERY = 40
"""The number of ring changes between two checks, each of which joins three rings in every order."""


class RingsJoinInAnyOrder(Checker):
    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._changes = 0
        self._last: dict[str, Ring] = {}

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        for change in changes:
            if type(change) is PutTokens:
                self._changes += 1
                if self._changes % EVERY == 0:
                    self._look(host)

    @override
    def crashed(self, host: Host) -> None:
        self._last.pop(host.name, None)

    def _look(self, host: Host) -> None:
        peers = [other.peer for other in self.world.hosts.values() if other.peer is not None and other is not host]
        assert host.peer is not None
        same = [p for p in peers if p.cluster == host.peer.cluster and p.ring is not None]
        assert host.peer.ring is not None
        rings = [host.peer.ring, *(p.ring for p in same[:2] if p.ring is not None)]
        while len(rings) < 3:
            rings.append(rings[0])
        own, second, third = rings
        there = _joined(_joined(own, second), third)
        there.check()
        if there != _joined(third, _joined(second, own)):
            self.fail(f"the ring of {host.name} and two others join to different rings in different orders")
        if _joined(there, own) != there or _joined(own, there) != there:
            self.fail(f"the ring of {host.name} is not contained in its join with others")
        last = self._last.get(host.name)
        if last is not None and _joined(own, last) != own:
            self.fail(f"the ring of {host.name} went back behind what it was before")
        self._last[host.name] = _copied(own)


def _copied(ring: Ring) -> Ring:
    return Ring.from_tokens(ring.address_range, ring.tokens())


def _joined(first: Ring, second: Ring) -> Ring:
    """The join as a new ring."""
    ring = _copied(first)
    ring.join(second.segments())
    return ring
