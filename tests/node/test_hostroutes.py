"""The daemon warns of networks that overlap its ranges, as their addresses may be in use."""

import os
from collections.abc import Callable, Iterator

import pytest
from ringipam.node.hostroutes import overlaps

from ringipam.kernel.links import add_veth, index_of, set_up
from ringipam.kernel.namespaces import add_namespace, inside, remove_namespace
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import Route, put_route
from ringipam.model.address import parse_address, parse_cidr
from ringipam.model.config import Config

pytestmark = pytest.mark.root

Find = Callable[[Config], list[str]]
ROUTES = ("10.32.10.0/24", "10.32.7.7/32", "192.168.0.0/16", "fd00:10::/32", "0.0.0.0/0")
CARRIED = "10.64.0.0/16"
ECHOED = "10.96.1.0/24"
STATIC, BIRD = 4, 12


@pytest.fixture(scope="module")
def find() -> Iterator[Find]:
    """Call `overlaps` on a host with `ROUTES`, and with routes to `CARRIED` and `ECHOED` through a gateway."""
    name = f"ri{os.getpid()}-routes"
    add_namespace(name)
    try:
        with inside(name, Netlink) as netlink:
            add_veth(netlink, "eth0", "eth1", name)
            set_up(netlink, "eth0")
            set_up(netlink, "eth1")
            for route in ROUTES:
                put_route(netlink, Route(parse_cidr(route), index_of(netlink, "eth0"), protocol=STATIC))
            gateway = parse_address("192.168.0.1")
            put_route(netlink, Route(parse_cidr(CARRIED), index_of(netlink, "eth0"), gateway, STATIC))
            ours = Route(parse_cidr(ECHOED), index_of(netlink, "eth0"), gateway)
            put_route(netlink, ours)
            put_route(netlink, ours._replace(protocol=BIRD, metric=32))
        yield lambda config: inside(name, lambda: [overlap.text for overlap in overlaps(config)])
    finally:
        remove_namespace(name)


def test_a_route_inside_a_range_is_named_with_its_device(find: Find) -> None:
    (warning,) = find(Config("10.32.0.0/12"))

    assert "10.32.10.0/24 (device eth0)" in warning
    assert "--exclude" in warning


def test_an_excluded_route_causes_no_warning(find: Find) -> None:
    assert find(Config("10.32.0.0/12", exclude=("10.32.10.0/24",))) == []


def test_a_route_around_a_range_overlaps_too(find: Find) -> None:
    (warning,) = find(Config("192.168.7.0/24"))

    assert "192.168.0.0/16 (device eth0)" in warning


def test_routes_that_a_routing_daemon_brings_from_other_hosts_cause_no_warning(find: Find) -> None:
    (warning,) = find(Config("10.64.0.0/12"))
    assert CARRIED in warning

    assert find(Config("10.64.0.0/12", routes="export")) == []


def test_a_route_of_ours_that_a_routing_daemon_brings_back_causes_no_warning(find: Find) -> None:
    assert find(Config("10.96.0.0/12")) == []


def test_the_routes_into_every_range_are_named(find: Find) -> None:
    four, six = find(Config(("fd00:10::/48", "10.32.0.0/12")))

    assert "10.32.10.0/24 (device eth0), which overlaps 10.32.0.0/12" in four
    assert "fd00:10::/32 (device eth0), which overlaps fd00:10::/48" in six
