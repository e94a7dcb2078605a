"""Every lease that a user was told of is on the disk until the user releases it."""

from typing import override

from ringipam.api.leases import LeaseList, Leases
from ringipam.core.durable import Change, PutLease, PutRegistration
from ringipam.model.lease import Lease
from sim.checkers.base import Checker, containers
from sim.world.cluster import BareWorld
from sim.world.host import Host
from sim.world.requests import Request, frees, releases


class AcknowledgedIsDurable(Checker):
    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._acknowledged: dict[str, dict[str, Lease]] = {}  # host → its leases by number
        self._durable: set[str] = set()
        """All leases that were ever durable, as one may be released before a list that contains it is read."""

    @override
    def asked(self, request: Request) -> None:
        """Once a release is requested, the lease may exist or not."""
        if releases(request.verb):
            mine = self._acknowledged.get(request.host, {})
            for lease in list(mine.values()):
                if frees(request.verb, lease):
                    del mine[lease.lease]

    @override
    def answered(self, request: Request) -> None:
        host = self.world.hosts[request.host]
        for lease in (leased.lease for _, leased in containers(request)):
            known = host.disk.durable.register.get(lease.at)  # where an address for a device is
            if lease.lease not in host.disk.durable.leases and (known is None or known.lease.lease != lease.lease):
                self.fail(f"{host.name} told of {lease.address} for {lease.id} before it was durable")
            if not self.world.releasing(request.host, lease):
                self._acknowledged.setdefault(host.name, {})[lease.lease] = lease
        match request.answer:
            case LeaseList(leases, _) if releases(request.verb):
                for lease in leases:
                    if lease.lease in host.disk.durable.leases:
                        self.fail(f"{host.name} told that {lease.address} was released before that was durable")
            case LeaseList(leases, _) if isinstance(request.verb, Leases):
                for lease in leases:
                    if lease.lease not in self._durable:
                        self.fail(f"{host.name} lists {lease.address} for {lease.id}, which was never durable")

    @override
    def wiped(self, host: Host) -> None:
        mine = self._acknowledged.get(host.name, {})
        for number in [number for number in mine if number not in host.disk.durable.leases]:
            del mine[number]

    @override
    def committed(self, host: Host, changes: tuple[Change, ...]) -> None:
        self._durable.update(change.lease.lease for change in changes if type(change) is PutLease)
        self._durable.update(change.registration.lease.lease for change in changes if type(change) is PutRegistration)
        self._look(host)

    @override
    def restarted(self, host: Host) -> None:
        self._durable.update(host.disk.durable.leases)
        self._durable.update(change.lease.lease for change in host.disk.durable.register.values())
        self._look(host)

    def _look(self, host: Host) -> None:
        disk, mine = host.disk.durable, self._acknowledged.get(host.name, {})
        for number, lease in list(mine.items()):
            change = disk.register.get(lease.at)
            if change is not None and change.lease.lease == number:
                del mine[number]  # all hosts know it now
            elif number not in disk.leases:
                self.fail(f"{host.name} lost the lease {number} it had confirmed to {lease.id}")
