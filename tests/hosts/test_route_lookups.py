"""A lookup finds the routes of other programs, in both families."""

import pytest
from lab import entering, run

from ringipam.kernel.namespaces import inside
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import has_host_route, leads_elsewhere, reaches_elsewhere
from ringipam.model.address import parse_address, parse_cidr

pytestmark = [pytest.mark.root, pytest.mark.needs("ip")]


@pytest.mark.parametrize(("subnet", "larger"), [("10.32.0.0/24", "10.0.0.0/8"), ("fd00:32::/64", "fd00::/16")])
def test_a_lookup_tells_a_host_route_from_a_larger_one(make_lab, subnet, larger):
    (host,) = make_lab(1).hosts
    within = parse_cidr(subnet)
    routed = subnet.partition("/")[0]
    for destination in (routed, larger):
        run(*entering(host.namespace), "ip", "route", "add", destination, "dev", "br0")

    with inside(host.namespace, Netlink) as netlink:
        found = [
            (has_host_route(netlink, at), leads_elsewhere(netlink, at), reaches_elsewhere(netlink, at, within))
            for at in (parse_address(routed), parse_address(routed) + 1)
        ]

    assert found == [(True, True, False), (False, False, True)]
