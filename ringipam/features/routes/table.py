"""Keeps our routes in the kernel's table as they are wanted.

It has a copy of that table, as a router has of its FIB, and corrects the copy by the kernel's notices. A prefix is open
while its route may differ from the wanted one, and only open prefixes are touched. If the copy is stale, the table is
read again. New routes come before old ones go, so that no packet takes the default route meanwhile.

A backstop (backstops.py) must never take the packets of a route. So it comes after the routes, goes before them, and is
left out while a shorter route of ours contains it.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Container, Iterable

import trio

from ringipam.features.routes.backstops import around
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import BACKSTOP, METRIC, PROTOCOL, Route, delete_route, each_route, put_route, routes
from ringipam.model.address import TICKETS, Cidr

BATCH = 32
"""After so many routes, waiting requests get their turn."""


async def paced[T](items: Iterable[T], pause: Callable[[], Awaitable[None]]) -> AsyncIterator[T]:
    for count, item in enumerate(items, 1):
        yield item
        if not count % BATCH:
            await pause()


class RouteTable:
    def __init__(self, netlink: Netlink, pause: Callable[[], Awaitable[None]], is_alone: Callable[[], bool]) -> None:
        """`is_alone` tells whether no other daemon runs on this host."""
        self._netlink = netlink
        self._pause = pause
        self._is_alone = is_alone
        self._wanted: dict[Cidr, Route | None] = {}
        self._tunnelled: set[Cidr] = set()
        self._covers: frozenset[Cidr] = frozenset()
        """The prefixes that need a backstop, beside those that are tunnelled."""
        self._covers_in: dict[Cidr, list[Cidr]] = {}
        """Prefix → the longer ones in it that are in `_covers`."""
        self._there: dict[Cidr, Route] = {}
        self._backstops: dict[Cidr, Route] = {}
        self._open: set[Cidr] = set()
        """The prefixes whose routes may not be as they are wanted."""
        self._noted: set[tuple[Cidr, int]] = set()
        """The prefixes and metrics of which the kernel has reported since its table was last asked for."""
        self._changing = trio.Lock()
        self.is_stale = True
        """Whether the kernel's table must be read."""
        self.devices: set[int] = set()
        """Of our routes. If a device goes down or loses an address, the kernel deletes routes and does not say so."""
        self.kept: set[Cidr] = set()
        """Prefixes whose routes this process has needed. Others may be those of another daemon on this host."""
        self.refused: dict[Cidr, str] = {}
        """Prefixes whose route the kernel refuses, and why."""
        self.is_unfinished = False
        """Whether a route is missing, or one is left that may be another daemon's."""

    def want(self, prefix: Cidr, route: Route | None, *, is_tunnelled: bool = False) -> None:
        """With None, no route is known. The kernel then keeps its own, which may be the one from before a restart."""
        self._wanted[prefix] = route
        if is_tunnelled:
            self._tunnelled.add(prefix)
        else:
            self._tunnelled.discard(prefix)
        self._open.add(prefix)

    def unwant(self, prefix: Cidr) -> None:
        self._wanted.pop(prefix, None)
        self._tunnelled.discard(prefix)
        self._open.add(prefix)

    def cover(self, prefixes: frozenset[Cidr]) -> None:
        """Want backstops for these prefixes."""
        if prefixes != self._covers:
            self._open.update(prefixes ^ self._covers)
            self._covers = prefixes
            self._covers_in = {}
            for prefix in prefixes:
                for shorter in around(prefix):
                    self._covers_in.setdefault(shorter, []).append(prefix)

    def note(self, is_added: bool, route: Route) -> None:
        """Take a change that others have made. A route of theirs with our metric may have replaced ours."""
        if route.protocol == PROTOCOL or route.metric in (METRIC, BACKSTOP):
            self._noted.add((route.destination, route.metric))
            self._know(route, is_there=is_added and route.protocol == PROTOCOL)
            self._open.add(route.destination)

    def _know(self, route: Route, *, is_there: bool) -> None:
        known = self._backstops if route.metric == BACKSTOP else self._there
        if is_there:
            known[route.destination] = route
            self.devices.add(route.device)
        else:
            known.pop(route.destination, None)

    async def settle(
        self, ranges: Collection[Cidr], spared: Container[Cidr], stays: Callable[[Cidr], bool], *, is_exported: bool
    ) -> bool:
        """Make the routes within `ranges` fit, apart from those `spared`. Returns whether it has changed any.

        A route that is not wanted `stays` for now if that says so. Raises OSError.
        """
        try:
            async with self._changing:
                if self.is_stale:
                    await self._read()
                return await self._settle(ranges, spared, stays, is_exported)
        except OSError:
            self.is_stale = True
            raise

    async def _settle(
        self, ranges: Collection[Cidr], spared: Container[Cidr], stays: Callable[[Cidr], bool], is_exported: bool
    ) -> bool:
        missing: list[Route] = []
        unneeded: list[Cidr] = []
        bare: list[Route] = []
        taken, self._open = self._open, set()
        taken.update([cover for prefix in taken for cover in self._covers_in.get(prefix, ())])
        covered = {prefix for prefix in taken & self._covers if not self._is_inside_a_route(prefix, stays)}
        async for prefix in paced(taken, self._pause):
            self.refused.pop(prefix, None)
            needs_backstop = prefix in covered or prefix in self._tunnelled
            if prefix in spared:
                if prefix in self._wanted:
                    self._open.add(prefix)
            elif prefix in self._wanted or (needs_backstop and prefix not in self._there):
                self.kept.add(prefix)
                missing += self._missing(prefix, needs_backstop=needs_backstop)
                if prefix in self._backstops and not needs_backstop:
                    bare.append(self._backstops[prefix])
            elif self._has(prefix) and _is_within(prefix, ranges):
                unneeded.append(prefix)
                missing += self._missing(prefix, needs_backstop=needs_backstop)
            else:
                self.kept.discard(prefix)
        foreign = set(unneeded) - self.kept
        if foreign and self._is_alone():
            foreign = set()
        # OSPFv2 names a prefix by its first or last address. A routing daemon drops a new one whose name is taken.
        ends = {end for route in missing for end in _ends(route.destination)} if is_exported else set()
        ours = [prefix for prefix in unneeded if prefix not in foreign]
        in_the_way = {prefix for prefix in ours if not ends.isdisjoint(_ends(prefix))} if ends else set()
        gone = {prefix for prefix in ours if prefix not in in_the_way and not stays(prefix)}
        self._open.update(set(unneeded) - in_the_way - gone)
        await self._remove(in_the_way, covered)
        await self._add(missing)
        async for route in paced(bare, self._pause):
            self._delete(route)
        await self._remove(gone, covered)
        self.is_unfinished = bool(foreign or self.refused)
        return bool(in_the_way or gone or bare) or any(route.destination not in self.refused for route in missing)

    async def remove_kept(self, spared: Container[Cidr]) -> None:
        """Remove the routes that this process has set, and want none any more. Raises OSError."""
        async with self._changing:
            self._wanted.clear()
            self.cover(frozenset())
            for route in routes(self._netlink):
                if route.destination in self.kept and route.destination not in spared:
                    self._delete(route)

    async def _read(self) -> None:
        await self._pause()  # takes the reports that are older than the list
        found = each_route(self._netlink)
        devices = set()
        self._there = {}
        self._backstops = {}
        self._noted = set()
        self.is_stale = False
        self._open.update(self._wanted, self._covers, self.kept)
        async for route in paced(found, self._pause):
            if (route.destination, route.metric) not in self._noted:
                self._know(route, is_there=True)
                self._open.add(route.destination)
            devices.add(route.device)
        self.devices = devices

    def _has(self, prefix: Cidr) -> bool:
        return prefix in self._there or prefix in self._backstops

    def _missing(self, prefix: Cidr, *, needs_backstop: bool) -> list[Route]:
        route = self._wanted.get(prefix)
        found = [route] if route is not None and self._there.get(prefix) != route else []
        if needs_backstop and prefix not in self._backstops:
            found.append(Route(prefix, metric=BACKSTOP))
        return found

    def _is_inside_a_route(self, prefix: Cidr, stays: Callable[[Cidr], bool]) -> bool:
        return any(self._will_have(shorter, stays) for shorter in around(prefix))

    def _will_have(self, prefix: Cidr, stays: Callable[[Cidr], bool]) -> bool:
        """Whether a prefix has a route once the table is settled."""
        if prefix in self._wanted:
            return self._wanted[prefix] is not None or prefix in self._there
        return prefix in self._there and stays(prefix)

    async def _add(self, missing: list[Route]) -> None:
        """The longest prefixes come first, as a shorter one would take their packets meanwhile."""
        ordered = sorted(missing, key=lambda route: (route.metric, -route.destination.prefix_len))
        async for route in paced(ordered, self._pause):
            prefix = route.destination
            try:
                put_route(self._netlink, route, is_tunnelled=prefix in self._tunnelled)
            except OSError as error:
                self.refused[prefix] = f"the kernel refuses it: {error.strerror}"
                self._open.add(prefix)
            else:
                self._know(route, is_there=True)

    async def _remove(self, prefixes: Iterable[Cidr], covered: Container[Cidr]) -> None:
        """The shortest prefixes go first, for the same reason. Those that are `covered` keep their backstops."""
        async for prefix in paced(sorted(prefixes, key=lambda prefix: prefix.prefix_len), self._pause):
            if prefix in covered:
                self.kept.add(prefix)
            else:
                self.kept.discard(prefix)
                if prefix in self._backstops:
                    self._delete(self._backstops[prefix])
            if prefix in self._there:
                self._delete(self._there[prefix])

    def _delete(self, route: Route) -> None:
        delete_route(self._netlink, route)
        self._know(route, is_there=False)


def _is_within(prefix: Cidr, ranges: Iterable[Cidr]) -> bool:
    is_ticket = prefix.size == 1 and prefix.start in TICKETS.range  # a range such as fd00::/8 contains the tickets
    return not is_ticket and any(prefix.start in whole.range for whole in ranges)


def _ends(prefix: Cidr) -> tuple[int, int]:
    return prefix.start, prefix.range.end - 1
