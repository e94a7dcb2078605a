"""Finds routes of this host that overlap the cluster's ranges, as addresses there may be in use."""

__lazy_modules__ = ["ringipam.results"]

from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from functools import cache
from socket import getaddrinfo, if_indextoname
from typing import NamedTuple

from ringipam.core.ring.intervals import difference
from ringipam.errors import RequestError
from ringipam.kernel.links import INSIDE, Link, links
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import PROTOCOL, routes
from ringipam.model.address import Cidr, Range, parse_address, parse_cidr
from ringipam.model.config import Config
from ringipam.model.hostport import parse_endpoint
from ringipam.model.lease import Lease
from ringipam.model.plan import Pool
from ringipam.results import PeersDict, RingDict

SHORTEST = {4: 8, 6: 16}
"""Routes to even larger networks are parts of a default route, as VPN clients set them."""
PRIVATE = tuple(map(parse_cidr, ("10.0.0.0/8", "172.16.0.0/12", "100.64.0.0/10", "192.168.0.0/16")))
"""RFC 1918, and RFC 6598."""


class Overlap(NamedTuple):
    text: str
    """The warning."""
    common: Range
    gateway: int | None


class _ForeignRoute(NamedTuple):
    destination: Cidr
    device: str
    gateway: int | None


def overlaps(config: Config, leases: Iterable[Lease] = ()) -> list[Overlap]:
    """Return the routes that overlap a range and are not excluded.

    Routes to single hosts are ignored, and those without a gateway to a whole range or the default subnet, as they
    usually lead to containers. Routing daemons bring our own routes back from the other hosts. So those to the same
    destination as one of ours are ignored too, and with `--routes export` all through a gateway. So is the
    subnet of one of `leases` on a bridge without a card, as Docker and CNI make it.
    """
    try:
        foreign = _foreign_routes(config, leases)
    except OSError:
        return []
    found = []
    for cidr in config.ranges:
        for to, device, gateway in foreign:
            common = cidr.range.intersect(to.range)
            if common is None or (gateway is None and to in (cidr, config.default_subnet)):
                continue
            if any(excluded.covers(common) for excluded in config.excluded):
                continue
            text = f"this host has a route to {to} (device {device}), which overlaps {cidr}"
            found.append(Overlap(f"{text}: {_advice(cidr, to, foreign)}", common, gateway))
    return found


def _foreign_routes(config: Config, leases: Iterable[Lease]) -> list[_ForeignRoute]:
    """Return the routes that may lead to addresses of others, each once. Raises OSError."""
    subnets = cache(lambda: {lease.block for lease in leases})  # seldom needed, and there can be a million

    def is_leased(to: Cidr) -> bool:
        return any(cidr != to and cidr.range.covers(to.range) for cidr in config.ranges) and to in subnets()

    with Netlink() as netlink:
        there = routes(netlink, 0)
        inner = _inner_bridges(links(netlink))
    ours = {route.destination for route in there if route.protocol == PROTOCOL}
    foreign = (
        _ForeignRoute(route.destination, if_indextoname(route.device), route.gateway)
        for route in there
        if route.protocol != PROTOCOL
        and not (route.is_learned and route.destination in ours)
        and route.device
        and not (route.device in inner and route.gateway is None and is_leased(route.destination))
        and SHORTEST[route.destination.family] <= route.destination.prefix_len < route.destination.bits
        and not (config.routes == "export" and route.gateway is not None)
    )
    return list(dict.fromkeys(foreign))


def _advice(cidr: Cidr, to: Cidr, foreign: Iterable[_ForeignRoute]) -> str:
    """Say what to do about a route to `to`, which overlaps the range `cidr`."""
    if to.range.covers(cidr.range):
        free = free_range(cidr, [route.destination for route in foreign])
        return f"if something uses addresses there, choose another --iprange{free}"
    return "if that is not the containers' own network, keep its addresses out with --exclude"


def not_to_owners(found: Iterable[Overlap], ring: RingDict, peers: PeersDict) -> list[Overlap]:
    """Leave out the routes to a member that owns addresses there, as a program with `open_node` sets them. Blocks."""
    endpoints = {f"{peer['name']}.{peer['uid']}": peer["address"] for peer in peers["peers"]}
    addresses = cache(lambda owner: _resolved(endpoints.get(owner, "")))
    owned = [
        (Range(parse_address(row["first"]), parse_address(row["last"]) + 1), row["owner"]) for row in ring["tokens"]
    ]

    def leads_to_owner(overlap: Overlap) -> bool:
        owners = {owner for span, owner in owned if span.intersect(overlap.common)}
        return overlap.gateway is not None and any(overlap.gateway in addresses(owner) for owner in owners)

    return [overlap for overlap in found if not leads_to_owner(overlap)]


def _resolved(endpoint: str) -> set[int]:
    with suppress(OSError, UnicodeError, RequestError):
        answers = getaddrinfo(parse_endpoint(endpoint)[0], None)
        return {parse_address(str(answer[4][0]).partition("%")[0]) for answer in answers}
    return set()


def _inner_bridges(found: Collection[Link]) -> set[int]:
    with_cards = {link.bridge for link in found if link.kind not in INSIDE}
    return {link.number for link in found if link.kind == "bridge"} - with_cards


def unplanned(found: Mapping[str, Range], pools: Collection[Pool], retired: Collection[Range]) -> list[str]:
    """Return the warnings that the address plan does not answer. Announced and unmanaged pools belong in a LAN."""
    meant = [pool.subnet.range for pool in pools if pool.announce or not pool.managed]
    return [text for text, common in found.items() if difference([common], [*meant, *retired])]


def free_range(like: Cidr, taken: Collection[Cidr]) -> str:
    """Return `, such as RANGE` with a private range of the same size that nothing overlaps, or ""."""
    if like.family != 4:
        return ""
    for private in PRIVATE:
        for start in range(private.start, private.range.end, like.size):
            free = Cidr(start, like.prefix_len)
            if private.range.covers(free.range) and all(free.range.intersect(cidr.range) is None for cidr in taken):
                return f", such as {free}"
    return ""
