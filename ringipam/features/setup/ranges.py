"""Proposes a range beside this host's networks, and says what the daemon will do where a range meets them.

The paths are those from which the daemon makes its table of foreign prefixes (docs/foreign-prefixes.md). So a path
inside a range needs no advice. Only what no path reveals has to be excluded.
"""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from ringipam.core.ring.intervals import difference
from ringipam.errors import RequestError
from ringipam.host.strangers import NAME_SERVER
from ringipam.kernel.addresses import present_addresses
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.prefixes import read_paths
from ringipam.kernel.routes import foreign_routes
from ringipam.model.address import Cidr, Range, enclosing, family_of, parse_address, parse_cidr, parse_interface
from ringipam.model.config import Config
from ringipam.model.other_paths import SHORTEST, is_path
from ringipam.model.prefixes import OtherPath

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
NAMED_MAX = 3


class Surroundings(NamedTuple):
    paths: Sequence[OtherPath]
    users: Mapping[Cidr, str]
    """The addresses that are in use although no path may say so, each with its user."""

    @property
    def taken(self) -> list[Cidr]:
        return [*(path.prefix for path in self.paths), *self.users]


def look_around(hosts: Sequence[int], *, is_founder: bool) -> Surroundings:
    """`hosts` are the addresses of other hosts. A route through a member is no path, as it may lead to containers."""
    with Netlink() as netlink:
        paths = [path for path in read_paths(netlink) if path.gateway not in hosts]
        users = dict(_older_than_the_ring(netlink, hosts)) if is_founder else {}
    users |= {_single(address): "another host" for address in hosts}
    users |= {_single(address): "a name server" for address in _name_servers()}
    users |= dict.fromkeys(_docker_pools(), f"Docker, by {DOCKER}")
    return Surroundings(paths, users)


def propose(used: Iterable[Cidr]) -> Cidr | None:
    """Return a large private range that overlaps nothing, or None. Hosts in one network find the same."""
    taken = [cidr.range for cidr in (*used, *(parse_cidr(text) for texts in USUAL.values() for text in texts))]
    for length in LENGTHS:
        for within in (cidr for cidr in map(parse_cidr, SEARCHED) if cidr.prefix_len <= length):
            for start in range(within.start, within.range.end, 1 << (32 - length)):
                if not any(map(Cidr(start, length).range.intersect, taken)):
                    return Cidr(start, length)
    return None


def overlaps(whole: Cidr, near: Surroundings, given: Config, *, is_founder: bool) -> Iterator[str]:
    """Yield the warnings about a range. `given` has the options --exclude and --subnet."""
    if given.default_subnet is not None and _is_larger(given.default_subnet, whole):
        return  # the range is a part of the LAN on purpose
    cards = [path for path in near.paths if path.reason == "card" and _is_larger(path.prefix, whole)]
    if is_founder and cards:
        yield (
            f"the range {whole} gets no routes, as it is {_inside(cards)}. If no other device has an address in the"
            f" range, run `ringipam range use {whole}`"
        )
    if unnoticed := list(_unnoticed(whole, near, given.excluded, is_founder=is_founder)):
        others = ", ".join(unnoticed[:NAMED_MAX])
        yield f"{whole} overlaps {others}: choose another range, or keep these addresses out with --exclude on one host"


def _unnoticed(whole: Cidr, near: Surroundings, excluded: Sequence[Range], *, is_founder: bool) -> Iterator[str]:
    """Name the users of a range that lie neither in a foreign prefix nor in an exclusion."""
    around = [path for path in near.paths if path.prefix.range.covers(whole.range)]
    if any(path.reason == "card" and path.prefix == whole for path in around):
        return  # the range is the LAN
    users = dict(near.users)
    if is_founder:
        users |= {path.prefix: f"a route on {path.device}" for path in around if path.reason != "card"}
    foreign = [path.prefix.range for path in near.paths if _is_larger(whole, path.prefix)]
    for prefix, user in users.items():
        common = whole.range.intersect(prefix.range)
        if common is not None and difference([common], [*foreign, *excluded]):
            yield f"{prefix} ({user})"


def _inside(cards: Sequence[OtherPath]) -> str:
    return f"inside this host's network {_named(cards)}"


def notes(whole: Cidr, near: Surroundings, *, is_founder: bool) -> Iterator[str]:
    """Say what the daemon does by itself about the paths that meet a range."""
    if inside := [path for path in near.paths if _is_larger(whole, path.prefix)]:
        yield f"this host reaches {_named(inside)} inside {whole}. ringipam leaves that alone"
    if equal := [path for path in near.paths if path.prefix == whole and path.reason != "bridge"]:
        yield f"this host reaches all of {_named(equal)} already, so it sets no routes there"
    if not is_founder and (around := [path for path in near.paths if _is_larger(path.prefix, whole)]):
        yield (
            f"{whole} lies inside {_named(around)}, which blocks nothing. If devices there have addresses in the range,"
            " keep those out with --exclude on one host"
        )


def _is_larger(network: Cidr, part: Cidr) -> bool:
    return network != part and network.range.covers(part.range)


def _named(paths: Sequence[OtherPath]) -> str:
    more = f" and {len(paths) - NAMED_MAX} more" if len(paths) > NAMED_MAX else ""
    return ", ".join(f"{path.prefix} ({path.device})" for path in paths[:NAMED_MAX]) + more


def _older_than_the_ring(netlink: Netlink, hosts: Sequence[int]) -> Iterator[tuple[Cidr, str]]:
    """Yield the routes that are no paths, as those of a routing daemon. Once there is a ring, they may be its own."""
    for route in foreign_routes(netlink):
        is_hidden = route.gateway in hosts or not is_path(route)
        if is_hidden and route.destination.prefix_len >= SHORTEST[route.destination.family]:
            yield route.destination, "a route of this host"
        if route.gateway is not None:
            yield _single(route.gateway), "a router"
    for present in present_addresses(netlink):
        yield _single(present.interface.address), "this host"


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
