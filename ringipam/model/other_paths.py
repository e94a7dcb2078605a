"""Finds the prefixes that a host reaches without ringipam, in what kernel/prefixes.py has read.

It knows nothing of the ring. The core decides what a path means for the ranges (core/unleased/own_prefixes.py).
"""

from collections.abc import Collection, Iterable, Sequence

from ringipam.model.address import parse_cidr
from ringipam.model.kernel import INSIDE, OF_GUESTS, PROTOCOL, Link, Present, Route
from ringipam.model.prefixes import OtherPath

SHORTEST = {4: 8, 6: 16}
"""Routes to even larger networks are parts of a default route, as VPN clients set them."""
LINK_LOCAL = parse_cidr("fe80::/10").range
OF_ROUTING_DAEMONS = frozenset({8, 10, 11, 12, 14, 15, 42, 99, 186, 187, 188, 189, 192})
"""Protocol numbers of linux/rtnetlink.h. Such a daemon brings back our own routes, which look like any others."""
WITHOUT_CABLE = (*INSIDE, "dummy")
"""The kinds of ports by which a bridge reaches no other machine."""
SHIMS = "macvlan", "ipvlan"


def other_paths(routes: Collection[Route], found: Sequence[Link], addresses: Iterable[Present]) -> list[OtherPath]:
    """Return the paths among the routes of other programs, each once."""
    names = {link.number: link.name for link in found}
    inner = _inner(found) - {route.device for route in routes if route.destination.prefix_len == 0}
    shims = {link.number for link in found if link.kind in SHIMS}
    ours = _networks_of_our_addresses(addresses)
    paths = (
        OtherPath(route.destination, names[route.device], route.gateway, route.device in inner, route.device in shims)
        for route in routes
        if is_path(route) and route.device in names and (route.destination, route.device) not in ours
    )
    return list(dict.fromkeys(paths))


def is_path(route: Route) -> bool:
    """Whether a route tells of a network. A default route does not, nor does a route to a single address."""
    prefix = route.destination
    is_network = SHORTEST[prefix.family] <= prefix.prefix_len < prefix.bits and prefix.start not in LINK_LOCAL
    return is_network and route.protocol not in (PROTOCOL, OF_GUESTS) and route.protocol not in OF_ROUTING_DAEMONS


def _inner(found: Sequence[Link]) -> set[int]:
    """Return the bridges without a card, the taps of virtual machines, and dummies."""
    with_cards = {link.bridge for link in found if link.kind not in WITHOUT_CABLE}
    bridges = {link.number for link in found if link.kind == "bridge"} - with_cards
    taps = {link.number for link in found if link.kind == "tun" and link.is_ethernet}
    return bridges | taps | {link.number for link in found if link.kind == "dummy"}


def _networks_of_our_addresses(addresses: Iterable[Present]) -> set[object]:
    """Return the networks, with their devices, in which this host has only virtual or spare addresses."""
    tagged: set[object] = set()
    own: set[object] = set()
    for present in addresses:
        (tagged if present.tag else own).add(present.interface.network)
    return tagged - own
