"""With direct routes, packets for the routed parts of the ranges never take the default route."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from daemons import stopped, until
from lab import Host, Lab, run
from reaching import RANGES

from ringipam.features.routes.backstops import backstops
from ringipam.features.routes.table import RouteTable
from ringipam.kernel.links import add_veth, index_of, set_up
from ringipam.kernel.namespaces import add_namespace, inside, remove_namespace
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import BACKSTOP, Route, put_route, routes, way_to
from ringipam.model.address import parse_address, parse_cidr

pytestmark = [pytest.mark.root, pytest.mark.feature("routes")]

RANGE, LOWER = parse_cidr("10.32.0.0/12"), parse_cidr("10.32.0.0/13")
SERVER, CONTAINER = parse_address("10.32.0.53"), parse_address("10.36.0.9")
ROUTER = "198.51.100.1"


def test_backstops_leave_out_hosts_and_name_servers() -> None:
    found = backstops([RANGE.range], [SERVER], set())

    assert not any(SERVER in prefix.range for prefix in found)
    assert sum(prefix.size for prefix in found) == RANGE.size - 1


@pytest.mark.parametrize(
    ("other", "is_needed"), [("10.0.0.0/8", False), ("10.32.0.0/12", False), ("10.32.0.0/13", True)]
)
def test_there_is_no_backstop_inside_a_route_of_another_program(other: str, is_needed: bool) -> None:
    assert backstops([RANGE.range], [], {parse_cidr(other)}) == ({RANGE} if is_needed else set())


@pytest.fixture
def netlink() -> Iterator[Netlink]:
    """Of a network namespace with the interface b."""
    add_namespace(name := f"ri{os.getpid()}-backstops")
    with inside(name, Netlink) as netlink:
        add_veth(netlink, "b", "c", name)
        for link in "lo", "b", "c":
            set_up(netlink, link)
        yield netlink
    remove_namespace(name)


async def no_pause() -> None:
    pass


async def test_a_backstop_takes_no_packet_of_a_route_from_before_a_restart(netlink: Netlink) -> None:
    put_route(netlink, Route(LOWER, index_of(netlink, "b")))
    table = RouteTable(netlink, no_pause, lambda: True)
    table.cover(backstops([RANGE.range], [SERVER], set()))

    await table.settle([RANGE], (), lambda _: True, is_exported=False)
    assert way_to(netlink, CONTAINER) is not None

    await table.settle([RANGE], (), lambda _: False, is_exported=False)
    assert {route.destination for route in routes(netlink)} == backstops([RANGE.range], [SERVER], set())


async def test_backstops_make_way_for_a_shorter_route_and_return_when_it_goes(netlink: Netlink) -> None:
    table = RouteTable(netlink, no_pause, lambda: True)
    table.cover(wanted := backstops([RANGE.range], [SERVER], set()))
    await table.settle([RANGE], (), lambda _: False, is_exported=False)

    table.want(LOWER, Route(LOWER, index_of(netlink, "b")))
    await table.settle([RANGE], (), lambda _: False, is_exported=False)
    assert way_to(netlink, CONTAINER) is not None

    table.unwant(LOWER)
    await table.settle([RANGE], (), lambda _: False, is_exported=False)
    assert {(route.destination, route.metric) for route in routes(netlink)} == {(at, BACKSTOP) for at in wanted}


def add_way_out(host: Host) -> None:
    """Give a host default routes on a second card."""
    script = f"""
        ip link add out type veth peer name far; ip link set far up; ip link set out up
        ip address add 198.51.100.2/24 dev out; ip route add default via {ROUTER}
        ip -6 route add default dev out
    """
    run(*host.inside, "sh", "-ec", script)


def has_backstop(host: Host) -> bool:
    return f"metric {BACKSTOP}" in run(*host.inside, "ip", "route")


def leaves(host: Host, address: str) -> bool:
    return "dev out" in run(*host.inside, "ip", "route", "get", address, check=False)


@pytest.mark.long
def test_a_peer_brings_backstops_which_leave_a_route_of_the_operator_alone(tmp_path: Path) -> None:
    with Lab(tmp_path, 2, *RANGES) as lab:
        host, other = lab.hosts
        add_way_out(host)
        host.launch("--exclude", "10.33.0.0/24", "--init", "alone")
        host.cli("prime")
        host.cli("routes", "--no-test")
        assert leaves(host, "10.40.0.9")

        other.launch("--routes", "off", "--init", "observer", *lab.peers_of(other))

        until("the ranges end here", lambda: not leaves(host, "10.40.0.9") and not leaves(host, "fd32::9"))
        until("the excluded prefix is left alone", lambda: leaves(host, "10.33.0.9"))

        run(*host.inside, "ip", "route", "add", "10.0.0.0/8", "via", ROUTER, "proto", "bird")
        until("the operator's route counts", lambda: not has_backstop(host))
        run(*host.inside, "ip", "route", "delete", "10.0.0.0/8")
        until("the backstop returns", lambda: has_backstop(host))


@pytest.mark.long
def test_packets_for_a_host_without_a_route_end_here_also_if_the_daemon_does_nothing(tmp_path: Path) -> None:
    with Lab(tmp_path, 3) as lab:
        host, other, without_routes = lab.hosts
        add_way_out(host)
        for member, mode in zip(lab.hosts, ("direct", "direct", "off"), strict=True):
            member.launch("--routes", mode, *lab.peers_of(member))
        routed, unrouted = (member.allocate("web").partition("/")[0] for member in (other, without_routes))

        def way(address: str) -> str:
            return run(*host.inside, "ip", "route", "get", address, check=False)

        until("there is a route", lambda: f"via {other.address}" in way(routed))
        until("there is a backstop", lambda: has_backstop(host))
        assert not leaves(host, unrouted)
        with stopped(host.daemon):
            run(*host.inside, "ip", "link", "set", "br0", "down")
            assert way(routed) == ""
