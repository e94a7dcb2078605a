"""The routes of the kernel's main table."""

import errno
import socket
import struct
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import NamedTuple

from ringipam.kernel.addresses import DELETE_ADDRESS
from ringipam.kernel.links import DELETE_LINK, NEW_LINK, UP, mtu_of
from ringipam.kernel.netlink import (
    CREATE,
    DUMP,
    EXCLUSIVE,
    HEADER,
    INTERFACES,
    REPLACE,
    ROUTES,
    RULES,
    Changes,
    Netlink,
    attribute,
    family_number,
    ignoring,
    messages,
    number_in,
    pack_address,
    read_address,
    read_attributes,
)
from ringipam.model.address import IPV4, Cidr, Range, family_of, parse_address, parse_cidr
from ringipam.model.kernel import BY_HAND as BY_HAND
from ringipam.model.kernel import METRIC as METRIC
from ringipam.model.kernel import PROTOCOL as PROTOCOL
from ringipam.model.kernel import Route as Route
from ringipam.model.kernel import Way as Way

ROUTE_TABLE = 192
"""The protocol number of the routes of `route-table`, by which routing daemons select them."""
BACKSTOP = METRIC + 1
"""The metric of an `unreachable` route behind our other routes. The kernel deletes the routes of an interface that
goes, as when `wireguard-go` ends with the service. The default route would then carry the packets, and unencrypted."""

NEW_ROUTE = 24
DELETE_ROUTE = 25
GET_ROUTE = 26

SECONDARY = 0x1
"""The flag of an IPv4 address whose network the interface has already."""
FAMILIES = socket.AF_INET, socket.AF_INET6
SO_RCVBUFFORCE = 33

DESTINATION = 1
DEVICE = 4
GATEWAY = 5
PRIORITY = 6
SOURCE = 7
METRICS = 8
HOPS = 9
TABLE = 15
VIA = 18

SENDER, ARRIVAL = 2, 3
"""The attributes with which a lookup asks about a forwarded packet: its source, and its device."""
MTU = 2
"""An attribute in `METRICS`."""
MAIN = 254
ALL_TABLES = 0

UNICAST = 1
LOCAL = 2
UNREACHABLE = 7

LINK, NOWHERE = 253, 255
"""Scopes. `NOWHERE` deletes a route of any scope."""

REFUSED = (errno.EHOSTUNREACH, errno.EINVAL, errno.EACCES)
"""The errors of routes of the types unreachable, blackhole and prohibit."""
MATCHING = {4: 0x2000 | 0x1000, 6: 0x2000}
"""Family → the flags that make the kernel answer with the route that it has found and its table, not with the way of a
packet. IPv6 always names the table, and refuses the flag for that."""
UNUSED = parse_cidr("192.0.2.0/32")
"""For documentation only (RFC 5737)."""
ELSEWHERE = {4: parse_address("203.0.113.254"), 6: parse_address("2001:db8:ffff:ffff::")}
"""Family → an address for documentation. A lookup of it finds the default route, in whichever table that is."""

HEAD = struct.Struct("=BBBBBBBBI")
"""struct rtmsg: family, two prefix lengths, TOS, table, protocol, scope, type, flags."""
TABLE_AT = 4
PROTOCOL_AT = 5
TYPE_AT = 7
HOP = struct.Struct("=HBBi")
"""struct rtnexthop: length with its attributes, flags, weight, device."""


def routes(netlink: Netlink, protocol: int = PROTOCOL, families: Iterable[int] = FAMILIES) -> list[Route]:
    """Return the routes with this protocol number; 0 stands for all."""
    return list(map(read_route, _listed(netlink, protocol, families)))


def each_route(netlink: Netlink) -> Iterator[Route]:
    """Ask for our routes at once, and read one after the other."""
    return map(read_route, _listed(netlink, PROTOCOL))


