"""Machines in runs with all features: two DHCP servers, and operators who add and remove machines."""

from collections.abc import Iterator
from typing import override

from ringipam.api.cluster import Apply
from ringipam.api.leases import Leased
from ringipam.core.rng import Rng
from ringipam.features.machines.requests import AddressMachine, AssociateMachine, PutMachine, RemoveMachine
from ringipam.model.address import Range, address_text
from sim.assembly import World
from sim.checkers.holders.use import OFFER, EachAddressHasOneUser, Use
from sim.faults.fault import Fault
from sim.faults.situations import OVERLAPS
from sim.features.feature import TIMEOUT_MS, Feature, in_turn
from sim.features.machines.daemon import POOL, Servers
from sim.features.machines.hardware import mac_of, machine_with
from sim.features.machines.technicians import Technicians
from sim.world.host import Host
from sim.world.requests import Request

MACHINES = 4
TECHNICIANS = 300
"""The share of seeds, in per mille, in which the hardware of two further machines is replaced again and again."""
TECHNICIANS_STREAM = 1_375
REPORTED_MS = 4_000
"""By then, a host has told others of a conflict."""


class DhcpServers(Servers):
    def __init__(self, world: World, uses: EachAddressHasOneUser) -> None:
        names = list(world.hosts)[:2]
        super().__init__(world, world.stream("DHCP"), *names)
        self.networks = dict.fromkeys(names, (world.address_range,))
        self.uses = uses
        self._clients: dict[int, Use] = {}
        """Address → its last offer. A run is shorter than the time for which a machine keeps what it was offered."""
        self._pool: Range | None = world.address_range.range
        """The addresses that all plans have served by DHCP."""
        self._known_ms: dict[tuple[str, str, int], int] = {}
        """Server, container, and an address that both have → since when the host of the container knows that."""
        self._restarted: dict[str, Use] = {}
        """Server → the container because of which it was restarted."""
        uses.sources.append(self.users)
        uses.promises.append(self._promised)
        self.hardware.is_excused = self._may_go_back

    @override
    def asked(self, request: Request) -> None:
        if isinstance(request.verb, Apply) and self._pool is not None:
            pool = request.verb.plan.pool.get(POOL)
            self._pool = self._pool.intersect(pool.subnet.range) if pool is not None else None

    @override
    def rebooted(self, host: Host) -> None:
        self.offers.get(host.name, {}).clear()

    def _promised(self, host: Host) -> dict[int, str]:
        """A machine that was removed goes on to use its address (S38)."""
        world, ring = self.world, host.disk.durable.meta.get("cluster")
        is_in_doubt = self.uses.lapses or world.doubts.copies or world.clocks_stepped
        if self._pool is None or (is_in_doubt and not world.strict):
            return {}
        return {
            address: f"DHCP client {use.holder}"
            for address, use in self._clients.items()
            if address in self._pool and self.uses.ring_of(use) == ring
        }

    def _may_go_back(self, server: str, address: int) -> bool:
        """Whether a server, or the owner of an address, can have forgotten a change of hardware."""
        doubts = self.world.doubts
        is_of_twins = server in doubts.copies or (bool(doubts.copies) and doubts.excuses_lease(address))
        return is_of_twins or any(
            address in lapse.addresses or (server in lapse.hosts and not self.uses.heard(lapse.noticed_ms, server))
            for lapse in self.uses.lapses
        )

    @override
    def machine_leased(self, answer: Leased) -> None:
        """While plans change, a server can have stopped to serve the pool."""

    @override
    def is_restarted(self, name: str) -> bool:
        """Somebody restarts a server, as one of its machines has the address of a container."""
        if name in self._restarted:
            return False
        world, now = self.world, self.world.loop.now
        for address in self.offers[name]:
            for use in self._known_beside(name, address):
                since_ms = max(self._known_ms.setdefault((name, use.holder, address), now), world.calm_since)
                here = world.hosts[name].disk.durable.documents
                there = world.hosts[use.host].disk.durable.documents
                if now >= since_ms + REPORTED_MS and here == there:
                    self._restarted[name] = use
                    return True
        return False

    def _known_beside(self, name: str, address: int) -> Iterator[Use]:
        """The containers and blocks with an address whose hosts can tell a server that its machine has it too (S30)."""
        here = self.world.hosts[name].disk.durable
        for use in self.uses.users(Range(address, address + 1)):
            if use.lease is not None and use.host and (host := self.world.hosts[use.host]).up and not host.fenced:
                there, member = host.disk.durable, here.members.get(host.settings.peer)
                knows = use.lease.lease in there.leases and there.register.get(address) == here.register.get(address)
                if knows and member is not None and not member.standing.gone:
                    yield use

    @override
    def offered(self, name: str, new: dict[int, str]) -> None:
        for address, mac in new.items():
            known = self._restarted.get(name)
            if known is not None and any(use == known for use in self._known_beside(name, address)):
                self.fail(f"{name} offers {address_text(address)} again, although the {known} has it")
            self.world.mark("a DHCP server offers an address")
            self._clients[address] = self._use(name, address, mac)
            self.uses.begins(self._clients[address])

    def _use(self, name: str, address: int, mac: str) -> Use:
        return Use(OFFER, f"machine:{machine_with(mac)}@{mac}", name, Range(address, address + 1))

    def users(self, address: int) -> Iterator[Use]:
        return (self._use(name, address, on[address]) for name, on in self.offers.items() if address in on)


def _machine(world: World, fault: Fault, servers: DhcpServers) -> None:
    """Add a machine and allocate its address, replace its hardware, remove it, or give it a floating address."""
    name, number = fault.hosts[0], fault.for_ms % MACHINES
    machine, kind = f"m{number}", fault.strength % 6
    if kind == 0:
        world.ask(name, RemoveMachine(machine))
    elif kind == 1:
        held = servers.uses.held("user:ann")
        if held:
            world.ask(name, AssociateMachine(machine, held[0].span.start, on=fault.for_ms % 3 > 0))
    else:
        address = AddressMachine(machine, "metal", TIMEOUT_MS)
        in_turn(world, name, PutMachine(machine, mac_of(number, fault.strength % 2)), address)
        world.loop.after(1_000, world.ask, fault.hosts[-1], address)


def _technicians(world: World, seed: int, since_ms: int, until_ms: int) -> None:
    is_drawn = Rng(seed ^ TECHNICIANS_STREAM).chance(TECHNICIANS)
    if world.damage == OVERLAPS if world.keeps_assumptions else is_drawn:
        Technicians(world, range(MACHINES, MACHINES + 2), POOL, since_ms, until_ms)


FEATURE = Feature(
    DhcpServers,
    "machine",
    "a machine is added, replaced or removed",
    _machine,
    faults_max=8,
    situations=("a DHCP server offers an address",),
    early_faults=2,
    users=_technicians,
)
