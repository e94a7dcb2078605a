"""Tells what a main plugin could cost this host: its router's address, or its IPv6 default route."""

from collections.abc import Sequence

from ringipam.kernel import advertisements
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import is_next_hop
from ringipam.kernel.shortage import unless_short
from ringipam.model.address import to_address
from ringipam.runtimes.cni.errors import TRY_LATER, CniError
from ringipam.runtimes.cni.ranges import RangeSet


class EndangeredRouteError(CniError):
    """The ADD has to wait until `accept_ra` of these interfaces is 2.

    The daemon's unit forbids that write. So the program does it, and asks again (ringipam.c).
    """

    def __init__(self, interfaces: Sequence[str], version: str) -> None:
        super().__init__(TRY_LATER, advertisements.loss_text(interfaces[0]), code="not_ready")
        self.interfaces = interfaces
        self.version = version


class Uplinks:
    """Reads the kernel at each call, as a route may be only a moment older than the first container."""

    def is_next_hop(self, address: int) -> bool:
        """Whether this host would lose a router by taking its address. Raises OSError in a shortage."""
        known = to_address(address)
        if known.version == 6 and known.is_link_local:  # such an address counts only on its own link
            return False
        with unless_short(), Netlink() as netlink:
            return is_next_hop(netlink, address)
        return False

    def check_forwarding(self, sets: Sequence[RangeSet], version: str) -> None:
        """Raise EndangeredRouteError. A main plugin switches forwarding on for each family whose gateway it takes."""
        forwards_ipv6 = any(
            source.host_is_gateway and source.subnet.family == 6 for ranges in sets for source in ranges
        )
        if forwards_ipv6 and (interfaces := advertisements.endangered()):
            raise EndangeredRouteError(interfaces, version)
