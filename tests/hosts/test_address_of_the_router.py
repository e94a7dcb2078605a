"""No host puts the address of its router on an interface for CNI, and a host that has done so for Docker warns."""

from collections.abc import Callable
from functools import partial

import pytest
from daemons import until, warnings
from lab import Lab, run
from pods import PLUGINS, add_pod

from ringipam.host.routers import taken_routers
from ringipam.kernel.addresses import Interface
from ringipam.kernel.namespaces import inside
from ringipam.model.address import parse_address
from ringipam.runtimes.cni.uplinks import Uplinks

LAN, ROUTER = "192.168.77.0/24", "192.168.77.254"
CARD, BRIDGE = 2, 3


@pytest.mark.root
@pytest.mark.long
@pytest.mark.needs("ip", str(PLUGINS / "ptp"))
def test_only_a_main_plugin_that_leaves_the_router_its_address_gets_it_as_gateway(make_lab: Callable[..., Lab]) -> None:
    (host,) = make_lab(1, LAN).hosts
    host.launch("--init", "alone", "--docker-api", "none")
    host.cli("prime")
    run(*host.inside, "ip", "route", "add", "default", "via", ROUTER)  # after the daemon has read the routes
    ipam = {"subnet": LAN, "gateway": ROUTER}

    for main in {"type": "ptp"}, {"type": "bridge", "isGateway": True}:
        refused = add_pod(host, main, ipam)
        assert (refused["code"], f"{ROUTER} is a router of this host" in refused["msg"]) == (7, True)
    assert host.view("leases")["leases"] == []
    assert add_pod(host, {"type": "macvlan", "master": "br0"}, ipam)["ips"][0]["gateway"] == ROUTER
    assert ROUTER not in run(*host.inside, "ip", "address")


@pytest.mark.root
@pytest.mark.needs("ip")
def test_a_next_hop_counts_in_every_table_and_as_any_hop_of_a_route(make_lab: Callable[..., Lab]) -> None:
    (host,) = make_lab(1).hosts
    routes = """
        route add default nexthop via 192.168.77.250 nexthop via 192.168.77.251
        route add default via 192.168.77.252 table 1000
        route add 10.32.0.0/24 via 192.168.77.2 proto 201
        route add 198.51.100.1 via 192.168.77.250
        route add ::/0 via fe80::1 dev br0
    """
    run(*host.inside, "ip", "-batch", "-", input_text=routes)
    routers = ["192.168.77.250", "192.168.77.251", "192.168.77.252"]

    def is_next_hop(address: str) -> bool:
        return inside(host.namespace, partial(Uplinks().is_next_hop, parse_address(address)))

    assert list(filter(is_next_hop, [*routers, "192.168.77.2", "198.51.100.1", "fe80::1"])) == routers


@pytest.mark.root
@pytest.mark.long
@pytest.mark.needs("ip")
def test_status_warns_while_a_bridge_has_the_address_of_the_router(make_lab: Callable[..., Lab]) -> None:
    (host,) = make_lab(1).hosts
    run(*host.inside, "ip", "route", "add", "default", "via", ROUTER)
    host.launch("--init", "alone", "--docker-api", "none")

    run(*host.inside, "ip", "link", "add", "br-docker", "type", "bridge")
    run(*host.inside, "ip", "address", "add", f"{ROUTER}/24", "dev", "br-docker")
    until("status warns", lambda: f"the address of its router, {ROUTER}, on br-docker" in warnings(host))

    run(*host.inside, "ip", "link", "delete", "br-docker")
    until("the warning ends", lambda: "its router" not in warnings(host))


def test_a_host_that_has_the_address_on_the_network_of_the_router_is_the_router() -> None:
    router = parse_address(ROUTER)
    on_bridge = Interface(BRIDGE, router, 24)
    beside = [Interface(CARD, router - 1, 24), on_bridge]
    instead = [Interface(CARD, router, 24), on_bridge]

    assert taken_routers(beside, {}, [router]) == [on_bridge]
    assert taken_routers(beside, {}, []) == []
    assert taken_routers(instead, {router: CARD}, [router]) == []
    assert taken_routers([on_bridge], {}, [router]) == []
