"""Reads and changes the kernel's routes to single addresses, and follows the tickets among them."""

import random
import secrets
import socket
from collections.abc import Callable, Collection, Iterator, Sequence
from functools import cache, partial
from itertools import chain, islice

from ringipam.core.holders.kinds.routed import Seen, may_choose
from ringipam.core.ring.intervals import difference
from ringipam.features.by_routes.choices import Scope, nth
from ringipam.kernel.netlink import Netlink, family_number
from ringipam.kernel.routes import (
    BY_HAND,
    PROTOCOL,
    Route,
    RouteChanges,
    delete_route,
    has_host_route,
    leads_elsewhere,
    parts_elsewhere,
    routes,
    way_to,
)
from ringipam.kernel.shortage import unless_short
from ringipam.model.address import Cidr, Range, enclosing, family_of
from ringipam.model.tickets import Ticket, encoded, read_ticket

LOOPBACK = 1
READS_MAX = 5
"""How often all routes are read until none changes meanwhile."""
RANDOM_TRIES = 64
LOOKUPS_MAX = 4_096
"""How many addresses that are free by the main table are looked up, in case a rule prefers another table."""
LISTED_MAX = 1 << 16
"""In networks with more addresses, a free one is only searched for at random."""


class Table:
    def __init__(
        self, netlink: Netlink, changes: RouteChanges, on_delete: Callable[[int, Ticket | None], None]
    ) -> None:
        """`on_delete` is called for each deleted route, with its first address and the ticket that it stood for."""
        self.netlink = netlink
        self.network_changes = 0
        """Grows whenever a route to more than one address may have changed."""
        self.arrivals: dict[int, set[int | None]] = {}
        """Encoded address that is watched → the numbers of its new tickets, and None for a route from another host."""
        self._changes = changes
        self._on_delete = on_delete
        self._numbers: dict[int, set[int]] | None = None

    def numbers(self) -> dict[int, set[int]]:
        """Return the numbers of all tickets, also of this host, by encoded address."""
        changes = self._changes.read()
        if changes is None or self._numbers is None:
            self._numbers = {}
            self.network_changes += 1
            changes = self._read_all()
        listed = cache(lambda: {route.destination.start for route in routes(self.netlink, 0, [socket.AF_INET6])})
        for is_new, route in changes:
            start, size = route.destination.start, route.destination.size
            if size > 1:
                self.network_changes += 1
            ticket = read_ticket(start) if size == 1 else None
            if not is_new:
                self._on_delete(start, ticket)
            elif self.arrivals and size == 1 and (ticket is not None or route.is_learned):
                key, number = (encoded(start), None) if ticket is None else ticket
                self.arrivals.get(key, set()).add(number)
            if ticket is None:
                continue
            if is_new:
                self._numbers.setdefault(ticket.address, set()).add(ticket.number)
                continue
            has_another_route = leads_elsewhere(self.netlink, start)
            if has_another_route is None:  # a null route or a rule covers it
                has_another_route = start in listed()
            if not has_another_route:
                known = self._numbers.get(ticket.address, set())
                known.discard(ticket.number)
                if not known:
                    self._numbers.pop(ticket.address, None)
        return self._numbers

    def _read_all(self) -> list[tuple[bool, Route]]:
        """Return all routes of IPv6 as new ones, and the changes that came meanwhile."""
        changes: list[tuple[bool, Route]] = []
        for _ in range(READS_MAX):
            changes += [(True, route) for route in routes(self.netlink, 0, [socket.AF_INET6])]
            meanwhile = self._changes.read()
            if meanwhile == []:
                break  # while routes change, the kernel leaves out others
            changes += meanwhile or []
        return changes

    def forget(self) -> None:
        """Read all tickets again next time. The kernel need not tell of all deleted routes."""
        self._numbers = None

    def pick(self, source: Scope, held: Collection[int], virtual: Collection[int]) -> int | None:
        """Return a random address to which no route leads, and which is not virtual or, if encoded, held."""
        is_unused = partial(may_choose, held=held, published=self.numbers(), virtual=virtual)
        for address in filter(is_unused, _drawn(source.parts)):
            is_elsewhere = leads_elsewhere(self.netlink, address, source.subnet)
            if is_elsewhere is None:
                break  # only the whole table tells
            if not is_elsewhere:
                return address
        taken = {route.destination.start for route in _singles(self.netlink)}
        parts = difference(source.parts, parts_elsewhere(self.netlink, source.subnet))
        free = (at for at in chain(_drawn(parts), _shuffled(parts)) if at not in taken and is_unused(at))
        tried = islice(free, LOOKUPS_MAX)  # a table that a rule prefers can have routes to them, too
        return next((at for at in tried if not leads_elsewhere(self.netlink, at, source.subnet)), None)

    def seen(self, address: int, prefix_len: int, network_changes: int, *, is_running: bool) -> Seen:
        """Look at an address after the wait. `network_changes` is from before that."""
        numbers = self.numbers().get(encoded(address), ())
        is_elsewhere = bool(leads_elsewhere(self.netlink, address))
        is_foreign = self.network_changes != network_changes and self._is_in_foreign_network(address, prefix_len)
        leads_to_holder = is_running and (is_elsewhere or is_foreign) and self.leads_only_here(address, prefix_len)
        return Seen(numbers, is_elsewhere, is_foreign, leads_to_holder)

    def _is_in_foreign_network(self, address: int, prefix_len: int) -> bool:
        """Whether a route leads to a part of the subnet with this address. A lookup would only find our own route."""
        parts = parts_elsewhere(self.netlink, enclosing(address, prefix_len))
        return any(part.size > 1 and address in part for part in parts)

    def leads_only_here(self, address: int, prefix_len: int, own: Collection[int] = (PROTOCOL,)) -> bool:
        """Whether all routes to a leased address, or to its part of the subnet, are ours or lead to its holder."""
        way = way_to(self.netlink, address)
        return all(
            route.protocol in own or _leads_to_a_holder(route, is_local=way is not None and way.is_local)
            for route in routes(self.netlink, 0, [family_number(address)])
            if address in route.destination.range
            and (route.destination.prefix_len > prefix_len or route.destination.size == 1)
        )

    def delete(self, *addresses: int) -> None:
        for address in addresses:
            delete_route(self.netlink, route_to(address))


