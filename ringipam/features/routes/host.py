"""Keeps kernel routes to the containers of other hosts, or offers this host's own to a routing daemon (docs/routes.md).

It asks the node which host has which addresses, and never touches routes of other programs.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import asynccontextmanager, suppress
from functools import cache
from math import inf
from typing import NamedTuple

import trio

from ringipam.api.views import Why
from ringipam.errors import RingIpamError
from ringipam.features.routes.firewalls import Firewalls
from ringipam.features.routes.requests import (
    FindRoutes,
    FoundRoutes,
    RouteReport,
    RoutesReport,
    ShowRoutes,
    ShowTunnels,
    TunnelsReport,
    WantedTunnels,
)
from ringipam.features.routes.rules import route_inputs
from ringipam.features.routes.tunnel import TunnelKeeper
from ringipam.features.routes.ways import (
    LINK_LOCAL,
    Paths,
    Ways,
    device_name,
    literal,
    networks_of,
    own_next_hops,
    resolved,
)
from ringipam.host import Host, Routing
from ringipam.host.strangers import foreign_next_hops, name_servers
from ringipam.host.upkeep import Problems, answer_to, running
from ringipam.kernel.addresses import Interface, addresses
from ringipam.kernel.netlink import INTERFACES, ROUTES, RULES, Changes, Netlink
from ringipam.kernel.opening import Opening
from ringipam.kernel.routes import BACKSTOP, Route, Way, delete_route, put_route, reaches_elsewhere, routes
from ringipam.kernel.sockets import NETLINK_SOCK_DIAG, connected_addresses
from ringipam.model.address import TICKETS, Cidr, address_text, enclosing, family_of
from ringipam.model.config import parse_endpoint
from ringipam.model.names import names_text
from ringipam.node.clock import next_round_s

PAUSE_S = 0.5
"""The least time between two comparisons of the routes."""
JOINING_S, JOINING_PAUSE_PER_HOST_S, JOINING_PAUSE_MAX_S = 10.0, 0.025, 2.0
"""A join brings several changes, and each host compares all its routes. So for some time after a host has joined, the
pause is longer among many hosts."""
COMPARE_S = 60.0
"""How often they are compared although no change was reported."""
LEARN_S = 10.0
"""For this long after its start, the daemon still learns where the other hosts are. It then removes only a route that
would keep OSPF from passing on a new one."""
LOOK_S = 5.0
"""How often open connections are checked, as the kernel does not report them."""
RESOLVE_S = 10.0
"""How often the names of other hosts are looked up."""
FOREIGN_MAX, ASKED_MAX, NAMED_MAX = 512, 64, 5
"""How many addresses routes leave out, how many are looked up at once, and how many a warning names."""
MISSING_S = 4.0
"""For so long a host may lack routes without a warning, as a new one has yet to say where it takes packets."""


@asynccontextmanager
async def open_host(host: Host) -> AsyncIterator[None]:
    """Keep routes during the block. Then they stay, as containers go on while the daemon is down."""
    keeper = RouteKeeper(host)
    host.warn_by(keeper.warnings)
    host.views[ShowRoutes] = lambda _: keeper.show()
    host.views[ShowTunnels] = lambda _: keeper.show_tunnels()
    host.api_hooks.metrics.append(keeper.tunnel.metrics)
    host.before_stop.append(keeper.remove_if_none_is_needed)
    # All but the first can take long: name servers that do not answer, and the lock of iptables.
    tasks = keeper.keep_routes, keeper.keep_names, keeper.firewalls.keep_iptables, keeper.firewalls.keep_nftables
    tunnel = keeper.tunnel.keep_looking, keeper.tunnel.keep_addresses
    async with running(*tunnel, *tasks if keeper.mode != "off" else (keeper.remove_tunnel,)):
        yield


class Entry(NamedTuple):
    """A prefix and its route, or the reason why there is none."""

    prefix: Cidr
    host: str
    route: Route | None
    reason: str = ""


class Network(NamedTuple):
    """What the kernel has said of this host's network."""

    addresses: list[Interface]
    gateways: Iterable[int]
    """Those in the routes of other programs."""
    ways: dict[int, Way | None]
    """To the hosts that were looked up so far."""