def foreign_routes(netlink: Netlink) -> list[Route]:
    """Return the routes of other programs."""
    return [read_route(entry) for entry in _listed(netlink, 0) if entry[PROTOCOL_AT] != PROTOCOL]


def unicast_routes(netlink: Netlink) -> list[Route]:
    """Return the routes by which other programs reach something, of all tables. Some VPNs have a table of their own."""
    return [read_route(entry) for entry in _listed(netlink, 0, table=ALL_TABLES) if is_foreign_unicast(entry)]


def is_foreign_unicast(entry: bytes) -> bool:
    return entry[PROTOCOL_AT] != PROTOCOL and entry[TYPE_AT] == UNICAST


def is_next_hop(netlink: Netlink, address: int) -> bool:
    """Return whether a route of another program leads through an address, in any table and as any of its hops."""
    packed = pack_address(address)
    entries = _listed(netlink, 0, table=ALL_TABLES)
    candidates = (entry for entry in entries if is_foreign_unicast(entry) and packed in entry)
    return any(address in _gateways(entry) for entry in candidates)


def _gateways(entry: bytes) -> Iterator[int | None]:
    attributes = read_attributes(entry, HEAD.size)
    yield _gateway(attributes)
    hops = attributes.get(HOPS, b"")
    while hops:
        size = HOP.unpack_from(hops)[0]
        yield _gateway(read_attributes(hops[:size], HOP.size))
        hops = hops[size:]


def _listed(netlink: Netlink, protocol: int, families: Iterable[int] = FAMILIES, table: int = MAIN) -> list[bytes]:
    requests = (HEAD.pack(family, 0, 0, 0, table, protocol, 0, 0, 0) for family in families)
    return [entry for request in requests for entry in netlink.ask(GET_ROUTE, request, DUMP)]


class Notices(NamedTuple):
    routes: list[tuple[bool, Route]]
    """The routes of the main table that were added (True) or deleted."""
    devices: set[int]
    """The interfaces that are down or gone, or have lost a network."""
    thinned: set[int]
    """Those that have lost a single address, or a further one of a network."""

    def take(self, kind: int, entry: bytes) -> None:
        """Take a message about a link or an address. Each has the interface at byte 4."""
        if kind == DELETE_ADDRESS:
            family, length, flags, _, device = struct.unpack_from("=BBBBi", entry)
            is_single = length == 128 if family == socket.AF_INET6 else length == 32 or flags & SECONDARY
            (self.thinned if is_single else self.devices).add(device)
        elif kind in (NEW_LINK, DELETE_LINK):
            device, flags = struct.unpack_from("=iI", entry, 4)
            self.devices.update([device] if kind == DELETE_LINK or not flags & UP else [])


class NetworkChanges(Changes):
    """Tells what has changed in this host's interfaces, routes and rules."""

    def __init__(self) -> None:
        super().__init__(INTERFACES | ROUTES | RULES)

    def read(self, own: Netlink) -> Notices | None:
        """Leaves out the routes that were asked for on `own`. Returns None if that is all.

        Raises BufferError if changes were missed.
        """
        if (received := self._receive()) is None:
            raise BufferError
        found = Notices([], set(), set())
        port = own.port
        has_any = False
        for data in received:
            for kind, _, entry in messages(data):
                if kind not in (NEW_ROUTE, DELETE_ROUTE):
                    has_any = True
                    found.take(kind, entry)
                elif not port or HEADER.unpack_from(data)[4] != port:
                    has_any = True
                    if entry[TABLE_AT] == MAIN:
                        found.routes.append((kind == NEW_ROUTE, read_route(entry)))
        return found if has_any else None


class RouteChanges(Changes):
    """Tells which routes have changed."""

    BUFFER_BYTES = 8 << 20

    def __init__(self) -> None:
        super().__init__(ROUTES)
        with suppress(OSError):  # without the right to that, more changes are missed
            self._socket.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, self.BUFFER_BYTES)

    def read(self) -> list[tuple[bool, Route]] | None:
        """Return the routes that were added (True) or deleted since the last call, or None if some were missed."""
        if (received := self._receive()) is None:
            return None
        return [
            (kind == NEW_ROUTE, read_route(entry))
            for data in received
            for kind, _, entry in messages(data)
            if entry[TABLE_AT] == MAIN
        ]


