"""Spare addresses in runs with all features: their kernels, and services that begin and end."""

from collections.abc import Iterator, Sequence
from typing import override

from ringipam.api.cluster import Leave
from ringipam.core.durable import Change
from ringipam.features.spares import rules
from ringipam.model.address import Range
from ringipam.model.lease import SPARE, spare_id
from sim.assembly import World
from sim.checkers.holders.use import EachAddressHasOneUser, Use
from sim.faults.fault import Fault
from sim.features.feature import LEASE_MS, Feature
from sim.features.spares.daemon import Interfaces
from sim.world.host import Host
from sim.world.requests import Request


class SpareKernels(Interfaces):
    def __init__(self, world: World, uses: EachAddressHasOneUser) -> None:
        super().__init__(world, world.stream("strangers"))
        self.strangers.clear()
        self._uses = uses
        self._lease_ms: dict[str, int] = {}
        uses.sources.append(self.users)
        uses.stoppers.append(self.stop)
        uses.on_interfaces = self.on

    @override
    def lease(self, name: str, wanted: Sequence[tuple[str, str, int]]) -> None:
        """Ask for one address after the other, as the daemon does."""
        waits = any(self.world.wanted(name, holder) for holder, *_ in wanted)
        if not waits and self.world.loop.now >= self._lease_ms.get(name, 0):
            self._lease_ms[name] = self.world.loop.now + LEASE_MS
            super().lease(name, wanted[:1])

    @override
    def lost(self, name: str, addresses: set[int]) -> None:
        """The services keep them until an operator ends that."""

    @override
    def committed(self, host: Host, changes: tuple[Change, ...]) -> None:
        """A lost disk, too, changes the states."""

    @override
    def asked(self, request: Request) -> None:
        """Services end before their host leaves."""
        if isinstance(request.verb, Leave):
            self.used[request.host].clear()

    @override
    def rebooted(self, host: Host) -> None:
        if host.name in self.on:
            self.on[host.name].clear()
            self.used[host.name].clear()

    def stop(self, name: str, listed: set[tuple[str, int]]) -> None:
        """An operator stops services on addresses that the host does not list."""
        self.used[name] &= {at for holder, at in listed if holder.startswith(SPARE)}

    @override
    def configured(self, name: str, addresses: set[int]) -> None:
        for address in addresses:
            self.world.mark("a spare address is configured")
            self._uses.begins(self._use(name, address))

    def _use(self, name: str, address: int) -> Use:
        return Use("spare address", spare_id(name, 0), name, Range(address, address + 1))

    def users(self, address: int) -> Iterator[Use]:
        return (self._use(name, address) for name, on in self.on.items() if address in on)


def _service(world: World, fault: Fault, spares: SpareKernels) -> None:
    """Let a service use a spare address that is ready, or end."""
    name = fault.hosts[0]
    ready = [at for at in sorted(spares.on[name] - spares.used[name]) if spares.is_ready(name, at)]
    if fault.strength % 3 and ready:
        spares.used[name].add(ready[0])
        world.mark("a service uses a spare address")
    else:
        spares.used[name].clear()


FEATURE = Feature(
    SpareKernels,
    "service",
    "a service on a spare address begins or ends",
    _service,
    faults_max=8,
    situations=("a spare address is configured", "a service uses a spare address"),
    short=((rules, "RETRY_MS", 4_000),),
)
