"""Routes and tunnels lead to peers. Two hosts of one name stay apart, and a host that has lost its disk stays one."""

from dataclasses import replace

import pytest
from support.holders import leased
from support.verbs import OBSERVER, answer, lose_disk, until, warnings

from ringipam.api.cluster import Prime
from ringipam.api.leases import Allocate
from ringipam.core.wire.members import Tunnel
from ringipam.errors import NotReadyError
from ringipam.features.routes.requests import FindRoutes, SwitchTunnels, TellTunnel
from sim.assembly import World

pytestmark = pytest.mark.feature("routes")
FIRST, SECOND = "debian.00000000bee1", "debian.00000000bee2"


def ring(peers: dict[str, str], *, tunnels: bool = True, copies: int = 2) -> World:
    """Three hosts that keep routes. `peers` has the ids of those that are not called as in the world."""
    world = World(hosts=3, copies=copies, start=False, checked=False)
    for name, host in world.hosts.items():
        peer = peers.get(name, host.settings.peer)
        host.settings = replace(host.settings, peer=peer, routes="direct", tunnels=tunnels)
        host.start()
    answer(world, "h1", Prime(10_000))
    world.run_for(4_000)
    return world


def ring_with_namesakes(*, tunnels: bool = True) -> World:
    world = ring({"h2": FIRST, "h3": SECOND}, tunnels=tunnels)
    until(world, lambda: "two hosts are called debian" in warnings(world, "h1"), 20_000, 500)
    return world


def container_on(world: World, host: str) -> int:
    address = leased(answer(world, host, Allocate("web", None, 5_000))).at
    world.run_for(3_000)
    return address


def leads_to(world: World, host: str, address: int) -> str:
    """Return the peer to which a host sends packets for an address."""
    found = answer(world, host, FindRoutes())
    routes = {owner.prefix: owner.peer for owner in found.others}
    routes |= dict.fromkeys(found.own, world.hosts[host].settings.peer)
    return routes[min((prefix for prefix in routes if address in prefix.range), key=lambda prefix: prefix.size)]


def tunnels(world: World, host: str) -> dict[str, tuple[str, ...]]:
    """Return the peers to which a host wants tunnels, with their former peers."""
    return {other.peer: other.former for other in answer(world, host, FindRoutes()).tunnels.hosts}


def test_two_hosts_of_one_name_get_tunnels_to_each_other_and_from_the_rest() -> None:
    world = ring({"h2": FIRST, "h3": SECOND})

    assert tunnels(world, "h1").keys() == {FIRST, SECOND}
    assert tunnels(world, "h2").keys() == {world.hosts["h1"].settings.peer, SECOND}


def test_the_containers_of_a_stopped_daemon_do_not_move_to_another_host_of_its_name() -> None:
    """The other host would also offer these prefixes to its routing daemon, with --routes export."""
    world = ring_with_namesakes()
    address = container_on(world, "h3")

    world.crash("h3")
    until(world, lambda: answer(world, "h1", FindRoutes()).silent == {SECOND}, 60_000, 500)
    world.run_for(3_000)

    assert [leads_to(world, host, address) for host in ("h1", "h2")] == [SECOND, SECOND]
    assert tunnels(world, "h1") == {FIRST: (), SECOND: ()}


def test_one_of_two_hosts_of_one_name_keeps_its_containers_after_a_lost_disk() -> None:
    world = ring_with_namesakes()
    address = container_on(world, "h3")

    successor, third = "debian.00000000bee3", world.hosts["h3"]
    world.crash("h3")
    world.lose_disk(third, OBSERVER)
    third.settings = replace(third.settings, peer=successor)
    world.restart("h3")
    world.run_for(30_000)

    assert [leads_to(world, host, address) for host in world.hosts] == [successor] * 3
    assert tunnels(world, "h1") == {FIRST: (), successor: (SECOND,)}


@pytest.mark.parametrize("copies", [0, 2])
def test_a_host_that_has_lost_its_disk_has_one_tunnel_and_none_to_itself(copies: int) -> None:
    world = ring({}, copies=copies)
    address = container_on(world, "h3")
    first, second, former = (host.settings.peer for host in world.hosts.values())

    lose_disk(world, "h3", run_ms=30_000)

    successor = world.hosts["h3"].settings.peer
    assert leads_to(world, "h1", address) == successor
    assert tunnels(world, "h1") == {second: (), successor: (former,)}
    assert tunnels(world, "h3").keys() == {first, second}


def test_the_containers_of_a_former_peer_stay_with_the_successor_while_its_daemon_is_stopped() -> None:
    world = ring({})
    address = container_on(world, "h3")
    lose_disk(world, "h3", run_ms=30_000)
    successor = world.hosts["h3"].settings.peer

    world.crash("h3")
    until(world, lambda: successor in answer(world, "h1", FindRoutes()).silent, 60_000, 500)

    assert leads_to(world, "h1", address) == successor


@pytest.mark.parametrize(("broken", "working", "named"), [("h2", "h3", FIRST), ("h3", "h2", SECOND)])
def test_tunnels_stay_off_if_either_host_of_one_name_has_none(broken: str, working: str, named: str) -> None:
    world = ring({"h2": FIRST, "h3": SECOND}, tunnels=False)
    request = world.ask("h1", SwitchTunnels("on", 5_000))
    world.run_for(1_000)
    switch = answer(world, "h1", FindRoutes()).tunnels.switch

    for host in "h1", working:
        answer(world, host, TellTunnel(Tunnel(switch, 6783, host.encode() * 16)))
    answer(world, broken, TellTunnel(Tunnel(switch, 6783, problem="no WireGuard")))
    until(world, lambda: not request.open, 10_000)

    assert isinstance(request.answer, NotReadyError)
    assert f"{named} has no tunnel (no WireGuard)" in request.answer.message
