"""Which networks of Docker cannot reach the DNS server."""

import msgspec

from ringipam.features.dns.docker_networks import Network, cut_off


def network(name: str, driver: str, *subnets: str, is_internal: bool = False) -> Network:
    ipam = {"Config": [{"Subnet": subnet} for subnet in subnets] or None}
    return msgspec.convert({"Name": name, "Driver": driver, "Internal": is_internal, "IPAM": ipam}, Network)


def test_networks_on_a_parent_and_those_without_ipv4_are_cut_off() -> None:
    networks = [
        network("host", "host"),
        network("both", "bridge", "10.1.0.0/24", "fd00::/64"),
        network("six", "bridge", "fd01::/64"),
        network("closed", "bridge", "fd02::/64", is_internal=True),
        network("lan", "ipvlan", "10.2.0.0/24"),
    ]

    assert cut_off(networks) == {"lan": "uses ipvlan", "six": "has only IPv6"}
