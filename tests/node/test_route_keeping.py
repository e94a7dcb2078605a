"""The parts of a daemon that keep routes and tunnels, with a simulated ring as their node."""

from dataclasses import replace
from types import SimpleNamespace

import trio
from support.verbs import answer

from ringipam.api.cluster import Prime
from ringipam.api.leases import Allocate, Leases
from ringipam.core.wire.members import Tunnel
from ringipam.features.routes.entries import Entries
from ringipam.features.routes.observers import Observers
from ringipam.features.routes.requests import FindRoutes, TellTunnel
from ringipam.features.routes.tunnel_addresses import OwnAddresses
from ringipam.model.lease import STATIC, TUNNEL, VIA
from sim.assembly import World

NO_INTERFACE = 0


class SimulatedNode:
    """h1 of a ring with tunnels."""

    def __init__(self) -> None:
        self.world = World(hosts=2, start=False, checked=False)  # the checkers know no release by a daemon
        for host in self.world.hosts.values():
            host.settings = replace(host.settings, routes="direct", tunnels=True)
            host.start()
        answer(self.world, "h1", Prime(10_000))
        self.world.run_for(4_000)

    async def ask(self, verb):
        return answer(self.world, "h1", verb)


def test_a_host_keeps_its_address_in_the_tunnel_while_the_interface_is_missing() -> None:
    node = SimulatedNode()
    places = answer(node.world, "h1", FindRoutes()).tunnels.places
    whole, span = places[0]
    lease = answer(node.world, "h1", Allocate(TUNNEL, whole, 5_000, STATIC, {VIA: TUNNEL}, span)).lease
    addresses = OwnAddresses(node, netlink=None)

    def leased() -> list[int]:
        return [lease.at for lease in answer(node.world, "h1", Leases(TUNNEL, own=True)).leases]

    trio.run(addresses.keep, NO_INTERFACE, places)
    assert (leased(), addresses.present, addresses.problem) == ([lease.at], (), "")

    trio.run(addresses.keep, NO_INTERFACE, ())
    assert leased() == []

    trio.run(addresses.keep, NO_INTERFACE, places)
    assert leased() == []


def test_a_change_that_is_undone_still_outdates_the_plan() -> None:
    """`ringipam tunnels` may have applied the change between two rounds."""
    node = SimulatedNode()
    host = SimpleNamespace(node=node, config=SimpleNamespace(peers=()), table=SimpleNamespace(netlink=None))
    observers = Observers(host, Entries("h1", table=None), on_moved=lambda _: None, wake=lambda: None)
    switch = answer(node.world, "h2", FindRoutes()).tunnels.switch

    def observe(problem: str):
        answer(node.world, "h2", TellTunnel(Tunnel(switch, 6783, b"h2" * 16, problem=problem)))
        node.world.run_for(2_000)
        trio.run(lambda: observers.ask(is_telling=False))
        return observers.answers.ring, observers.version

    ring, version = observe("")
    assert observe("") == (ring, version)

    observe("another program has the port")
    later_ring, later_version = observe("")

    assert later_ring == ring
    assert later_version != version
