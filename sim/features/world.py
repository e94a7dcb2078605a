"""All features in one world: groups, spare addresses, machines with DHCP and a second ring, beside the usual users.

The ranges are small, so that addresses run short, and whoever wants one meets those who have them. Here are the parts
of each host that the core lacks: kernels, services and DHCP servers. What operators change is a fault
(sim/faults/plans.py), so that a failing run can be shortened.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any

from ringipam.api.cluster import Leave
from ringipam.api.leases import ClaimAddress, Leased
from ringipam.core.rng import Rng
from ringipam.features.virtual.requests import GroupsToKeep, KeepGroups
from ringipam.model.address import Range
from ringipam.model.lease import group_id, spare_id
from sim.checkers.use import OFFER, EachAddressHasOneUser, Use
from sim.dhcp import Servers
from sim.operators import Operators
from sim.spares import Interfaces
from sim.strangers import NobodyGetsTheAddressOfADevice
from sim.unlucky import UnluckyUser
from sim.virtual import Kernels

if TYPE_CHECKING:
    from ringipam.core.durable import Change
    from sim.cluster import Request, World
    from sim.host import Host
    from sim.plan import Plan

RANGES = ("10.0.0.0/27", "10.0.0.0/26", "10.0.0.0/26")
SECOND_RING = 300
"""The share of seeds, in per mille, in which the last two hosts have formed a ring of their own."""
SECOND_RING_STREAM = 8_723
LEASE_MS = 2_000
"""How often a daemon asks for the addresses that it lacks."""


class GroupKernels(Kernels):
    """Also leases the addresses of groups, as they lie inside the ranges."""

    keep_ms = 200  # for the speed of the simulation

    def __init__(self, world: World, uses: EachAddressHasOneUser) -> None:
        super().__init__(world)
        self._uses = uses
        self._lease_ms: dict[str, int] = {}
        uses.sources.append(self.users)

    def answered(self, request: Request) -> None:
        super().answered(request)
        answer: Any = request.answer
        if not isinstance(request.verb, KeepGroups) or not isinstance(answer, GroupsToKeep):
            return
        now = self.world.loop.now
        if answer.unleased and now >= self._lease_ms.get(request.host, 0):
            self._lease_ms[request.host] = now + LEASE_MS
            self.world.loop.after(1, self._lease, request.host, answer.unleased)

    def _lease(self, host: str, new: list[tuple[str, int, int]]) -> None:
        for holder, address, prefix_len in new:
            if not self.world.wanted(host, holder):
                self.world.ask(host, ClaimAddress(holder, address, prefix_len, 10_000))

    def configured(self, name: str, address: int, *, is_new: bool) -> None:
        if is_new:
            self.world.mark("a group has an address")
            self._uses.begins(self._use(name, address))

    def _use(self, name: str, address: int) -> Use:
        return Use("group", group_id(self.group_of[name, address]), name, Range(address, address + 1))

    def users(self, address: int) -> Iterator[Use]:
        return (self._use(name, address) for name in self.up(address))


class SpareKernels(Interfaces):
    def __init__(self, world: World, uses: EachAddressHasOneUser) -> None:
        super().__init__(world, world.stream("strangers"))
        self.strangers.clear()
        self._uses = uses
        self._lease_ms: dict[str, int] = {}
        uses.sources.append(self.users)

    def lease(self, name: str, wanted: Sequence[tuple[str, str, int]]) -> None:
        """Ask for one address after the other, as the daemon does."""
        waits = any(self.world.wanted(name, holder) for holder, *_ in wanted)
        if not waits and self.world.loop.now >= self._lease_ms.get(name, 0):
            self._lease_ms[name] = self.world.loop.now + LEASE_MS
            super().lease(name, wanted[:1])

    def lost(self, name: str, addresses: set[int]) -> None:
        """The services keep them until an operator ends that."""

    def committed(self, host: Host, changes: tuple[Change, ...]) -> None:
        """A lost disk, too, changes the states."""

    def asked(self, request: Request) -> None:
        """Services end before their host leaves."""
        if isinstance(request.verb, Leave):
            self.used[request.host].clear()

    def stop(self, name: str, listed: set[int]) -> None:
        """An operator stops services on addresses that the host does not list."""
        self.used[name] &= listed

    def configured(self, name: str, addresses: set[int]) -> None:
        for address in addresses:
            self.world.mark("a spare address is configured")
            self._uses.begins(self._use(name, address))

    def _use(self, name: str, address: int) -> Use:
        return Use("spare address", spare_id(name, 0), name, Range(address, address + 1))

    def users(self, address: int) -> Iterator[Use]:
        return (self._use(name, address) for name, on in self.on.items() if address in on)


class DhcpServers(Servers):
    def __init__(self, world: World, uses: EachAddressHasOneUser, *names: str) -> None:
        super().__init__(world, world.stream("DHCP"), *names)
        self.networks = dict.fromkeys(names, (world.address_range,))
        self._uses = uses
        uses.sources.append(self.users)

    def told(self, answer: Leased) -> None:
        """While plans change, a server can have stopped to serve the pool."""

    def offered(self, name: str, new: dict[int, str]) -> None:
        for address, mac in new.items():
            self.world.mark("a DHCP server offers an address")
            self._uses.begins(self._use(name, address, mac))

    def _use(self, name: str, address: int, mac: str) -> Use:
        return Use(OFFER, f"machine:m{int(mac[-2:])}@{mac}", name, Range(address, address + 1))

    def users(self, address: int) -> Iterator[Use]:
        return (self._use(name, address, on[address]) for name, on in self.offers.items() if address in on)


class Features:
    def __init__(self, world: World, second_ring: tuple[str, ...]) -> None:
        world.orders = Operators(world, second_ring)
        self.uses = EachAddressHasOneUser(world)
        world.watch(self.uses)
        self.groups = GroupKernels(world, self.uses)
        self.spares = SpareKernels(world, self.uses)
        self.servers = DhcpServers(world, self.uses, *list(world.hosts)[:2])
        self.devices = NobodyGetsTheAddressOfADevice(world, self.uses)
        UnluckyUser(world, self.uses)
        world.features = self


def second_ring(plan: Plan) -> tuple[str, ...]:
    """The hosts that form a second ring, if there is one."""
    exists = plan.features and plan.hosts > 3 and Rng(plan.seed ^ SECOND_RING_STREAM).chance(SECOND_RING)
    last = (f"h{plan.hosts - 1}", f"h{plan.hosts}") if exists else ()
    return tuple(name for name in last if name not in plan.without)
