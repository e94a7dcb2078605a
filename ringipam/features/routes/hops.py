"""The part of the plan (plan.py) that chooses next hops: this host's own, and those to others. It does no I/O."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from ringipam.features.routes.entries import FindNextHop, NextHop, direct_next_hop, no_next_hop
from ringipam.features.routes.requests import FoundRoutes
from ringipam.features.routes.ways import LINK_LOCAL, Ways, literal, networks_of, own_next_hops
from ringipam.model.address import Cidr, enclosing

Named = Mapping[str, Sequence[int]]
"""The addresses of the other hosts that are known by name."""
WITHHELD = "this host has --tunnels, and sends nothing unencrypted: run `ringipam tunnels on`"


class Ring(NamedTuple):
    """What the node has said, without the prefixes."""

    found: FoundRoutes = FoundRoutes()
    ranges: frozenset[Cidr] = frozenset()
    """All ranges since the start, except retired ones. If this host leaves the ring, its routes there go."""
    has_own: bool = False
    """Whether this host has prefixes."""
    has_others: bool = False
    next_hops: frozenset[int] = frozenset()
    """Of all hosts that have had prefixes. A host that is gone keeps its prefixes for a while."""

    @property
    def is_tunnelled(self) -> bool:
        return self.found.tunnels.state == "on"

    @property
    def forbids_plain_packets(self) -> bool:
        return self.is_tunnelled or self.found.tunnels.is_withholding

    def is_managed(self, address: int) -> bool:
        return any(address in managed.range for managed in self.ranges)


class Observed(NamedTuple):
    ring: Ring
    named: Named
    hosts: frozenset[int]
    """The addresses of the other hosts, as far as they are known."""
    ways: Ways


class OwnSide(NamedTuple):
    """What the node needs to know of this host's network."""

    next_hops: tuple[int, ...] = ()
    networks: tuple[Cidr, ...] = ()
    """Those that this host shares with others."""


class TunnelEnd(NamedTuple):
    """This host's interface. Its number is 0 while there is none."""

    name: str
    number: int
    problem: str


def host_addresses(found: FoundRoutes, named: Named) -> frozenset[int]:
    literals = (address for peer in found.peers if (address := literal(peer)) is not None)
    next_hops = (hop for hop in found.next_hops if hop not in LINK_LOCAL)
    return frozenset(literals).union(next_hops, *named.values())


def own_side(observed: Observed) -> OwnSide:
    ring, _, hosts, ways = observed
    shared = ways.shared(hosts)
    if ring.forbids_plain_packets:  # so that no host sends unencrypted packets here, not even one that has just joined
        return OwnSide((), networks_of(shared))
    return OwnSide(own_next_hops(shared, ring.ranges, ways.sources(hosts)), networks_of(shared))


def next_hop_finder(mode: str, observed: Observed, tunnel: TunnelEnd) -> FindNextHop:
    if observed.ring.is_tunnelled:  # without an interface the routes are `unreachable`, and never direct
        problem = "" if tunnel.number else f"this host has no tunnel: {tunnel.problem}"
        next_hop = NextHop((tunnel.number, None), problem, is_tunnelled=True)
        return lambda *_: next_hop
    if observed.ring.forbids_plain_packets:
        return lambda *_: NextHop((0, None), WITHHELD, is_tunnelled=True)
    if mode == "direct":
        return lambda host, hops, family: direct_next_hop(observed.ways.next_hop(hops, family), host, hops, family)
    return no_next_hop


def bridges_of(observed: Observed) -> list[tuple[Cidr, int]] | None:
    """Return this host's subnets in the ranges, with their devices. None if its own prefixes get no routes."""
    ring, _, hosts, ways = observed
    subnets = [(enclosing(at, length), device) for device, at, length in ways.addresses if ring.is_managed(at)]
    return subnets if hosts else None
