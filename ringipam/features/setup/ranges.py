"""Finds out which addresses this host's network uses, and proposes a range beside them."""

import json
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from ringipam.errors import RequestError
from ringipam.host.strangers import NAME_SERVER
from ringipam.kernel.addresses import present_addresses
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import PROTOCOL, routes
from ringipam.model.address import Cidr, enclosing, family_of, parse_address, parse_cidr, parse_interface
from ringipam.model.other_paths import SHORTEST

SEARCHED = ("10.32.0.0/11", "10.64.0.0/10", "10.128.0.0/9", "172.16.0.0/16", "100.64.0.0/10")
"""Private networks, without the beginning of 10.0.0.0/8, where most offices and clouds are, and Docker Swarm."""
LENGTHS = (12, 16, 20)
USUAL = {
    "Docker": ("172.17.0.0/16", "172.18.0.0/15", "172.20.0.0/14", "172.24.0.0/13", "192.168.0.0/16"),
    "Podman": ("10.88.0.0/15",),
    "Kubernetes": ("10.96.0.0/12", "10.244.0.0/16"),
}
"""What these programs take by default, also if they are installed later."""
RESOLVERS = Path("/etc/resolv.conf"), Path("/run/systemd/resolve/resolv.conf")
DOCKER = Path("/etc/docker/daemon.json")


def in_use(hosts: Iterable[int]) -> dict[Cidr, str]:
    """Return the networks that this host knows of, each with who uses it. `hosts` are the addresses of other hosts."""
    users = {_single(address): "another host" for address in hosts}
    users |= {_single(address): "a name server" for address in _name_servers()}
    users |= dict.fromkeys(_docker_pools(), f"Docker, by {DOCKER}")
    with Netlink() as netlink:
        for route in routes(netlink, 0):
            if route.protocol != PROTOCOL and route.destination.prefix_len >= SHORTEST[route.destination.family]:
                users[route.destination] = "a route of this host"
            if route.gateway is not None:
                users[_single(route.gateway)] = "a router"
        users |= {present.interface.network[0]: "a network of this host" for present in present_addresses(netlink)}
    return users


def propose(used: Iterable[Cidr]) -> Cidr | None:
    """Return a large private range that overlaps nothing, or None. Hosts in one network find the same."""
    taken = [cidr.range for cidr in (*used, *(parse_cidr(text) for texts in USUAL.values() for text in texts))]
    for length in LENGTHS:
        for within in (cidr for cidr in map(parse_cidr, SEARCHED) if cidr.prefix_len <= length):
            for start in range(within.start, within.range.end, 1 << (32 - length)):
                if not any(map(Cidr(start, length).range.intersect, taken)):
                    return Cidr(start, length)
    return None


def overlaps(ranges: Iterable[Cidr], used: Mapping[Cidr, str]) -> Iterator[str]:
    """Yield a warning for each range that overlaps something."""
    for cidr in ranges:
        if overlapped := [f"{network} ({who})" for network, who in used.items() if cidr.range.intersect(network.range)]:
            others = ", ".join(overlapped[:3])
            yield f"{cidr} overlaps {others}: choose another range, or set `exclude` on every host"


def _single(address: int) -> Cidr:
    return Cidr(address, 32 if family_of(address) == 4 else 128)


def _name_servers() -> Iterator[int]:
    for path in RESOLVERS:
        with suppress(OSError, RequestError):
            yield from map(parse_address, NAME_SERVER.findall(path.read_text(errors="replace")))


def _docker_pools() -> Iterator[Cidr]:
    with suppress(OSError, ValueError, LookupError, TypeError, AttributeError, RequestError):  # Docker reports those
        settings = json.loads(DOCKER.read_bytes())
        pools = [pool["base"] for pool in settings.get("default-address-pools", ())]
        for text in filter(None, [settings.get("bip"), *pools]):
            yield enclosing(*parse_interface(text))
