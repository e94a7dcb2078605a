"""Containers on different hosts reach each other through kernel routes, without a common bridge."""

import json
import re
import signal
import time
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from ipaddress import ip_address
from operator import itemgetter
from pathlib import Path
from socket import socket

import pytest
from daemons import stopped, until
from lab import RINGIPAM, Host, Lab, entering, run
from reaching import RANGES, STATIC, connect, lease, opened, unreached

from ringipam.features.routes.host import LEARN_S
from ringipam.kernel import routes as kernel
from ringipam.kernel.links import index_of
from ringipam.kernel.namespaces import inside
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import Route, delete_route, put_route
from ringipam.model.address import address_text, parse_cidr

pytestmark = [pytest.mark.long, pytest.mark.root]

CONTAINERS = 100
SERVICE = "198.51.100.1"


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    """Three hosts with containers."""
    with Lab(tmp_path_factory.mktemp("lab"), 3, *RANGES) as lab:
        first, *others = lab.hosts
        first.launch("--advertise", "not..valid", *lab.peers_of(first))  # which must not disturb the others
        for host in others:
            host.launch(*lab.peers_of(host))
        lab.hosts[0].cli("prime")
        until("all are ready", lambda: all(host.state() == "ready" for host in lab.hosts))
        until("all have routes", lambda: all(len(routes(host)) >= 4 for host in lab.hosts))
        for host in lab.hosts:
            run(*host.inside, "sysctl", "-qw", "net.ipv4.ip_forward=1", "net.ipv6.conf.all.forwarding=1")
        yield lab


def routes(host: Host) -> dict[str, str]:
    """Return the kernel's routes of ringipam: prefix → next hop."""
    with inside(host.namespace, Netlink) as netlink:
        found = kernel.routes(netlink)
    return {str(route.destination): address_text(route.gateway) for route in found if route.gateway is not None}


def late_address(lab: Lab, host: Host) -> str:
    """Return an IPv4 address near the end of a host's largest range, where it has issued none yet."""
    owned = [token for token in lab.hosts[0].view("ring")["tokens"] if token["owner"] == host.peer]
    largest = max((token for token in owned if "." in token["last"]), key=itemgetter("size"))
    return str(ip_address(largest["last"]) - 1)


def receive_at(address: str, host: Host) -> socket:
    """Claim an address for a new container on a host, and return a socket there."""
    holder = f"at-{address}"
    host.cli("claim", holder, f"{address}/12")
    return inside(connect(host, (address, lease(host, holder)[1])), partial(opened, address))


@pytest.fixture
def closing() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


def test_every_container_and_every_host_reaches_every_container(lab: Lab, closing: ExitStack) -> None:
    senders, receivers = {}, {}
    for host in lab.hosts:
        for number in range(CONTAINERS):
            addresses = lease(host, f"c{number}")
            container = connect(host, addresses)
            for address in addresses:
                receivers[address] = closing.enter_context(inside(container, partial(opened, address)))
        for unbound in ("0.0.0.0", "::"):
            senders[f"{host.name} {unbound}"] = closing.enter_context(inside(host.namespace, partial(opened, unbound)))
    assert len(receivers) == 2 * len(lab.hosts) * CONTAINERS

    assert not unreached(senders | receivers, receivers)


def test_a_service_address_leads_from_every_host_to_a_container_on_another_one(lab: Lab, closing: ExitStack) -> None:
    """As kube-proxy does it: by DNAT."""
    target = lab.hosts[0]
    four, six = lease(target, "service")
    receiver = closing.enter_context(inside(connect(target, (four, six)), partial(opened, four)))
    for host in lab.hosts:
        with inside(host.namespace, Netlink) as netlink:
            put_route(netlink, Route(parse_cidr(f"{SERVICE}/32"), index_of(netlink, "br0"), protocol=STATIC))
        nat = ("iptables", "-t", "nat", "-A", "OUTPUT", "-d", SERVICE, "-j", "DNAT", "--to-destination", four)
        run(*host.inside, *nat)

    senders = {
        host.name: closing.enter_context(inside(host.namespace, partial(opened, "0.0.0.0"))) for host in lab.hosts
    }

    assert not unreached(senders, {SERVICE: receiver})


def test_a_claimed_address_leads_to_its_new_host(lab: Lab, closing: ExitStack) -> None:
    """The claim takes the address out of another host's range."""
    claimed = late_address(lab, lab.hosts[2])
    receiver = closing.enter_context(receive_at(claimed, lab.hosts[0]))
    senders = {
        host.name: closing.enter_context(inside(host.namespace, partial(opened, "0.0.0.0"))) for host in lab.hosts
    }

    assert not unreached(senders, {claimed: receiver})


