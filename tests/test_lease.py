"""The fields of a lease, as users see them."""

from datetime import UTC, datetime
from ipaddress import ip_address, ip_network

from ringipam.model.address import parse_address, parse_cidr
from ringipam.model.lease import Lease

VALUES = (
    *("l1", "c1", ip_address("10.0.0.1"), 24, ip_network("10.0.0.0/24")),
    *("container", "h1", datetime(2026, 1, 1, tzinfo=UTC), {"a": "b"}),
)


def test_address_and_subnet_are_also_there_as_the_core_counts_them() -> None:
    for address, subnet in (("10.0.0.1", "10.0.0.0/24"), ("fd00::1", "fd00::/64")):
        lease = Lease("l1", "c1", ip_address(address), 24, ip_network(subnet), "container", "h1", VALUES[7], {})

        assert (lease.at, lease.block) == (parse_address(address), parse_cidr(subnet))
