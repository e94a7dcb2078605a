"""How this host reaches the other hosts in the underlay, and at which addresses they reach it. It does no I/O.

A host is a neighbour if the kernel reaches it without a gateway. Only a neighbour can be the next hop of a direct
route. observers.py asks the kernel.
"""

from collections.abc import Container, Iterable, Mapping, Sequence
from functools import lru_cache
from typing import NamedTuple

from ringipam.core.wire.limits import NEXT_HOPS_MAX
from ringipam.errors import RequestError
from ringipam.model.address import Cidr, enclosing, family_of, parse_address, parse_cidr
from ringipam.model.hostport import parse_endpoint
from ringipam.model.kernel import Interface, Way

LINK_LOCAL = parse_cidr("fe80::/10").range


class Ways(NamedTuple):
    """What the kernel has said of this host's network."""

    addresses: Sequence[Interface]
    """This host's own."""
    ways: Mapping[int, Way]
    """To the addresses of other hosts that have a route. A link-local address is here if its device is known."""
    device_names: Mapping[int, str]
    mtus: Mapping[int, int]
    """Address → the MTU towards it. Only tunnels need them."""

    def to(self, host: int) -> Way | None:
        return self.ways.get(host)

    def scope(self, host: int) -> int:
        """Return the device of a link-local address, or 0."""
        return self.ways[host].device if host in LINK_LOCAL and host in self.ways else 0

    def shared(self, hosts: Iterable[int]) -> list[Interface]:
        """Return this host's addresses on the devices on which it reaches other hosts directly."""
        devices = {way.device for way in map(self.to, hosts) if way and way.is_direct}
        return [address for address in self.addresses if address.device in devices]

    def sources(self, hosts: Iterable[int]) -> set[int]:
        """Return the addresses from which this host sends to other hosts."""
        return {way.source for way in map(self.to, hosts) if way and way.source is not None and not way.is_local}

    def next_hop(self, next_hops: tuple[int, ...], family: int) -> tuple[int, int] | None:
        """Return the device and gateway to a host for packets of a family, or None if they have no common network."""
        near: dict[int, int] = {}
        device = None
        for hop in next_hops:
            if hop not in LINK_LOCAL or hop in self.ways:  # others are on the network of the address before them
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
        if at in sources or not any(at in managed.range for managed in ranges)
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
