"""Reads the filter's rules, and says what they do to the first packet of a connection between two hosts' containers."""

from __future__ import annotations

import re
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network

from ringipam.features.networks.filter import Filter
from ringipam.model.address import number_of, parse_cidr
from ringipam.model.networks import Network, Networks

Address = IPv4Address | IPv6Address
RANGES = "10.32.0.0/16", "fd32::/48"
UPLINK = "br0"
TEST = re.compile(r"(ip6?) (saddr \. ip6? daddr|saddr|daddr) \{ ([^}]*) \} ?")


def _has(element: str, address: Address) -> bool:
    if "/" in element:
        return address in ip_network(element)
    first, _, last = element.partition("-")
    return ip_address(first) <= address <= ip_address(last or first)


def accepts(chain: str, source: Address, target: Address) -> bool:
    """For a packet that is forwarded, is no answer, was not translated, and has its true source."""
    for rule in chain.partition("\n}")[0].splitlines()[2:]:
        if re.match("fib |icmpv6 |ct ", rule) or "oif missing" in rule:
            continue
        packet = {"saddr": [source], "daddr": [target]}
        verdict = TEST.sub("", rule).split()[0]
        assert verdict in ("accept", "drop"), f"the model does not know this rule: {rule}"
        if all(
            (protocol == "ip") == (source.version == 4)
            and any(all(map(_has, one.split(" . "), packet.get(field, [source, target]))) for one in listed.split(", "))
            for protocol, field, listed in TEST.findall(rule)
        ):
            return verdict == "accept"
    return True


@dataclass(frozen=True)
class Container:
    host: int
    address: Address
    network: str


@dataclass(frozen=True)
class Cluster:
    networks: dict[str, tuple[str, ...]]
    filtering: frozenset[int]
    """The hosts that filter."""
    containers: tuple[Container, ...]

    def chain(self) -> str:
        networks = Networks({name: Network(subnets) for name, subnets in self.networks.items()})
        hosts = [number_of(own_address(host, version)) for host in self.filtering for version in (4, 6)]
        return Filter(networks, [parse_cidr(one).range for one in RANGES], (), hosts, [UPLINK]).chain()

    def passes(self, source: Address, target: Address, *hosts: int) -> bool:
        return self.filtering.isdisjoint(hosts) or accepts(self.chain(), source, target)


def own_address(host: int, version: int) -> Address:
    return ip_address(f"192.168.77.{host}" if version == 4 else f"fd77::{host}")
