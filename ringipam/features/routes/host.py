"""Keeps kernel routes to the containers of other hosts, or offers this host's own to a routing daemon (docs/routes.md).

It asks the node which host has which addresses, and never touches routes of other programs.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, suppress
from math import inf
from typing import NamedTuple

import trio
from msgspec.structs import replace

from ringipam.errors import RingIpamError
from ringipam.features.routes.entries import Entries, Entry, Leg, Legs, direct_leg
from ringipam.features.routes.firewalls import Firewalls
from ringipam.features.routes.foreign import Foreign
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
from ringipam.features.routes.table import RouteTable, paced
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
from ringipam.host.strangers import foreign_next_hops
from ringipam.host.upkeep import Problems, answer_to, running
from ringipam.kernel.addresses import Interface, addresses
from ringipam.kernel.opening import Opening
from ringipam.kernel.routes import (
    PROTOCOL,
    NetworkChanges,
    Way,
)
from ringipam.model.address import Cidr, address_text, enclosing, family_of
from ringipam.model.config import parse_endpoint
from ringipam.model.names import names_text
from ringipam.node.clock import next_round_s

PAUSE_S = 0.5
"""The least time between two changes of the routes."""
JOINING_S, JOINING_PAUSE_PER_HOST_S, JOINING_PAUSE_MAX_S = 10.0, 0.025, 2.0
"""A join brings several changes, and each host then looks at all others. So for some time after a host has joined, the
pause is longer among many hosts."""
COMPARE_S = 60.0
"""How often all routes are compared with the kernel's although no change was reported."""
LEARN_S = 10.0
"""For this long after its start, the daemon still learns where the other hosts are. It then removes only a route that
would keep OSPF from passing on a new one."""
LOOK_S = 5.0
"""How often open connections are checked, as the kernel does not report them."""
RESOLVE_S = 10.0
"""How often the names of other hosts are looked up."""
MISSING_S = 4.0
"""For so long a host may lack routes without a warning, as a new one has yet to say where it takes packets."""


@asynccontextmanager
async def open_host(host: Host) -> AsyncIterator[None]:
    """Keep routes during the block. Then they stay, as containers go on while the daemon is down."""
    keeper = RouteKeeper(host)
    host.warn_by(keeper.warnings)
    host.views[ShowRoutes] = lambda _: keeper.show()
    host.views[ShowTunnels] = lambda _: keeper.show_tunnels()
    host.tunnel_mtu = keeper.tunnel_mtu
    host.api_hooks.metrics.append(keeper.tunnel.metrics)
    host.before_stop.append(keeper.remove_if_none_is_needed)
    # All but the first can take long: name servers that do not answer, and the lock of iptables.
    tasks = keeper.keep_routes, keeper.keep_names, keeper.firewalls.keep_iptables, keeper.firewalls.keep_nftables
    tunnel = keeper.tunnel.keep_looking, keeper.tunnel.keep_addresses
    async with running(*tunnel, *tasks if keeper.mode != "off" else (keeper.remove_tunnel,)):
        yield


class Network(NamedTuple):
    """What the kernel has said of this host's network."""

    addresses: list[Interface]
    ways: dict[int, Way | None]
    """To the hosts that were looked up so far."""


