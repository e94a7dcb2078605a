"""Watches what the routes depend on. Each source has one observer, which owns its cache.

    observer        has                                   is outdated by
    Answers         the ring, from the node               a step of the node (`route_inputs`)
    Names           the addresses behind hosts' names     other members, or 10 s
    KernelNetwork   addresses, and the ways to hosts      each notice of the kernel, except those of our own routes
    Foreign         open connections into the ranges      another ring or name, or 5 s (foreign.py)

`Observers.version` changes with each of the first three, and `Observers.observed` returns them as one value. Moved
prefixes are not part of that value: they go straight to the routes and the tunnel. A version never returns, not even if
a change is undone, as that change may have been applied meanwhile.
"""

import socket
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from math import inf

import trio
from msgspec.structs import replace

from ringipam.errors import RequestError
from ringipam.features.routes.backstops import backstops
from ringipam.features.routes.entries import Entries
from ringipam.features.routes.foreign import Foreign
from ringipam.features.routes.hops import Observed, OwnSide, Ring, host_addresses, own_side
from ringipam.features.routes.requests import FindRoutes
from ringipam.features.routes.tunnel_paths import daemon_addresses, own_addresses
from ringipam.features.routes.ways import LINK_LOCAL, Ways, literal
from ringipam.host import Host
from ringipam.host.strangers import foreign_next_hops
from ringipam.host.upkeep import answer_to
from ringipam.kernel.addresses import Interface, addresses
from ringipam.kernel.links import mtu_of
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import (
    ELSEWHERE,
    PROTOCOL,
    NetworkChanges,
    Notices,
    Route,
    Way,
    foreign_routes,
    mtu_towards,
    way_to,
)
from ringipam.kernel.sockets import connection_counts
from ringipam.model.address import Cidr, parse_address
from ringipam.model.hostport import parse_endpoint
from ringipam.model.other_paths import SHORTEST
from ringipam.server.routes import Asker

RESOLVE_S = 10.0
"""How often the names of other hosts are looked up."""

OnMoved = Callable[[Mapping[Cidr, str]], None]
"""Takes the prefixes that have another host now. "" stands for no other host."""


class Observers:
    def __init__(self, host: Host, entries: Entries, on_moved: OnMoved, wake: Callable[[], None]) -> None:
        self.foreign = Foreign(host)
        self.answers = Answers(host.node, entries, on_moved)
        self.names = Names(self.on_new_addresses)
        self.kernel = KernelNetwork(host.table.netlink)
        self._wake = wake
        self._first_peers = [address for peer in host.config.peers if (address := literal(peer)) is not None]
        """They may not be members yet."""
        self._observed: Observed | None = None
        self._observed_at: object = None
        """The `version` of `_observed`."""
        self._foreign_inputs: object = None
        """What the last look for foreign addresses has rested on."""

    @property
    def version(self) -> object:
        return self.answers.version, self.names.version, self.kernel.version, self.foreign.name_servers

    async def ask(self, *, is_telling: bool) -> bool:
        """Ask the node, and maybe tell it our next hops. Returns whether more than prefixes has changed."""
        before = self.answers.version
        await self.answers.ask(self.foreign.addresses, is_telling=is_telling)
        if self.answers.version == before:
            return False
        ring = self.answers.ring
        self.names.follow(ring.found.peers)
        self.foreign.keep_only(ring.is_managed)
        return True

    async def look_for_foreign(self) -> bool:
        """Return whether this host talks to further addresses that routes must leave out. Raises OSError."""
        ranges = self.answers.ring.ranges
        self._foreign_inputs = self.version, connection_counts()
        return await self.foreign.look(ranges, self.kernel.gateways, lambda: own_side(self.observed()).networks)

    def backstops(self) -> frozenset[Cidr]:
        """Raises OSError."""
        ring, _, hosts, _ = self.observed()
        endpoints = (address for host in ring.found.tunnels.hosts for address in own_addresses(host))
        needed = hosts.union(self._first_peers, endpoints, self.foreign.name_servers)
        return backstops(ring.found.routed, needed, self.kernel.networks_of_others())

    def is_foreign_current(self) -> bool:
        """Whether another look would find the same."""
        counts = connection_counts()
        return counts is not None and (self.version, counts) == self._foreign_inputs

    def on_new_addresses(self) -> None:
        """A host or a name server has another address."""
        self.foreign.look_soon()
        self._wake()

    def observed(self) -> Observed:
        """Return all that a plan needs. Raises OSError."""
        if self._observed is None or self._observed_at != self.version:
            self._observed = self._observe()
            self._observed_at = self.version
        return self._observed

    def _observe(self) -> Observed:
        ring, named = self.answers.ring, self.names.addresses
        hosts = host_addresses(ring.found, named)
        targets = {*hosts, *ring.next_hops}
        measured: set[int] = set()
        if ring.found.tunnels.switch:
            measured.update(ELSEWHERE.values())
            for host in ring.found.tunnels.hosts:
                measured.update(daemon_addresses(host, named))
                targets.update(own_addresses(host))
        return Observed(ring, named, hosts, self.kernel.ways(targets | measured, ring.found.peers, measured))


