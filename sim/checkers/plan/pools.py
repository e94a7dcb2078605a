"""A host issues nothing that the address plan forbids, as far as the host knows it."""

from typing import override

from ringipam.core.durable import Change, PutLease, PutRegistration
from ringipam.core.events import Effect, Event
from ringipam.model.lease import LASTING, Lease
from ringipam.model.plan import read_documents
from sim.checkers.base import Checker, restores
from sim.world.cluster import BareWorld
from sim.world.host import Host


class PoolsAreRespected(Checker):
    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._known: set[str] = set()

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        for change in changes:
            lease = change.lease if isinstance(change, PutLease) else None
            if isinstance(change, PutRegistration) and change.registration.held:
                lease = change.registration.lease
            if lease is not None and lease.lease not in self._known:
                self._known.add(lease.lease)
                if host.peer is not None and lease.host == host.name and not restores(changes):
                    self._check(host, lease)

    def _check(self, host: Host, lease: Lease) -> None:
        assert host.peer is not None
        for name, pool in read_documents(host.peer.shared.contents).pool.items():
            if lease.at not in pool.subnet.range:
                continue
            shown = f"{host.name} gave {lease.address} of the pool {name} to {lease.id}"
            if pool.hosts and not {*pool.hosts} & {*host.settings.tags}:
                self.fail(f"{shown}, which is for the hosts {pool.hosts}")
            if lease.class_ == "static" or lease.class_ in LASTING:  # it may have been claimed
                continue
            if not pool.managed or any(lease.at in excluded for excluded in pool.excluded):
                self.fail(f"{shown}, which is withheld")
            if not pool.subnet.range.covers(lease.block.range):
                self.fail(f"{shown}, who asked for {lease.subnet}")
