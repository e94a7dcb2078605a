"""Every lease lies inside the ranges that its host possesses, or is known to be in doubt.

In doubt are leases of a fenced host, leases under a recorded conflict, and leases that a host kept when it rejoined,
until it possesses their addresses again.
"""

from typing import override

from ringipam.core.durable import BeginAnew, Change, DropConflict, PutConflict, PutLease, PutMeta, PutTokens
from ringipam.core.events import Effect, Event
from ringipam.model.lease import BLOCK, Lease
from sim.checkers.base import Checker, restored
from sim.world.cluster import BareWorld
from sim.world.host import Host


class LeasesInsidePossession(Checker):
    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._carried: dict[str, set[str]] = {}
        self._begins_anew: set[str] = set()
        """Hosts that take a new identity with the pending commit. Their effects before that are dropped."""
        self._fenced: dict[str, bool] = {}
        self._conflicts: dict[str, dict[tuple[int, int], None]] = {}

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        if host.name in self._begins_anew:
            return
        back = restored(changes)
        self._carried.setdefault(host.name, set()).update(back)
        for change in changes:
            match change:
                case PutMeta("fenced", reason):
                    self._fenced[host.name] = bool(reason)
                case PutConflict(conflict):
                    self._conflicts[host.name][conflict.start, conflict.end] = None
                case DropConflict(start, end):
                    del self._conflicts[host.name][start, end]
                case BeginAnew():
                    self._carried[host.name] = back | (set(host.peer.leases) if host.peer is not None else set())
                    self._begins_anew.add(host.name)
                    return
                case _:
                    pass
        if any(type(change) is PutTokens for change in changes):
            self._look_at_all(host)
        for change in changes:
            if type(change) is PutLease:
                self._look(host, change.lease)

    @override
    def wiped(self, host: Host) -> None:
        """Leases that reappear with an old disk may lie in ranges that were granted away since."""
        self._carried[host.name] = set(host.disk.durable.leases)

    @override
    def restarted(self, host: Host) -> None:
        self._begins_anew.discard(host.name)
        # A host that starts for the first time has leases only if it runs from a copy of another's disk.
        self._carried.setdefault(host.name, set(host.disk.durable.leases))
        self._fenced[host.name] = bool(host.fenced)
        self._conflicts[host.name] = dict.fromkeys(host.disk.durable.conflicts)
        self._look_at_all(host)

    def _look_at_all(self, host: Host) -> None:
        assert host.peer is not None
        for lease in host.peer.leases.values():
            self._look(host, lease)

    def _look(self, host: Host, lease: Lease) -> None:
        assert host.peer is not None
        ring, carried = host.peer.ring, self._carried.get(host.name, set())
        # A lease is unique by routes until a range is added over it. A host can hear of the range in a greeting, before
        # it hears who owns the addresses (strict seed 1864). The lease is judged as soon as the host knows an owner.
        if lease.ticket and not (ring is not None and ring.at(lease.at).owner):
            return
        if ring is not None and ring.at(lease.at).owner == host.settings.peer:
            carried.discard(lease.lease)
        elif (
            not self._fenced[host.name]
            and lease.lease not in carried
            and not any(start <= lease.at < end for start, end in self._conflicts[host.name])
        ):
            self.fail(f"{host.name} leases {lease.address} to {lease.id} outside what it possesses")
        if lease.class_ == BLOCK and ring is not None and not self._fenced[host.name] and lease.lease not in carried:
            me = host.settings.peer
            if any(claim.writer == me != claim.owner for _, _, claim in ring.segments(*lease.block.range)):
                self.fail(f"{host.name} gave a part of {lease.subnet} away, which {lease.id} leases as a block")
