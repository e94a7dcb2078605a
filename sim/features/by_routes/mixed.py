"""Containers whose addresses are unique by routes, in runs with all features, and a range that is added over them.

Routes reach all hosts at once here. Which of two hosts keeps an address is the property in test_tickets.py.
"""

from ringipam.api.leases import Release
from ringipam.features.by_routes.requests import RecordLease
from ringipam.model.address import Range, parse_cidr
from ringipam.model.lease import TICKET
from sim.assembly import World
from sim.checkers.holders.use import EachAddressHasOneUser
from sim.faults.fault import Fault
from sim.features.feature import Feature

NETWORK = parse_cidr("10.103.0.0/28")
CONTAINERS = 4
LIFE_MS = 20_000
"""Half of the containers end within this time. The others stay."""
ADDING_MS = 60
"""Containers start within this time, which is about as long as it takes to add a range."""


class Routes:
    def __init__(self, world: World, uses: EachAddressHasOneUser) -> None:
        self._world = world
        self._uses = uses
        self._rng = world.stream("routes")
        self._chosen: set[int] = set()

    def strike(self, fault: Fault) -> None:
        """Start some containers. Meanwhile, an operator may hand their network to the ring."""
        if fault.strength % 3 == 0:
            self._world.orders.add(fault.hosts[0], NETWORK)
        for number in range(CONTAINERS):
            self._world.loop.after(1 + self._rng.below(ADDING_MS), self._start, f"routed-{fault.at_ms}-{number}", fault)

    def _start(self, holder: str, fault: Fault) -> None:
        world = self._world
        hosts = [host.name for host in world.orders.staying() if host.up and host.has_ring]
        address = self._rng.between(NETWORK.issuable.start, NETWORK.issuable.end - 1)
        if hosts and address not in self._chosen and not any(self._uses.users(Range(address, address + 1))):
            self._chosen.add(address)
            name = self._rng.pick(hosts)
            world.ask(name, RecordLease("", holder, address, NETWORK.prefix_len, "container", {TICKET: "1"}))
            if self._rng.chance(500):
                world.loop.after(1 + self._rng.below(LIFE_MS), world.ask, name, Release(holder))


FEATURE = Feature(
    Routes,
    "routed",
    "containers get addresses that are unique by routes, and a range may be added over them",
    lambda world, fault, routes: routes.strike(fault),
    faults_max=2,
)
