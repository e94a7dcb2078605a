"""Repeated requests for the same id and subnet return the same lease while it is held, even after a crash."""

from typing import override

from ringipam.api.leases import Allocate
from ringipam.core.durable import Change, DropLease, PutLease
from ringipam.core.events import Effect, Event
from ringipam.model.address import family_of
from ringipam.model.lease import Lease
from sim.checkers.base import Checker, containers, handed_over
from sim.world.cluster import BareWorld
from sim.world.host import Host
from sim.world.requests import Request, frees, releases

NETWORK = "network"
"""The label for the interface of a container."""

Key = tuple[str, int, int, str]
"""An id, the start and length of a subnet, and an interface. Each combination can have a lease of its own."""


class SameAnswerAgain(Checker):
    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._returned: dict[tuple[str, str, str, str], Lease] = {}  # host, id, subnets and network → lease

    @override
    def asked(self, request: Request) -> None:
        if releases(request.verb):
            for key, lease in list(self._returned.items()):
                if key[0] == request.host and frees(request.verb, lease):
                    del self._returned[key]

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        if numbers := handed_over(changes):
            self._returned = {key: lease for key, lease in self._returned.items() if lease.lease not in numbers}

    @override
    def wiped(self, host: Host) -> None:
        kept = host.disk.durable.leases
        for key in [key for key, lease in self._returned.items() if key[0] == host.name and lease.lease not in kept]:
            del self._returned[key]

    @override
    def answered(self, request: Request) -> None:
        for verb, lease in ((verb, leased.lease) for verb, leased in containers(request)):
            if isinstance(verb, Allocate) and not self.world.releasing(request.host, lease):
                self._compare(request, verb, lease)

    def _compare(self, request: Request, verb: Allocate, lease: Lease) -> None:
        # Once an IPv4 range was added, a request without a subnet means that range.
        first = verb.subnet or f"any of IPv{family_of(lease.at)}"
        subnets = " or ".join(map(str, (first, *(source.subnet for source in verb.instead))))
        key = (request.host, verb.id, subnets, verb.labels.get(NETWORK, ""))
        shared = [
            other
            for other, returned in self._returned.items()
            if returned.lease == lease.lease and other[:3] == key[:3]
        ]
        if verb.same and any(other[3] not in ("", key[3]) for other in shared):
            self.fail(f"{request.host} gave two interfaces of {verb.id} one address, {lease.address}")
        before = self._returned.setdefault(key, lease)
        if before.lease != lease.lease:
            self.fail(f"{request.host} gave {verb.id} a second lease ({lease.address}) in the same subnet")


class OneAllocationEach(Checker):
    """An id has at most one allocated lease in each subnet of a host, however often requests are repeated."""

    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._held: dict[str, dict[Key, str]] = {}  # host → id and subnet → lease
        self._keys: dict[str, Key] = {}  # lease → id and subnet

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        for change in changes:
            if type(change) is PutLease:
                self._put(host, change.lease)
            elif type(change) is DropLease:
                key = self._keys.pop(change.lease, None)
                if key is not None:
                    self._held[host.name].pop(key, None)

    @override
    def crashed(self, host: Host) -> None:
        self._held[host.name] = {}
        for lease in host.disk.durable.leases.values():
            self._put(host, lease)

    @override
    def wiped(self, host: Host) -> None:
        self.crashed(host)

    def _put(self, host: Host, lease: Lease) -> None:
        if lease.class_ != "container":
            return
        key = (lease.id, int(lease.subnet.network_address), lease.subnet.prefixlen, lease.labels.get(NETWORK, ""))
        self._keys[lease.lease] = key
        before = self._held.setdefault(host.name, {}).setdefault(key, lease.lease)
        if before != lease.lease:
            self.fail(f"{host.name} leases {lease.address} to {lease.id}, who holds an address of {lease.subnet}")