def read_route(entry: bytes) -> Route:
    family, length, _, _, _, owner, _, kind, _ = HEAD.unpack_from(entry)
    attributes = read_attributes(entry, HEAD.size)
    if DESTINATION in attributes:
        start = read_address(attributes[DESTINATION])
    elif family == socket.AF_INET:
        start = IPV4
    else:
        start = 0
    device = 0 if kind == UNREACHABLE else number_in(attributes, DEVICE)
    if hops := attributes.get(HOPS):
        size, _, _, device = HOP.unpack_from(hops)
        attributes |= read_attributes(hops[:size], HOP.size)
    return Route(Cidr(start, length), device, _gateway(attributes), owner, number_in(attributes, PRIORITY))


def put_route(netlink: Netlink, route: Route, *, is_tunnelled: bool = False) -> None:
    """Add a route, or replace one with the same destination and metric. Raises OSError, for example if the gateway is
    not on a network of this host.

    A route into a tunnel has the scope `universe`, as Docker refuses a subnet that overlaps one of the scope `link`.
    """
    kind = UNICAST if route.device else UNREACHABLE
    scope = LINK if route.device and route.gateway is None and not is_tunnelled else 0
    body = _body(route, scope, kind)
    if route.device:
        body += attribute(DEVICE, route.device)
    if route.gateway is not None:
        gateway = pack_address(route.gateway)
        if family_of(route.gateway) == route.destination.family:
            body += attribute(GATEWAY, gateway)
        else:  # IPv4 through a gateway with an IPv6 address
            body += attribute(VIA, struct.pack("=H", socket.AF_INET6) + gateway)
    netlink.ask(NEW_ROUTE, body, CREATE | REPLACE)


def add_route(netlink: Netlink, route: Route) -> None:
    """Add a route without a device. Raises FileExistsError if there is one with the same destination and metric."""
    netlink.ask(NEW_ROUTE, _body(route, 0, UNREACHABLE), CREATE | EXCLUSIVE)


def leads_elsewhere(netlink: Netlink, address: int, within: Cidr | None = None) -> bool | None:
    """Return whether a route that is not ours leads to exactly this address, or to a part of `within` that contains it.

    None if a lookup does not tell: a route refuses packets to it, which can be ours, or a rule prefers another table.
    """
    with ignoring(*REFUSED):
        length_min = 8 * len(pack_address(address))
        if within is not None:
            length_min = min(length_min, within.prefix_len + 1)
        found = list(_foreign(netlink, address))
        if any(length >= length_min for length, _, _ in found):
            return True
        if all(table == MAIN for _, _, table in found):
            return False
    return None


def has_host_route(netlink: Netlink, address: int) -> bool:
    """Return whether a lookup finds a route of another program to just this address. Local ones do not count."""
    with ignoring(*REFUSED):
        bits = 8 * len(pack_address(address))
        return any(length == bits and kind == UNICAST for length, kind, _ in _foreign(netlink, address))
    return False


def parts_elsewhere(netlink: Netlink, within: Cidr) -> list[Range]:
    """Return the parts of a network that have a more specific route, which is not ours. It reads all routes."""
    found = routes(netlink, 0, [family_number(within.start)])
    foreign = (route.destination for route in found if route.protocol != PROTOCOL)
    return [cidr.range for cidr in foreign if cidr.prefix_len > within.prefix_len and cidr.start in within.range]


def reaches_elsewhere(netlink: Netlink, address: int, within: Cidr) -> bool:
    """Return whether packets to an address of `within` take a larger route that is not ours."""
    with ignoring(*REFUSED):
        return any(length < within.prefix_len and kind == UNICAST for length, kind, _ in _foreign(netlink, address))
    return False