class Answers:
    """Follows the node, which sends only the prefixes that have changed since its last answer."""

    def __init__(self, node: Asker, entries: Entries, on_moved: OnMoved) -> None:
        self._node = node
        self._entries = entries
        self._on_moved = on_moved
        self._number = 0
        self._asking = trio.Lock()
        self.ring = Ring()
        self.version = 0
        self.own_side = OwnSide()
        """What the node is told of this host."""
        self.joined_s = -inf
        """When the last host has joined."""

    async def ask(self, foreign: Iterable[int], *, is_telling: bool) -> None:
        async with self._asking:
            next_hops = self.own_side.next_hops if is_telling else None
            verb = FindRoutes(next_hops, frozenset(foreign), self.own_side.networks, since=self._number)
            answer = await answer_to(self._node, verb)
            self._on_moved(self._entries.take(answer))
            self._number = answer.number
        before = self.ring
        found = replace(answer, own=(), others=(), gone=(), number=0, is_whole=True)
        if len(found.peers) > len(before.found.peers):
            self.joined_s = trio.current_time()
        new_hops = {hop for owner in answer.others for hop in owner.next_hops}
        ring = Ring(
            found=found,
            ranges=before.ranges.union(found.ranges).difference(found.retired),
            has_own=bool(self._entries.own),
            has_others=bool(self._entries.others),
            next_hops=before.next_hops | new_hops,
        )
        if ring != before:
            self.ring = ring
            self.version += 1


class Names:
    """Looks up the other hosts that are known by name. A name keeps its addresses while its lookup fails."""

    def __init__(self, on_change: Callable[[], None]) -> None:
        self._on_change = on_change
        self._peers: Sequence[str] = ()
        self._new_peers = trio.Event()
        self.addresses: Mapping[str, Sequence[int]] = {}
        """`NAME:PORT` → its addresses."""
        self.version = 0

    def follow(self, peers: Sequence[str]) -> None:
        if peers != self._peers:
            self._peers = peers
            self._new_peers.set()

    async def keep(self) -> None:
        """Look the names up again and again, until cancelled."""
        while True:
            self._new_peers = trio.Event()
            names = [peer for peer in self._peers if literal(peer) is None]
            found = {name: await _resolved(name) or self.addresses.get(name, []) for name in names}
            if found != self.addresses:
                self.addresses = found
                self.version += 1
                self._on_change()
            with trio.move_on_after(RESOLVE_S if names else inf):
                await self._new_peers.wait()


async def _resolved(peer: str) -> list[int]:
    """Return the addresses of a peer that is known by name, or [] if there are none."""
    try:
        found = await trio.socket.getaddrinfo(*parse_endpoint(peer), type=socket.SOCK_STREAM)
    except OSError, ValueError, RequestError:  # ValueError: an invalid host name
        return []
    return sorted(parse_address(str(address[0]).partition("%")[0]) for *_, address in found)


