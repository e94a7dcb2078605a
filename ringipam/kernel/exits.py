"""Tells the interfaces by which strangers arrive from those behind which there are only containers.

Both can be veths or bridges. An *exit* has a default route in any table, or a gateway in another table than the main
one, or leads to another host, or is a bridge with a card.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import NamedTuple, override

from ringipam.kernel import links, routes
from ringipam.kernel.netlink import DUMP, INTERFACES, ROUTES, Changes, Netlink, messages, number_in, read_attributes

KINDS = "veth", "netkit", "bridge"
"""The kinds of interfaces by which the packets of containers arrive."""


class Interfaces(NamedTuple):
    exits: frozenset[str] = frozenset()
    """Only those of `KINDS`."""
    bridges: tuple[tuple[int, str], ...] = ()
    """The number and the name of each bridge."""


def read_interfaces(hosts: Iterable[int]) -> Interfaces:
    """`hosts` are addresses of the other hosts. Blocks, and raises OSError."""
    with Netlink() as netlink:
        found = links.links(netlink)
        exits = {link.bridge for link in found if _is_card_of_bridge(link)}
        exits.update(way.device for host in hosts if (way := routes.way_to(netlink, host)))
        for family in routes.FAMILIES:
            listed = netlink.ask(routes.GET_ROUTE, routes.HEAD.pack(family, 0, 0, 0, 0, 0, 0, 0, 0), DUMP)
            exits.update(device for entry in listed for device in _exits_of(entry))
        names: dict[links.Link, str] = {}
        for link in found:
            if link.kind == "bridge" or (link.kind in KINDS and link.number in exits):
                with suppress(OSError):  # it has gone
                    names[link] = links.link_name(netlink, link.number)
    return Interfaces(
        exits=frozenset(name for link, name in names.items() if link.number in exits),
        bridges=tuple((link.number, name) for link, name in names.items() if link.kind == "bridge"),
    )


class InterfaceChanges(Changes):
    """Its descriptor is readable after each change of a link, an address or a route."""

    def __init__(self) -> None:
        super().__init__(INTERFACES | ROUTES)

    @override
    def any(self) -> bool:
        """Return whether the result of `read_interfaces` may have changed. A new container seldom changes it."""
        received = self._receive()
        return received is None or any(_matters(kind, entry) for data in received for kind, _, entry in messages(data))


def _matters(kind: int, entry: bytes) -> bool:
    if kind in (routes.NEW_ROUTE, routes.DELETE_ROUTE):
        return any(_exits_of(entry))
    if (
        kind in (links.NEW_LINK, links.DELETE_LINK) and not entry[0]
    ):  # a bridge reports its ports in a family of its own
        link = links.read_link(entry)
        return link.kind == "bridge" or _is_card_of_bridge(link)
    return False


def _is_card_of_bridge(link: links.Link) -> bool:
    return bool(link.bridge) and link.kind not in (*links.INSIDE, *KINDS)


def _exits_of(entry: bytes) -> Iterator[int]:
    """Yield the devices that a route makes exits."""
    _, length, _, _, table, _, _, kind, _ = routes.HEAD.unpack_from(entry)
    if kind != routes.UNICAST or (length and table == routes.MAIN):
        return
    attributes = read_attributes(entry, routes.HEAD.size)
    if length and attributes.keys().isdisjoint((routes.GATEWAY, routes.VIA, routes.HOPS)):
        return
    yield number_in(attributes, routes.DEVICE)
    hops = attributes.get(routes.HOPS, b"")
    while hops:
        size, _, _, device = routes.HOP.unpack_from(hops)
        yield device
        hops = hops[size:]
