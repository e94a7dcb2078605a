"""Decides how the tunnels travel in the underlay: at which endpoints each host may listen, and with which MTU.

It does no I/O. A host's daemon is known at one address or name, which may be that of a NAT. The host also publishes the
addresses of its own interfaces, which work behind the same NAT.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from ringipam.features.routes.requests import TunnelHost
from ringipam.features.routes.ways import Ways, literal
from ringipam.kernel.routes import ELSEWHERE
from ringipam.kernel.wireguard import Endpoint
from ringipam.model.address import family_of
from ringipam.model.config import parse_endpoint
from ringipam.model.paths import mtu_inside

ETHERNET_MTU = 1_500


class Paths(NamedTuple):
    endpoints: Mapping[str, Sequence[Endpoint]] = {}
    """Host → where it may listen, the most likely place first."""
    own: tuple[int, ...] = ()
    """This host's addresses, at most one of each family."""
    mtu: int = mtu_inside(ETHERNET_MTU)
    """Inside the tunnels."""


def daemon_addresses(host: TunnelHost, named: Mapping[str, Sequence[int]]) -> Sequence[int]:
    """Return the addresses at which a host's daemon is known. `named` has those behind names."""
    if not host.address:
        return ()
    address = literal(host.address)
    return named.get(host.address, ()) if address is None else [address]


def own_addresses(host: TunnelHost) -> Sequence[int]:
    """Return the addresses that a host has published."""
    return host.tunnel.endpoints if host.tunnel else ()


def find_paths(hosts: Iterable[TunnelHost], named: Mapping[str, Sequence[int]], ways: Ways) -> Paths:
    endpoints: dict[str, Sequence[Endpoint]] = {}
    reached: set[int] = set()
    for host in hosts:
        if host.address:
            known = daemon_addresses(host, named)
            endpoints[host.name] = _endpoints(host, known, ways)
            reached.update(known)
    return Paths(endpoints, _sources(reached, ways), mtu_inside(_lowest_mtu(reached, ways)))


def _endpoints(host: TunnelHost, known: Sequence[int], ways: Ways) -> list[Endpoint]:
    found = [Endpoint(address, parse_endpoint(host.address)[1], ways.scope(address)) for address in known]
    if host.tunnel:
        found += [Endpoint(address, host.tunnel.port) for address in host.tunnel.endpoints]
    return [endpoint for endpoint in dict.fromkeys(found) if ways.to(endpoint.address)]


def _sources(reached: Iterable[int], ways: Ways) -> tuple[int, ...]:
    """Return this host's source of each family: towards the first host, or else that of the default route."""
    sources: dict[int, int] = {}
    for target in (*sorted(reached), *ELSEWHERE.values()):
        for source in ways.sources([target]):
            sources.setdefault(family_of(source), source)
    return tuple(sources[family] for family in sorted(sources))


def _lowest_mtu(reached: Iterable[int], ways: Ways) -> int:
    """Return the lowest MTU towards the hosts, or else that of the default routes."""
    for targets in reached, ELSEWHERE.values():
        if mtus := [ways.mtus[target] for target in targets if target in ways.mtus]:
            return min(mtus)
    return ETHERNET_MTU