def test_a_deleted_route_is_installed_again_and_those_of_others_stay(lab: Lab) -> None:
    host = lab.hosts[0]
    with inside(host.namespace, Netlink) as netlink:
        ours = kernel.routes(netlink)
        to_others = next(route for route in ours if route.gateway is not None)
        theirs = to_others._replace(protocol=STATIC, metric=0)  # through a router, its prefix would be foreign
        put_route(netlink, theirs)
        for route in ours:
            delete_route(netlink, route)

        until(
            "the routes are back",
            lambda: routes(host).keys() == {one["prefix"] for one in host.view("routes")["routes"]},
        )
        assert theirs in kernel.routes(netlink, STATIC)
        delete_route(netlink, theirs)


def test_routes_stay_while_a_daemon_is_down_and_go_on_request(lab: Lab) -> None:
    host = lab.hosts[2]
    before = routes(host)

    assert host.fails("routes", "--remove") == (
        1,
        "ringipam: the daemon would install the routes again: restart it with --routes off first",
    )
    host.stop()
    host.launch("--routes", "off", *lab.peers_of(host))
    assert routes(host) == before
    assert host.view("status")["routes"] == "off"
    removed = run(*host.inside, *RINGIPAM, "routes", "--remove", "--socket", str(host.socket))
    assert re.fullmatch(r"removed \d+ routes and the firewall rules of ringipam\n", removed)
    again = run(*host.inside, *RINGIPAM, "routes", "--remove", "--json", "--socket", str(host.socket))
    assert json.loads(again) == {"removed": [], "changed": False}
    assert not routes(host)
    assert "RINGIPAM" not in run(*host.inside, "iptables-save") + run(*host.inside, "ip6tables-save")


def test_after_a_leave_and_a_removal_routes_lead_to_the_heirs(lab: Lab, closing: ExitStack) -> None:
    first, second, third = lab.hosts
    inherited = late_address(lab, third)
    third.cli("leave", "--drop-leases", "--yes")
    receiver = closing.enter_context(receive_at(inherited, second))
    sender = closing.enter_context(inside(first.namespace, partial(opened, "0.0.0.0")))
    assert not unreached({first.name: sender}, {inherited: receiver})
    until("nothing leads to h3", lambda: third.address not in {*routes(first).values(), *routes(second).values()})
    peer = second.peer
    second.stop(signal.SIGKILL)
    until("h2 is dead", lambda: first.alive() == 0)
    assert second.address in routes(first).values(), "its containers go on"

    first.cli("remove-peer", peer, "--off", "--yes")

    until("nothing leads to h2", lambda: not routes(first))


def test_routes_go_if_the_daemon_is_stopped_right_after_leave(tmp_path: Path) -> None:
    with Lab(tmp_path, 2) as lab:
        host = lab.hosts[0]
        lab.launch_all()
        host.cli("prime")
        until("there are routes", lambda: routes(host))

        host.cli("leave", "--yes")
        host.stop()

        assert not run(*host.inside, "ip", "route", "show", "proto", "201")


def test_a_range_that_is_the_hosts_own_network_changes_no_way_there(tmp_path: Path) -> None:
    with Lab(tmp_path, 3) as lab:
        host = lab.hosts[0]
        run(*entering(lab.switch), "ip", "address", "add", "192.168.77.250/24", "dev", "br0")
        lab.launch_all()
        host.cli("prime")
        until("there are routes", lambda: "via" in run(*host.inside, "ip", "route", "show", "proto", "201"))

        run(*RINGIPAM, "range", "add", "192.168.77.0/24", "--yes", "--socket", str(host.socket))
        time.sleep(3)

        for one in lab.hosts:
            for other in ("192.168.77.250", *(each.address for each in lab.hosts if each is not one)):
                assert "via" not in run(*one.inside, "ip", "route", "get", other)


def test_a_range_that_contains_the_tickets_leaves_them_alone(tmp_path: Path) -> None:
    """They have the protocol number of the routes to ranges, but belong to addresses that are unique by routes."""
    with Lab(tmp_path, 1, "fd00::/8") as lab:
        (host,) = lab.hosts
        host.launch()
        host.cli("prime")
        plan = tmp_path / "plan"
        plan.write_text(f'[pool.edge]\ncidr = "10.60.0.0/25"\nunique_by = "routes"\nsettle = {LEARN_S + 1}\n')
        host.cli("apply", str(plan), "--yes")

        one_try = "--timeout", str(LEARN_S)
        assert host.cli("allocate", "web", "--pool", "edge", *one_try).startswith("10.60.0.")


def test_a_trial_with_the_same_range_leaves_the_routes_of_the_running_daemon_alone(tmp_path: Path) -> None:
    with Lab(tmp_path, 2) as lab:
        lab.launch_all()
        host, other = lab.hosts
        other.allocate("web")
        until("it has a route to the other", lambda: routes(host))
        trial = Host(lab, 3, host.namespace, tmp_path)
        trial.launch("--listen", "127.0.0.1:7000")
        trial.allocate("c1")
        before = run(*host.inside, "ip", "route", "show", "proto", "201")

        with stopped(host.daemon):  # so that it puts nothing back
            time.sleep(LEARN_S + 2)
            assert run(*host.inside, "ip", "route", "show", "proto", "201") == before

        assert trial.stop() == 0