def _foreign(netlink: Netlink, address: int) -> Iterator[tuple[int, int, int]]:
    """Yield the prefix length, type and table of the route to an address, if there is one and it is not ours."""
    for entry in _find(netlink, address, MATCHING[family_of(address)]):
        _, length, _, _, table, owner, _, kind, _ = HEAD.unpack_from(entry)
        if owner != PROTOCOL:
            yield length, kind, table


def delete_route(netlink: Netlink, route: Route) -> None:
    """Delete the route with this destination, protocol and metric, if it is there."""
    with ignoring(errno.ESRCH):
        netlink.ask(DELETE_ROUTE, _body(route, NOWHERE, 0))


def may_change_routes() -> bool:
    """Return whether this process has the right to change routes."""
    with suppress(OSError), Netlink() as netlink:
        delete_route(netlink, Route(UNUSED))
        return True
    return False


def way_to(netlink: Netlink, address: int) -> Way | None:
    """Return how the kernel reaches an address, or None if it does not."""
    with ignoring(*REFUSED):
        for entry in _find(netlink, address):
            attributes = read_attributes(entry, HEAD.size)
            source = read_address(attributes[SOURCE]) if SOURCE in attributes else None
            return Way(number_in(attributes, DEVICE), _gateway(attributes), source, HEAD.unpack_from(entry)[7] == LOCAL)
    return None


def forwarding_route(netlink: Netlink, source: int, device: int, target: int) -> tuple[int, Route] | None:
    """Return the table and the route of a packet that arrives on a device, or None if the kernel refuses it."""
    packed = pack_address(target)
    head = HEAD.pack(
        family_number(target), 8 * len(packed), 8 * len(packed), 0, 0, 0, 0, 0, MATCHING[family_of(target)]
    )
    packet = attribute(DESTINATION, packed) + attribute(SENDER, pack_address(source)) + attribute(ARRIVAL, device)
    with ignoring(*REFUSED, errno.ENETUNREACH, errno.EXDEV):  # the last is from `rp_filter`
        for entry in netlink.ask(GET_ROUTE, head + packet):
            if HEAD.unpack_from(entry)[7] in (UNICAST, LOCAL):
                return number_in(read_attributes(entry, HEAD.size), TABLE), read_route(entry)
    return None


def mtu_towards(netlink: Netlink, address: int) -> int | None:
    """Return the MTU of the route to another host, or of its interface if that is lower. None if there is no route."""
    with ignoring(*REFUSED):
        for entry in _find(netlink, address):
            if HEAD.unpack_from(entry)[7] == UNICAST:
                attributes = read_attributes(entry, HEAD.size)
                of_link = mtu_of(netlink, number_in(attributes, DEVICE))
                return min(of_link, number_in(read_attributes(attributes.get(METRICS, b""), 0), MTU) or of_link)
    return None


def _find(netlink: Netlink, address: int, flags: int = 0) -> list[bytes]:
    """Return the entry that the kernel finds for an address, if there is a route. Raises OSError if that refuses."""
    packed = pack_address(address)
    head = HEAD.pack(family_number(address), 8 * len(packed), 0, 0, 0, 0, 0, 0, flags)
    with ignoring(errno.ENETUNREACH):
        return netlink.ask(GET_ROUTE, head + attribute(DESTINATION, packed))
    return []


def _body(route: Route, scope: int, kind: int) -> bytes:
    start, length = route.destination.start, route.destination.prefix_len
    head = HEAD.pack(family_number(start), length, 0, 0, MAIN, route.protocol, scope, kind, 0)
    return head + attribute(DESTINATION, pack_address(start)) + attribute(PRIORITY, route.metric)


def _gateway(attributes: dict[int, bytes]) -> int | None:
    if GATEWAY in attributes:
        return read_address(attributes[GATEWAY])
    return read_address(attributes[VIA][2:]) if VIA in attributes else None
