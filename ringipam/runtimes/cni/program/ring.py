"""What `cni install` learns from the daemon, and the MTU that it gives to containers."""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from socket import SOCK_STREAM, getaddrinfo

from ringipam import Client
from ringipam.client.tunnels import tunnel_mtu
from ringipam.errors import RequestError, RingIpamError
from ringipam.kernel.addresses import addresses
from ringipam.kernel.links import link_name, mtu_of
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import ELSEWHERE, mtu_towards
from ringipam.model.address import Cidr, parse_address, parse_cidr, parse_subnet, to_address
from ringipam.model.hostport import parse_endpoint
from ringipam.runtimes.cni.program.conflist import BRIDGE, MTU

# The limits of a veth.
MTU_MIN = 68
MTU_MIN_IPV6 = 1280
MTU_MAX = 65535


@dataclass(frozen=True, slots=True)
class Ring:
    """The ring as this host's daemon knows it. The defaults are what is assumed of a daemon that does not answer."""

    answers: bool = False
    has_routes: bool = True
    ranges: Sequence[Cidr] = ()
    default_subnets: Sequence[Cidr] = ()
    others: Sequence[str] = ()
    """`HOST:PORT` of each other host."""
    tunnel_mtu: int | None = None

    def subnets(self, named: Sequence[str]) -> Sequence[Cidr]:
        """Return the subnets of a network, as far as they are known."""
        return [parse_subnet(subnet) for subnet in named] or self.default_subnets


def ask_daemon(socket: Path) -> Ring:
    with suppress(RingIpamError), Client(socket) as daemon:
        status = daemon.status()
        return Ring(
            answers=True,
            has_routes=status["routes"] != "off",
            ranges=[parse_cidr(shown["range"]) for shown in status["ranges"]],
            default_subnets=[parse_cidr(subnet) for subnet in status["subnet"].split()],
            others=[peer["address"] for peer in daemon.peers()["peers"] if peer["address"]],
            tunnel_mtu=tunnel_mtu(daemon),
        )
    return Ring()


def mtu_of_the_way_out(ring: Ring, subnets: Iterable[Cidr]) -> int:
    """Return the MTU of the tunnels or the default route, or else the lowest MTU towards the other hosts."""
    if ring.tunnel_mtu:
        return ring.tunnel_mtu
    families = {subnet.family for subnet in subnets} or {4}
    of_the_network = [ELSEWHERE[family] for family in families]
    with suppress(OSError), Netlink() as netlink:
        for targets in of_the_network, ELSEWHERE.values(), _addresses(ring.others):
            if found := [mtu for target in targets if (mtu := mtu_towards(netlink, target))]:
                return min(*found, MTU_MAX)
        return min([MTU, *_mtus_of_networks(netlink)])  # the other hosts are not known before the ring is formed
    return MTU


def _mtus_of_networks(netlink: Netlink) -> Iterator[int]:
    """Yield the MTUs of this host's networks. The interfaces of our containers have the MTU of an earlier run."""
    for assigned in addresses(netlink):
        subnet, device = assigned.network
        if subnet.size > 1 and not to_address(assigned.address).is_link_local and link_name(netlink, device) != BRIDGE:
            yield mtu_of(netlink, device)


def _addresses(endpoints: Iterable[str]) -> Iterator[int]:
    for endpoint in endpoints:
        with suppress(OSError, RequestError, UnicodeError):
            for *_, place in getaddrinfo(*parse_endpoint(endpoint), type=SOCK_STREAM):
                yield parse_address(str(place[0]))
