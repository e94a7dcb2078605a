"""Says which route each prefix gets on this host, or why it gets none. It does no I/O.

As in a router, a prefix is resolved in two steps: the ring names its host, and the plan has the *leg* to that host. A
prefix is due if either has changed. Only due prefixes are passed on to the table (table.py).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from ringipam.features.routes.requests import FoundRoutes, PrefixOwner
from ringipam.features.routes.table import RouteTable
from ringipam.kernel.routes import Route
from ringipam.model.address import Cidr, address_text


class Entry(NamedTuple):
    """A prefix and its route, or the reason why there is none."""

    prefix: Cidr
    host: str
    route: Route | None
    reason: str = ""


class Leg(NamedTuple):
    """How packets go to another host."""

    hop: tuple[int, int | None] | None
    """The device and the gateway."""
    reason: str = ""
    is_tunnelled: bool = False


Legs = Callable[[str, tuple[int, ...], int], Leg | None]
"""Returns the leg to a host with these next hops, for a family of addresses. None if this host routes nothing there."""


def no_legs(_host: str, _next_hops: tuple[int, ...], _family: int) -> None:
    return None


def direct_leg(hop: tuple[int, int] | None, host: str, next_hops: tuple[int, ...], family: int) -> Leg:
    if hop is not None:
        return Leg(hop)
    if next_hops:
        where = f"{host} ({', '.join(map(address_text, next_hops))}) is on no IPv{family} network of this host"
        return Leg(None, f"{where}: run `ringipam tunnels on`, or see docs/routes.md")
    why = f"{host} keeps no routes itself, or knows no other host at an address in its own network"
    return Leg(None, f"{why}: for hosts in different networks, run `ringipam tunnels on`, or see docs/routes.md")


class Entries:
    def __init__(self, name: str, table: RouteTable) -> None:
        self._name, self._table = name, table
        self.own: set[Cidr] = set()
        """This host's prefixes. Packets to unused addresses end here, and do not go on to another router."""
        self.others: dict[Cidr, PrefixOwner] = {}
        self.lacking: dict[Cidr, str] = {}
        """Prefix without a route → its host."""
        self.due: set[Cidr] = set()
        """The prefixes that the table has yet to hear of."""
        self._find_leg: Legs = no_legs
        self._legs: dict[tuple[str, tuple[int, ...], int], Leg | None] = {}
        self._bridges: Sequence[tuple[Cidr, int]] | None = None

    def take(self, answer: FoundRoutes) -> dict[Cidr, str]:
        """Take the prefixes of an answer. Returns the other host of each one that has changed, or ""."""
        gone = {*self.own, *self.others} if answer.is_whole else answer.gone
        moved = dict.fromkeys((*gone, *answer.own), "")
        for prefix in moved:
            self.others.pop(prefix, None)
        for owner in answer.others:
            self.others[owner.prefix] = owner
            moved[owner.prefix] = owner.host
        self.own.difference_update(moved)
        self.own.update(answer.own)
        self.due.update(moved)
        return moved

    def reframe(self, find_leg: Legs, bridges: Sequence[tuple[Cidr, int]] | None) -> None:
        """Take how this host reaches others, and its subnets with their devices. None: own prefixes get no routes."""
        legs = {key: find_leg(*key) for key in self._legs}
        if hosts := {key[0] for key in legs if legs[key] != self._legs[key]}:
            self.due.update(prefix for prefix, host, _ in self.others.values() if host in hosts)
        if bridges != self._bridges:
            self.due.update(self.own)
        self._find_leg = find_leg
        self._legs = legs
        self._bridges = bridges

    def pass_on(self, prefix: Cidr) -> None:
        """Tell the table of a prefix that is due."""
        self.lacking.pop(prefix, None)
        if prefix in self.own and self._bridges is not None:
            self._table.want(prefix, self._exported(prefix).route)
        elif (owner := self.others.get(prefix)) and (leg := self._leg(owner)):
            self._table.want(prefix, Route(prefix, *leg.hop) if leg.hop else None, is_tunnelled=leg.is_tunnelled)
            if leg.reason:
                self.lacking[prefix] = owner.host
        else:
            self._table.unwant(prefix)
        self.due.discard(prefix)

    def hosts_without_routes(self, *, is_exported: bool) -> set[str]:
        """Return the hosts of the prefixes that have no leg, or whose route the kernel refuses."""
        refused = self._table.refused
        if is_exported:
            return set() if self.own.isdisjoint(refused) else {self._name}
        return {*self.lacking.values(), *(self.others[prefix].host for prefix in refused if prefix in self.others)}

    def of_own(self) -> Iterator[Entry]:
        return map(self._exported, sorted(self.own, key=_order) if self._bridges is not None else ())

    def of_others(self) -> Iterator[Entry]:
        for prefix in sorted(self.others, key=_order):
            if leg := self._leg(owner := self.others[prefix]):
                yield Entry(prefix, owner.host, Route(prefix, *leg.hop) if leg.hop else None, leg.reason)

    def _leg(self, owner: PrefixOwner) -> Leg | None:
        if (key := (owner.host, owner.next_hops, owner.prefix.family)) not in self._legs:
            self._legs[key] = self._find_leg(*key)
        return self._legs[key]

    def _exported(self, prefix: Cidr) -> Entry:
        """If a bridge has such a range, its route leads there."""
        device = next((device for subnet, device in self._bridges or () if subnet.range.covers(prefix.range)), 0)
        return Entry(prefix, self._name, Route(prefix, device))


def _order(prefix: Cidr) -> tuple[int, int, int]:
    return prefix.family, prefix.start, prefix.prefix_len