def route_to(address: int) -> Route:
    return Route(Cidr(address, 32 if family_of(address) == 4 else 128))


def routed(addresses: Collection[int]) -> frozenset[int]:
    """Return those addresses that have a ticket, or a route of their own from a routing daemon.

    Both stay while the ringipam daemon of their host is down. The ticket can arrive seconds after the route.
    """
    singles = []
    with unless_short(), Netlink() as netlink:  # without netlink, this host gets no such routes either
        singles = _singles(netlink)
    tickets = {ticket.address for route in singles if (ticket := read_ticket(route.destination.start))}
    learned = {route.destination.start for route in singles if route.is_learned}
    return frozenset(address for address in addresses if address in learned or encoded(address) in tickets)


def is_routed(address: int) -> bool:
    """Return whether another program has a route to just this address. All are read only if a lookup cannot tell."""
    with unless_short(), Netlink() as netlink:
        if leads_elsewhere(netlink, address) is None:
            return bool(routed([address]))
        return has_host_route(netlink, address)
    return False


def _drawn(parts: Sequence[Range]) -> Iterator[int]:
    """Yield some random addresses of these."""
    total = sum(part.size for part in parts)
    if total:
        for _ in range(RANDOM_TRIES):
            yield nth(parts, secrets.randbelow(total))


def _shuffled(parts: Sequence[Range]) -> Iterator[int]:
    """Yield all addresses of these in a random order, unless they are too many."""
    if sum(part.size for part in parts) <= LISTED_MAX:
        addresses = [at for part in parts for at in range(*part)]
        random.shuffle(addresses)
        yield from addresses


def _singles(netlink: Netlink) -> list[Route]:
    """Return the routes of all programs to single addresses."""
    return [route for route in routes(netlink, 0) if route.destination.size == 1]


def _leads_to_a_holder(route: Route, *, is_local: bool) -> bool:
    """Whether a route leads to something on this host. One to a whole network may lead to other users.

    It was set by hand, or by a routing daemon for an address that `is_local`.
    """
    if route.gateway is not None or not route.device:
        return False
    if route.destination.size == 1:
        return route.protocol <= BY_HAND or is_local
    return route.protocol <= BY_HAND and route.device == LOOPBACK
