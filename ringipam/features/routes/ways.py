"""Finds out how this host reaches the other hosts, and at which addresses they reach it."""

from __future__ import annotations

import socket
from collections.abc import Container, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import NamedTuple

import trio

from ringipam.core.wire.limits import NEXT_HOPS_MAX
from ringipam.errors import RequestError
from ringipam.features.routes.requests import TunnelHost
from ringipam.kernel.addresses import Interface
from ringipam.kernel.links import mtu_of
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import ELSEWHERE, Way, mtu_towards, way_to
from ringipam.kernel.wireguard import Endpoint
from ringipam.model.address import Cidr, enclosing, family_of, parse_address, parse_cidr
from ringipam.model.config import parse_endpoint

LINK_LOCAL = parse_cidr("fe80::/10").range


class Paths(NamedTuple):
    """How this host reaches the others outside the tunnel."""

    endpoints: Mapping[str, Sequence[Endpoint]] = {}
    """Host → where it may listen, the most likely place first."""
    own: tuple[int, ...] = ()
    """This host's addresses, at most one of each family."""
    mtu: int = 1_500


class Ways:
    """How this host reaches others. The kernel cannot know on which network a link-local address is, but peers such as
    `[fe80::1%eth0]:6783` say it."""

    def __init__(self, netlink: Netlink, peers: Iterable[str] = (), known: dict[int, Way | None] | None = None) -> None:
        """`known` remembers the answers of the kernel."""
        self._netlink = netlink
        self._known = {} if known is None else known
        self._scopes: dict[int, int] = {}
        for peer in peers:
            if "%" in peer and (address := literal(peer)) is not None:
                scope = parse_endpoint(peer)[0].partition("%")[2]
                with suppress(OSError):  # there is no such device
                    self._scopes[address] = int(scope) if scope.isdecimal() else socket.if_nametoindex(scope)

    def to(self, host: int) -> Way | None:
        if host in LINK_LOCAL:
            return Way(self._scopes[host], None, None, is_local=False) if host in self._scopes else None
        if host not in self._known:
            self._known[host] = way_to(self._netlink, host)
        return self._known[host]

    def shared(self, there: Iterable[Interface], hosts: Iterable[int]) -> list[Interface]:
        """Return this host's addresses on the devices on which it reaches other hosts directly."""
        devices = {way.device for way in map(self.to, hosts) if way and way.is_direct}
        return [one for one in there if one.device in devices]

    def sources(self, hosts: Iterable[int]) -> set[int]:
        """Return the addresses from which this host sends to other hosts."""
        return {way.source for way in map(self.to, hosts) if way and way.source is not None and not way.is_local}

    def paths(self, hosts: Iterable[TunnelHost], named: Mapping[str, Sequence[int]]) -> Paths:
        """Return how tunnels can reach these hosts. `named` has the addresses of those that are known by name."""
        endpoints: dict[str, list[Endpoint]] = {}
        reached: set[int] = set()
        for host in (host for host in hosts if host.address):
            known = named.get(host.address, ()) if (address := literal(host.address)) is None else [address]
            found = [Endpoint(at, parse_endpoint(host.address)[1], self._scopes.get(at, 0)) for at in known]
            found += [Endpoint(at, host.tunnel.port) for at in host.tunnel.endpoints] if host.tunnel else []
            endpoints[host.name] = [one for one in dict.fromkeys(found) if self.to(one.address)]
            reached.update(known)
        targets = [*sorted(reached), *ELSEWHERE.values()]
        own = {family_of(at): at for target in reversed(targets) for at in self.sources([target])}
        mtus = list(filter(None, map(self._mtu, reached))) or filter(None, map(self._mtu, ELSEWHERE.values()))
        return Paths(endpoints, tuple(own[family] for family in sorted(own)), min(mtus, default=Paths().mtu))

    def _mtu(self, host: int) -> int | None:
        if host in self._scopes:
            return mtu_of(self._netlink, self._scopes[host])
        return mtu_towards(self._netlink, host)

    def next_hop(self, next_hops: tuple[int, ...], family: int) -> tuple[int, int] | None:
        """Return the device and gateway to a host for packets of a family, or None if they have no common network."""
        near: dict[int, int] = {}
        device = None
        for hop in next_hops:
            if hop not in LINK_LOCAL or hop in self._scopes:  # others are on the network of the address before them
                way = self.to(hop)
                device = way.device if way and way.is_direct else None
            if device is not None:
                near[hop] = device
        # IPv4 packets can also go to a gateway with an IPv6 address.
        usable = sorted((family_of(hop) != family, hop) for hop in near if family_of(hop) in (family, 6))
        return (near[usable[0][1]], usable[0][1]) if usable else None


def own_next_hops(shared: Iterable[Interface], ranges: Iterable[Cidr], sources: Container[int] = ()) -> tuple[int, ...]:
    """Return this host's addresses on the networks that it shares with other hosts.

    An address in `ranges` may be a gateway that several hosts have. It counts only if it is one of the `sources`, from
    which this host talks to the others.

    Each link-local address comes after another one of its network. There, an address of IPv4 is the most likely one to
    be on a network of the other hosts.
    """
    found = [
        (device, at in LINK_LOCAL, family_of(at) == 4, at)
        for device, at, _ in shared
        if at in sources or not any(at in one.range for one in ranges)
    ]
    return tuple(at for *_, at in sorted(found)[:NEXT_HOPS_MAX])


def networks_of(there: Iterable[Interface]) -> tuple[Cidr, ...]:
    return tuple(sorted({enclosing(at, length) for _, at, length in there}, key=lambda network: network.start))


@lru_cache(maxsize=4096)
def literal(peer: str) -> int | None:
    """Return the address of a peer, or None if it is known by name."""
    try:
        return parse_address(parse_endpoint(peer)[0].partition("%")[0])
    except RequestError:
        return None


async def resolved(peer: str) -> list[int]:
    """Return the addresses of a peer that is known by name, or [] if there are none."""
    try:
        found = await trio.socket.getaddrinfo(*parse_endpoint(peer), type=socket.SOCK_STREAM)
    except (OSError, ValueError, RequestError):  # ValueError: an invalid host name
        return []
    return sorted(parse_address(str(at[0]).partition("%")[0]) for *_, at in found)


def device_name(device: int) -> str:
    try:
        return socket.if_indextoname(device)
    except OSError:  # it was removed just now
        return f"{device}"