class KernelNetwork:
    """Remembers what the kernel has said of this host's network, until it reports a change."""

    def __init__(self, netlink: Netlink) -> None:
        self._netlink = netlink
        self._changes: NetworkChanges | None = None
        self._addresses: list[Interface] | None = None
        self._ways: dict[int, Way | None] = {}
        self._gateways: Iterable[int] | None = None
        self._of_others: list[Route] | None = None
        self.version = 0

    @contextmanager
    def listening(self) -> Iterator[NetworkChanges]:
        """Collect notices during the block. The result is readable while there are some."""
        with NetworkChanges() as self._changes:
            yield self._changes

    def take_notices(self) -> Notices | None:
        """Return what has changed, or None. Raises BufferError if the kernel has dropped notices."""
        notices = self._changes.read(self._netlink) if self._changes else None
        if notices is None:
            return None
        self.forget_ways()
        if any(route.protocol != PROTOCOL and route.gateway is not None for _, route in notices.routes):
            self._gateways = None
        devices = {route.device for route in self._of_others or ()}
        if devices & notices.devices or any(_is_network_of_others(route) for _, route in notices.routes):
            self._of_others = None
        return notices

    def forget_ways(self) -> None:
        self._addresses = None
        self._ways = {}
        self.version += 1

    def forget_all(self) -> None:
        self.forget_ways()
        self._gateways = None
        self._of_others = None

    def networks_of_others(self) -> set[Cidr]:
        """Return the networks to which other programs have routes. Raises OSError."""
        if self._of_others is None:
            self._of_others = list(filter(_is_network_of_others, foreign_routes(self._netlink)))
        return {route.destination for route in self._of_others}

    def gateways(self) -> Iterable[int]:
        """Return the gateways in the routes of other programs. Raises OSError."""
        if self._gateways is None:
            self._gateways = foreign_next_hops(self._netlink)
        return self._gateways

    def ways(self, targets: Collection[int], peers: Iterable[str] = (), measured: Iterable[int] = ()) -> Ways:
        """Return the ways to the targets, and the MTUs towards those that are `measured`. Raises OSError."""
        if self._addresses is None:
            self._addresses = addresses(self._netlink)
        scopes = _scopes(peers)
        found = {address: Way(device, None, None, is_local=False) for address, device in scopes.items()}
        for target in targets:
            if target not in LINK_LOCAL and (way := self._way_to(target)):
                found[target] = way
        names = {device: device_name(device) for device in {way.device for way in found.values()}}
        mtus = {target: mtu for target in measured if (mtu := self._mtu(target, scopes))}
        return Ways(self._addresses, found, names, mtus)

    def _way_to(self, target: int) -> Way | None:
        if target not in self._ways:
            self._ways[target] = way_to(self._netlink, target)
        return self._ways[target]

    def _mtu(self, target: int, scopes: Mapping[int, int]) -> int | None:
        with suppress(OSError):  # the device was removed just now
            if target in scopes:
                return mtu_of(self._netlink, scopes[target])
            return mtu_towards(self._netlink, target)
        return None


def _is_network_of_others(route: Route) -> bool:
    prefix = route.destination
    return route.protocol != PROTOCOL and SHORTEST[prefix.family] <= prefix.prefix_len < prefix.bits


def _scopes(peers: Iterable[str]) -> dict[int, int]:
    """Return the device of each link-local address. The kernel cannot know it, but `[fe80::1%eth0]:6783` says it."""
    scopes: dict[int, int] = {}
    for peer in peers:
        if "%" in peer and (address := literal(peer)) is not None and address in LINK_LOCAL:
            scope = parse_endpoint(peer)[0].partition("%")[2]
            with suppress(OSError):  # there is no such device
                scopes[address] = int(scope) if scope.isdecimal() else socket.if_nametoindex(scope)
    return scopes


def device_name(device: int) -> str:
    try:
        return socket.if_indextoname(device)
    except OSError:  # it was removed just now
        return f"{device}"