class RouteKeeper:
    def __init__(self, host: Host) -> None:
        self.mode = host.config.routes or "off"
        """`direct`, `export` or `off`."""
        self._host = host
        self._found = FoundRoutes()
        """The last answer of the node, without its prefixes."""
        self._number = 0
        self._asking = trio.Lock()
        self._named: dict[str, list[int]] = {}
        """The addresses of the other hosts that are known by name."""
        self._new_peers = trio.Event()
        self._joined_s = -inf
        self._core = host.node.watch(route_inputs if self.mode != "off" else bool)
        self._kernel: Network | None = None
        """None after the kernel has reported a change."""
        self._gateways: Iterable[int] | None = None
        """Those in the routes of other programs. None if they may have changed."""
        self._is_due = True
        """Whether more than prefixes has changed."""
        self._has_hosts_in_ranges = False
        self._look_s = 0.0
        """When open connections are checked again."""
        self._wary_s = 0.0
        """Until then they are checked before each change, as new prefixes can still cover what had no route."""
        self._next_hops: tuple[int, ...] = ()
        self._ranges: set[Cidr] = set()
        """All ranges since the start, except retired ones. If this host leaves the ring, its routes there go."""
        self._near: tuple[Cidr, ...] = ()
        """The networks that this host shares with others."""
        self._is_alone = True
        """Whether all other daemons run on this machine."""
        self._missing_since_s: dict[str, float] = {}
        """The hosts to which a route is missing."""
        self._netlink = host.table.netlink
        self._changes: NetworkChanges | None = None
        self._foreign = Foreign(host)
        self._table = RouteTable(self._netlink, self._let_requests_pass, host.presence.is_alone)
        self._entries = Entries(host.config.name, self._table)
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
        await self.tunnel.follow(WantedTunnels(), Paths())

    async def show_tunnels(self) -> TunnelsReport:
        """It asks the node first, as `cni install` needs the MTU right after a start."""
        await self._ask(None)
        await self._follow_with_tunnel()
        return await self.tunnel.show()

    async def tunnel_mtu(self) -> int | None:
        found = None if self.mode == "off" else await self.show_tunnels()
        return found.mtu if found is not None and found.state == "on" else None

    async def _follow_with_tunnel(self) -> None:
        found, paths = self._found, Paths()
        with suppress(OSError):  # the comparison of the routes reports it
            paths = self._ways().paths(found.tunnels.hosts, self._named) if found.tunnels.switch else paths
        await self.tunnel.follow(found.tunnels, paths)

    async def show(self) -> RoutesReport:
        """The routes, and what is missing, as in `ringipam routes --json`."""
        if self.mode == "off":
            await self._ask(None)
            reason = "this host runs with --routes off, or may not change routes"
            self._entries.reframe(lambda *_: Leg(None, reason), None)
        entries: list[Entry] = []
        with suppress(OSError):  # it is among the failures
            entries += self._entries.of_own() if self.mode == "export" else self._entries.of_others()
        entries += (Entry(*one, None, "") for shown in self._host.published_routes for one in shown())
        shown = [self._report(entry) async for entry in paced(entries, trio.lowlevel.checkpoint)]
        return RoutesReport(self.mode, shown, self._failures(), list(map(str, self._found.unrouted)))

    def _failures(self) -> list[str]:
        return [*self._problems.values(), *self.firewalls.warnings()]

    def _report(self, entry: Entry) -> RouteReport:
        prefix, host, route, reason = entry
        return RouteReport(
            prefix=str(prefix),
            host=host,
            via=address_text(route.gateway) if route and route.gateway is not None else "",
            device=device_name(route.device) if route and route.device else "",
            problem=self._table.refused.get(prefix, reason),
        )

    def warnings(self) -> list[str]:
        found = [*self._failures(), *self.tunnel.warnings(), *self._foreign.warnings()]
        due_s = trio.current_time() - MISSING_S
        if hosts := names_text(sorted(host for host, since_s in self._missing_since_s.items() if since_s <= due_s)):
            found.append(
                f"no routes lead to containers on {hosts}: see `ringipam routes`. If the hosts need no routes, start"
                " all of them with --routes off. They then keep no routes, and open no firewall for containers"
            )
        return found

    def _note_missing(self) -> None:
        """A silent host has a warning of its own, and a daemon on this machine needs no route."""
        entries, now = self._entries, trio.current_time()
        if self.mode == "export":
            missing = set() if entries.own.isdisjoint(self._table.refused) else {self._host.config.name}
        else:
            refused = (entries.others[prefix].host for prefix in self._table.refused if prefix in entries.others)
            missing = {*entries.lacking.values(), *refused}
        named = () if self._is_alone or self._is_tunnelled else missing - self._found.silent
        self._missing_since_s = {host: self._missing_since_s.get(host, now) for host in named}

    # ── the kernel ───────────────────────────────────────────────────────────────────────────────

    async def keep_routes(self) -> None:
        """Follow the changes that the core or the kernel reports. Compare all routes at first, and then seldom."""
        remove_from_s = trio.current_time() + LEARN_S
        compare_s = 0.0
        with NetworkChanges() as self._changes:
            while True:
                now = trio.current_time()
                self._core.take()
                self._note_changes()
                if now >= compare_s:
                    self._forget_the_kernel()
                    compare_s = min(next_round_s(COMPARE_S), remove_from_s if now < remove_from_s else inf)
                with suppress(RingIpamError):  # the disk fails, or the node is shutting down
                    await self._learn()
                if self._is_due or self._entries.due or self._table.is_unfinished:
                    with self._problems.reporting("routes"):
                        await self._follow(is_learning=now < remove_from_s)
                    self._note_changes()
                    if "routes" in self._problems:
                        self._forget_the_kernel()
                pause_s = self._pause_s(now)
                if not (self._is_due or self._entries.due):
                    with self._core.until_changed(min(compare_s, next_round_s(LOOK_S))):
                        await trio.lowlevel.wait_readable(self._changes)
                if trio.current_time() < now + pause_s:
                    await trio.sleep_until(now + pause_s)

    def _pause_s(self, now: float) -> float:
        hosts = len(self._found.peers) if now < self._joined_s + JOINING_S and not self._found.follow_groups else 0
        return min(max(PAUSE_S, hosts * JOINING_PAUSE_PER_HOST_S), JOINING_PAUSE_MAX_S)

    def _forget_the_kernel(self) -> None:
        self._kernel, self._gateways, self._is_due, self._table.is_stale = None, None, True, True

    def _note_changes(self) -> None:
        """Take what the kernel has reported. Our routes are read again only if it may have deleted some silently."""
        try:
            notices = self._changes.read(self._netlink) if self._changes else None
        except BufferError:
            self._forget_the_kernel()
            return
        if notices is None:
            return
        self._kernel, self._is_due = None, True
        for is_added, route in notices.routes:
            self._table.note(is_added, route)
            if route.protocol != PROTOCOL and route.gateway is not None:
                self._gateways = None
        # The tunnel has only single addresses, and its routes go with the last one.
        if not self._table.devices.isdisjoint(notices.devices) or self.tunnel.index in notices.thinned:
            self._forget_the_kernel()

    async def _let_requests_pass(self) -> None:
        self._note_changes()  # the kernel keeps only some hundred reports, and each of our routes makes one
        await trio.lowlevel.checkpoint()

    async def _learn(self) -> None:
        """Ask the node for the routes. Before they cover more, and now and then, look for addresses to leave out."""
        if await self._ask(self._next_hops):
            self._wary_s, self._look_s = trio.current_time() + LEARN_S, 0.0
        if (now := trio.current_time()) >= self._look_s or (self._entries.due and now < self._wary_s):
            self._look_s, has_new = next_round_s(LOOK_S), False
            with self._problems.reporting("routes"):
                if self._gateways is None:
                    self._gateways = foreign_next_hops(self._netlink)
                has_new = await self._foreign.look(self._ranges, self._gateways, lambda: networks_of(self._shared()))
            if has_new:
                await self._ask(self._next_hops)

    async def _follow(self, *, is_learning: bool) -> None:
        """Make the tunnel, the firewalls and the routes fit the last answer of the node. Raises OSError."""
        if self._is_due:
            self._is_due = False
            await self._reframe(is_learning=is_learning)
        due = list(self._entries.due)
        async for prefix in paced(due, self._let_requests_pass):
            self._entries.pass_on(prefix)
        await self.tunnel.follow_prefixes()
        has_changed = await self._table.settle(
            {*self._ranges, *self._found.retired},
            self._published(),
            lambda prefix: is_learning and self._is_managed(prefix.start),
            is_exported=self.mode == "export",
        )
        if has_changed and self._has_hosts_in_ranges:  # our own routes can then lead to another host
            self._kernel, self._is_due = None, True
        self._note_missing()

    async def _reframe(self, *, is_learning: bool) -> None:
        """Work out all that does not depend on single prefixes. Raises OSError."""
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
        hosts, ways, there = self._hosts(), self._ways(), self._network.addresses
        bridges = [(enclosing(at, length), device) for device, at, length in there if self._is_managed(at)]
        self._entries.reframe(self._legs(ways), bridges if hosts else None)
        self._has_hosts_in_ranges = any(map(self._is_managed, hosts))
        self._is_alone = all((way := ways.to(host)) and way.is_local for host in hosts)
        opening = self._needed_opening()
        # Without other hosts in sight, the rules from before the start may still be needed.
        is_certain = not is_learning or opening.devices or (self._entries.own and not self._found.peers)
        self.firewalls.want(opening if is_certain else None)
        self._publish(opening)

    def _legs(self, ways: Ways) -> Legs:
        if self._is_tunnelled:  # without an interface the routes are `unreachable`, and never direct
            problem = "" if self.tunnel.index else f"this host has no tunnel: {self.tunnel.problem}"
            leg = Leg((self.tunnel.index, None), problem, is_tunnelled=True)
            return lambda *_: leg
        if self.mode == "direct":
            return lambda host, hops, family: direct_leg(ways.next_hop(hops, family), host, hops, family)
        return lambda *_: None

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
            self._kernel = Network(addresses(self._netlink), {})
        return self._kernel

    def _ways(self) -> Ways:
        return Ways(self._netlink, self._found.peers, self._network.ways)

    def _shared(self) -> list[Interface]:
        """Return this host's addresses on the networks that it shares with other hosts."""
        return self._ways().shared(self._network.addresses, self._hosts())

    async def remove_if_none_is_needed(self) -> None:
        """Remove the routes that this process has set. Its host may have left the ring, or been removed, just now."""
        if not self._table.kept:
            return
        # The disk may hang.
        with trio.move_on_after(PAUSE_S), suppress(RingIpamError), self._problems.reporting("routes"):
            await self._ask(None)
            if not (self._entries.own or self._entries.others):
                if not self._found.tunnels.switch:
                    self.tunnel.remove()
                await self._table.remove_kept(self._published())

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
        """Ask the node for the routes, and tell it our next hops. Returns whether more than prefixes have changed."""
        async with self._asking:
            verb = FindRoutes(next_hops, frozenset(self._foreign.addresses), self._near, since=self._number)
            answer = await answer_to(self._host.node, verb)
            had = bool(self._entries.own), bool(self._entries.others)
            self.tunnel.move(self._entries.take(answer))
            self._number = answer.number
        found = replace(answer, own=(), others=(), gone=(), number=0, is_whole=True)
        if found == self._found and had == (bool(self._entries.own), bool(self._entries.others)):
            return False
        if found.peers != self._found.peers:
            self._new_peers.set()
        if len(found.peers) > len(self._found.peers):
            self._joined_s = trio.current_time()
        self._table.is_stale |= (found.ranges, found.retired) != (self._found.ranges, self._found.retired)
        self._found, self._is_due = found, True
        self._ranges = self._ranges.union(found.ranges).difference(found.retired)
        self._foreign.addresses = dict.fromkeys(filter(self._is_managed, self._foreign.addresses))
        return True

    def _hosts(self) -> set[int]:
        """Return the addresses of the other hosts, as far as they are known."""
        found = {at for peer in self._found.peers if (at := literal(peer)) is not None}
        return found.union(*self._named.values(), (hop for hop in self._found.next_hops if hop not in LINK_LOCAL))

    def _is_managed(self, address: int) -> bool:
        return any(address in one.range for one in self._ranges)

    def _needed_opening(self) -> Opening:
        ways, hosts = self._ways(), sorted(self._hosts()) if self._entries.own else ()
        devices = {host: way.device for host in hosts if (way := ways.to(host)) and not way.is_local}
        known = sorted({*devices, *self._found.own_addresses}) if devices else ()
        prefixes = [Cidr(host, 32 if family_of(host) == 4 else 128) for host in known]
        names = sorted(map(device_name, {*devices.values()}))
        emptied = {one.family for one in self._found.retired} - {one.family for one in self._ranges}
        ranges, pairs = sorted(self._ranges, key=str), list(self._found.networks.pairs())
        unrouted = [part for part in self._found.unrouted if self._is_managed(part.start)]  # not a retired range
        opening = Opening(self._port, ranges, prefixes, names, unrouted, sorted(emptied), networks=pairs)
        if self._is_tunnelled and names:
            return opening._replace(hosts=(), devices=[self.tunnel.name], tunnel=self.tunnel.name, cards=names)
        return opening