class RouteKeeper:
    def __init__(self, host: Host) -> None:
        self.mode = host.config.routes or "off"
        """`direct`, `export` or `off`."""
        self._host = host
        self._found = FoundRoutes()
        self._named: dict[str, list[int]] = {}
        """The addresses of the other hosts that are known by name."""
        self._new_peers = trio.Event()
        self._joined_s = -inf
        self._core = host.node.watch(route_inputs if self.mode != "off" else bool)
        self._kernel: Network | None = None
        """None after the kernel has reported a change."""
        self._is_due = True
        """Whether the routes must be compared."""
        self._is_unfinished = False
        """Whether the last comparison has left a route that is missing or not needed."""
        self._has_hosts_in_ranges = False
        self._look_s = 0.0
        """When open connections are checked again."""
        self._next_hops: tuple[int, ...] = ()
        self._ranges: set[Cidr] = set()
        """All ranges since the start, except retired ones. If this host leaves the ring, its routes there go."""
        self._own: tuple[Entry, ...] = ()
        """This host's ranges. Packets to unused addresses end here, and do not go on to another router."""
        self._others: tuple[Entry, ...] = ()
        """The ranges of other hosts, in mode `direct`."""
        self._near: tuple[Cidr, ...] = ()
        """The networks that this host shares with others."""
        self._foreign: dict[int, None] = {}
        """Addresses in the ranges that this host reaches by another route, such as that of an operator. They stay here
        until a restart, as the operator may come again."""
        self._refused: dict[Cidr, str] = {}
        """Prefixes whose route the kernel refuses, and why."""
        self._missing_since_s: dict[str, float] = {}
        """The hosts to which a route is missing."""
        self._kept: set[Cidr] = set()
        """Prefixes whose routes this process has needed. Others may be those of another daemon on this host."""
        self._containers: set[int] = set()
        """Addresses that would be in `_foreign`, but are leased."""
        self._netlink = host.table.netlink
        self._problems = Problems()
        self._port = parse_endpoint(host.config.listen_on)[1]
        self.firewalls = Firewalls(self._problems, self._port)
        self.tunnel = TunnelKeeper(host, self._problems, self._compare_soon)

    def _compare_soon(self) -> None:
        self._is_due = True
        self._core.wake()

    @property
    def _is_tunnelled(self) -> bool:
        return self._found.tunnels.state == "on"

    async def remove_tunnel(self) -> None:
        """For a daemon without routes. An earlier run may have had a tunnel."""
        await self.tunnel.follow(WantedTunnels(), (), Paths())

    async def show_tunnels(self) -> TunnelsReport:
        """It asks the node first, as `cni install` needs the MTU right after a start."""
        await self._ask(None)
        await self._follow_with_tunnel()
        return await self.tunnel.show()

    async def _follow_with_tunnel(self) -> None:
        found, paths = self._found, Paths()
        with suppress(OSError):  # the comparison of the routes reports it
            paths = self._ways().paths(found.tunnels.hosts, self._named) if found.tunnels.switch else paths
        await self.tunnel.follow(found.tunnels, found.others, paths)

    async def show(self) -> RoutesReport:
        """The routes, and what is missing, as in `ringipam routes --json`."""
        if self.mode == "off":
            await self._ask(None)
            reason = "this host runs with --routes off, or may not change routes"
            self._others = tuple(Entry(one.prefix, one.host, None, reason) for one in self._found.others)
        published = (Entry(*one, None, "") for shown in self._host.published_routes for one in shown())
        shown = list(map(self._report, (*self._shown, *published)))
        return RoutesReport(self.mode, shown, self._failures(), list(map(str, self._found.unrouted)))

    def _failures(self) -> list[str]:
        return [*self._problems.values(), *self.firewalls.warnings()]

    @property
    def _shown(self) -> tuple[Entry, ...]:
        return self._own if self.mode == "export" else self._others

    def _report(self, entry: Entry) -> RouteReport:
        prefix, host, route, reason = entry
        return RouteReport(
            prefix=str(prefix),
            host=host,
            via=address_text(route.gateway) if route and route.gateway is not None else "",
            device=device_name(route.device) if route and route.device else "",
            problem=self._refused.get(prefix, reason),
        )

    def warnings(self) -> list[str]:
        found = [*self._failures(), *self.tunnel.warnings()]
        if self._foreign:
            named = ", ".join(map(address_text, list(self._foreign)[:NAMED_MAX]))
            found.append(
                f"this host talks to {named}, which lies in the cluster's ranges and is no container: routes leave"
                " that out until a restart. Unless you have, exclude its network on all hosts, or choose another range"
            )
        due_s = trio.current_time() - MISSING_S
        if hosts := names_text(sorted(host for host, since_s in self._missing_since_s.items() if since_s <= due_s)):
            found.append(
                f"no routes lead to containers on {hosts}: see `ringipam routes`. If the hosts need no routes, start"
                " all of them with --routes off. They then keep no routes, and open no firewall for containers"
            )
        return found

    def _note_missing(self) -> None:
        """A silent host has a warning of its own, and a daemon on this machine needs no route."""
        ways, now = self._ways(), trio.current_time()
        is_alone = all((way := ways.to(host)) and way.is_local for host in self._hosts())
        missing = {entry.host for entry in self._shown if entry.reason or entry.prefix in self._refused}
        named = () if is_alone or self._is_tunnelled else missing - self._found.silent
        self._missing_since_s = {host: self._missing_since_s.get(host, now) for host in named}

    # ── the kernel ───────────────────────────────────────────────────────────────────────────────

    async def keep_routes(self) -> None:
        """Compare the routes when the core or the kernel reports a change, and otherwise seldom."""
        remove_from_s = trio.current_time() + LEARN_S
        compare_s = 0.0
        with Changes(INTERFACES | ROUTES | RULES) as changes:
            while True:
                now = trio.current_time()
                self._core.take()
                if self._has_changed(changes) or now >= compare_s:
                    self._kernel, self._is_due = None, True
                    compare_s = min(next_round_s(COMPARE_S), remove_from_s if now < remove_from_s else inf)
                with suppress(RingIpamError):  # the disk fails, or the node is shutting down
                    await self._learn()
                if self._is_due:
                    self._is_due = False
                    with self._problems.reporting("routes"):
                        await self._compare(is_learning=now < remove_from_s)
                        compare_s = min(compare_s, next_round_s(LOOK_S) if self._is_unfinished else inf)
                    if self._has_changed(changes) or "routes" in self._problems:
                        self._kernel, self._is_due = None, True
                pause_s = self._pause_s(now)
                if not self._is_due:
                    with self._core.until_changed(min(compare_s, next_round_s(LOOK_S))):
                        await trio.lowlevel.wait_readable(changes)
                if trio.current_time() < now + pause_s:
                    await trio.sleep_until(now + pause_s)

    def _pause_s(self, now: float) -> float:
        hosts = len(self._found.peers) if now < self._joined_s + JOINING_S and not self._found.follow_groups else 0
        return min(max(PAUSE_S, hosts * JOINING_PAUSE_PER_HOST_S), JOINING_PAUSE_MAX_S)

    def _has_changed(self, changes: Changes) -> bool:
        """Whether the kernel has reported a change. Our own routes count only if they can lead to another host."""
        return changes.any() if self._has_hosts_in_ranges else changes.any_but_by(self._netlink)

    async def _learn(self) -> None:
        """Ask the node for the routes. Before they change, and now and then, look for addresses to leave out."""
        if await self._ask(self._next_hops) or trio.current_time() >= self._look_s:
            self._look_s = next_round_s(LOOK_S)
            if await self._note_foreign():
                await self._ask(self._next_hops)

    async def _compare(self, *, is_learning: bool) -> None:
        """Make the routes and the firewalls fit the last answer of the node. Raises OSError."""
        shared = self._shared()
        told = self._next_hops, self._near
        self._next_hops = own_next_hops(shared, self._ranges, self._ways().sources(self._hosts()))
        if self._is_tunnelled:  # so that no host sends unencrypted packets here, not even one that has just joined
            self._next_hops = ()
        self._near = networks_of(shared)
        if told != (self._next_hops, self._near):
            with suppress(RingIpamError):
                await self._ask(self._next_hops)
        await self._follow_with_tunnel()
        self._others = tuple(
            self._tunnelled() if self._is_tunnelled else self._direct() if self.mode == "direct" else ()
        )
        hosts = self._hosts()
        self._own = tuple(self._exported()) if hosts else ()
        self._has_hosts_in_ranges = any(map(self._is_managed, hosts))
        opening = self._needed_opening()
        # Without other hosts in sight, the rules from before the start may still be needed.
        is_certain = not is_learning or opening.devices or (self._found.own and not self._found.peers)
        self.firewalls.want(opening if is_certain else None)
        self._publish(opening)
        self._keep(remove=not is_learning)
        self._note_missing()

    def _publish(self, opening: Opening) -> None:
        """Tell other features what they need to know. Only networks do, so it changes seldom without them."""
        routing = Routing()
        if self._found.networks:
            known = {peer: [at] for peer in self._found.peers if (at := literal(peer)) is not None} | self._named
            routing = Routing(tuple(opening.devices), self._found.unrouted, known, self._is_tunnelled)
        if routing != self._host.routing:
            self._host.routing = routing
            for note in self._host.on_routing:
                note()

    @property
    def _network(self) -> Network:
        """What the kernel has said since it has last reported a change. Raises OSError."""
        if self._kernel is None:
            self._kernel = Network(addresses(self._netlink), foreign_next_hops(self._netlink), {})
        return self._kernel

    def _ways(self) -> Ways:
        return Ways(self._netlink, self._found.peers, self._network.ways)

    def _shared(self) -> list[Interface]:
        """Return this host's addresses on the networks that it shares with other hosts."""
        return self._ways().shared(self._network.addresses, self._hosts())

    async def remove_if_none_is_needed(self) -> None:
        """Remove the routes that this process has set. Its host may have left the ring, or been removed, just now."""
        if not self._kept:
            return
        # The disk may hang.
        with trio.move_on_after(PAUSE_S), suppress(RingIpamError), self._problems.reporting("routes"):
            await self._ask(None)
            if not (self._found.own or self._found.others):
                if not self._found.tunnels.switch:
                    self.tunnel.remove()
                unneeded = self._kept - self._published()
                for route in [one for one in routes(self._netlink) if one.destination in unneeded]:
                    delete_route(self._netlink, route)

    def _published(self) -> set[Cidr]:
        """A range may have been added over addresses that are unique by routes."""
        return {prefix for shown in self._host.published_routes for prefix, _ in shown()}

    async def keep_names(self) -> None:
        """Look up the other hosts that are known by name. Their addresses can change."""
        while True:
            peers, self._new_peers = self._found.peers, trio.Event()
            named = {peer: await resolved(peer) or self._named.get(peer, []) for peer in peers if literal(peer) is None}
            if named != self._named:
                self._named, self._look_s, self._is_due = named, 0.0, True
                self._core.wake()
            with trio.move_on_after(RESOLVE_S if named else inf):
                await self._new_peers.wait()

    async def _ask(self, next_hops: tuple[int, ...] | None) -> bool:
        """Ask the node for the routes, and tell it this host's next hops. Returns whether something changed."""
        answer = await answer_to(self._host.node, FindRoutes(next_hops, frozenset(self._foreign), self._near))
        if answer is self._found:
            return False
        if answer.peers != self._found.peers:
            self._new_peers.set()
        if len(answer.peers) > len(self._found.peers):
            self._joined_s = trio.current_time()
        self._found, self._is_due = answer, True
        self._ranges = self._ranges.union(answer.ranges).difference(answer.retired)
        self._foreign = dict.fromkeys(filter(self._is_managed, self._foreign))
        return True

    async def _note_foreign(self) -> bool:
        """Look for addresses in the ranges that this host reaches by another route. Returns whether there are new ones.

        A route of ours would cut them off, and end the session of an operator who works from there.
        """
        known = len(self._foreign)
        found: set[int] = set()
        with self._problems.reporting("routes"), Netlink(NETLINK_SOCK_DIAG) as sockets:
            servers = set(name_servers())
            near = cache(lambda: networks_of(self._shared()))
            used = connected_addresses(sockets).union(self._network.gateways, servers)
            found = {
                address
                for address in used - self._foreign.keys()
                if any(address in one.range and reaches_elsewhere(self._netlink, address, one) for one in self._ranges)
                and not any(address in network.range for network in near())
            }
        self._containers &= found
        if found <= self._containers:
            return False
        limit = trio.CapacityLimiter(ASKED_MAX)

        async def note(address: int) -> None:
            with suppress(RingIpamError):
                async with limit:
                    answer = await answer_to(self._host.node, Why(address))
                # A host that does not answer may have a container that is the name server.
                if answer.leases or (answer.missing and address in servers):
                    self._containers.add(address)
                    return
            self._foreign[address] = None

        async with trio.open_nursery() as nursery:
            for address in sorted(found - self._containers)[: FOREIGN_MAX - known]:
                nursery.start_soon(note, address)
        return len(self._foreign) > known

    def _hosts(self) -> set[int]:
        """Return the addresses of the other hosts, as far as they are known."""
        found = {at for peer in self._found.peers if (at := literal(peer)) is not None}
        hops = {hop for hops in {one.next_hops for one in self._found.others} for hop in hops}
        return found.union(*self._named.values(), (hop for hop in hops if hop not in LINK_LOCAL))

    def _is_managed(self, address: int) -> bool:
        return any(address in one.range for one in self._ranges)

    def _keep(self, *, remove: bool) -> None:
        """Make the kernel's routes equal to those that are needed, inside the cluster's ranges.

        Where no route is known, the kernel keeps its own, which may be the one from before a restart.
        """
        ranges = [one.range for one in (*self._ranges, *self._found.retired)]
        found = [route for route in routes(self._netlink) if any(route.destination.start in one for one in ranges)]
        backstops = {route.destination: route for route in found if route.metric == BACKSTOP}
        there = backstops | {route.destination: route for route in found if route.metric != BACKSTOP}
        self._refused = {}
        published = self._published()
        needed = [entry for entry in (*self._own, *self._others) if entry.prefix not in published]
        prefixes = {entry.prefix for entry in needed}
        self._kept = (self._kept & there.keys()) | prefixes
        unneeded = there.keys() - prefixes - published
        is_shared = bool(unneeded - self._kept) and not self._host.presence.is_alone()
        if is_shared:
            unneeded &= self._kept
        missing = [route for prefix, _, route, _ in needed if route is not None and there.get(prefix) != route]
        tunnelled = {entry.prefix for entry in self._others} - published if self._is_tunnelled else set()
        missing += [Route(prefix, metric=BACKSTOP) for prefix in tunnelled - backstops.keys()]
        # OSPFv2 names a prefix by its first or last address. A routing daemon drops a new one whose name is taken.
        ends = {end for route in missing for end in _ends(route.destination)} if self.mode == "export" else set()
        in_the_way = {prefix for prefix in unneeded if not ends.isdisjoint(_ends(prefix))}
        self._delete(there[prefix] for prefix in in_the_way)
        for route in missing:
            try:
                put_route(self._netlink, route, is_tunnelled=route.device == self.tunnel.index)
            except OSError as error:
                self._refused[route.destination] = f"the kernel refuses it: {error.strerror}"
        self._is_unfinished = is_shared or bool(self._refused)
        gone = {one for one in unneeded - in_the_way if remove or not self._is_managed(one.start)}
        self._delete(there[one] for one in gone)
        self._delete(backstops[one] for one in backstops.keys() - tunnelled if one in gone or one in prefixes)

    def _delete(self, unneeded: Iterable[Route]) -> None:
        for route in unneeded:
            prefix = route.destination
            if prefix.size > 1 or prefix.start not in TICKETS.range:  # a range such as fd00::/8 contains the tickets
                delete_route(self._netlink, route)

    def _tunnelled(self) -> Iterator[Entry]:
        """Yield the routes into the tunnel. Without an interface they are `unreachable`, and never direct."""
        problem = "" if self.tunnel.index else f"this host has no tunnel: {self.tunnel.problem}"
        for prefix, host, _ in self._found.others:
            yield Entry(prefix, host, Route(prefix, self.tunnel.index), problem)

    def _direct(self) -> Iterator[Entry]:
        """Yield the routes to the ranges of other hosts."""
        found = cache(self._ways().next_hop)
        for prefix, host, hops in self._found.others:
            hop = found(hops, prefix.family)
            if hop is not None:
                yield Entry(prefix, host, Route(prefix, *hop))
            elif hops:
                told = ", ".join(map(address_text, hops))
                where = f"{host} ({told}) is on no IPv{prefix.family} network of this host"
                yield Entry(prefix, host, None, f"{where}: run `ringipam tunnels on`, or see docs/routes.md")
            else:
                why = f"{host} keeps no routes itself, or shares no network with the others"
                why += ": for hosts in different networks, run `ringipam tunnels on`, or see docs/routes.md"
                yield Entry(prefix, host, None, why)

    def _exported(self) -> Iterator[Entry]:
        """Yield the routes to this host's own ranges. If a bridge has such a range, its route leads there."""
        there = self._network.addresses
        bridges = [(enclosing(at, length), device) for device, at, length in there if self._is_managed(at)]
        for prefix in self._found.own:
            device = next((device for subnet, device in bridges if subnet.range.covers(prefix.range)), 0)
            yield Entry(prefix, self._host.config.name, Route(prefix, device))

    def _needed_opening(self) -> Opening:
        ways, hosts = self._ways(), sorted(self._hosts()) if self._own else ()
        devices = {host: way.device for host in hosts if (way := ways.to(host)) and not way.is_local}
        known = sorted({*devices, *self._found.own_addresses}) if devices else ()
        prefixes = [Cidr(host, 32 if family_of(host) == 4 else 128) for host in known]
        names = sorted(map(device_name, {*devices.values()}))
        emptied = {one.family for one in self._found.retired} - {one.family for one in self._ranges}
        ranges, pairs = sorted(self._ranges, key=str), list(self._found.networks.pairs())
        opening = Opening(self._port, ranges, prefixes, names, self._found.unrouted, sorted(emptied), networks=pairs)
        if self._is_tunnelled and names:
            return opening._replace(hosts=(), devices=[self.tunnel.name], tunnel=self.tunnel.name, cards=names)
        return opening


def _ends(prefix: Cidr) -> tuple[int, int]:
    return prefix.start, prefix.range.end - 1
