"""Ends the connections between this host and remote containers that `tunnels on` has stranded.

A host's packets enter the tunnel with its address there, by source NAT. The kernel decides on NAT only for the first
packet of a connection. So an older connection keeps the address of the network card, which the other end of the tunnel
drops without a word. Once its entry of connection tracking is deleted, its next packet is translated: UDP goes on, and
TCP gets a reset, so the program can connect again.

An entry returns stranded if the NAT rule comes late, or if the container sends first. So the table is swept several
times, unless the first sweep finds nothing. Connections between containers keep their entries.
"""

from contextlib import suppress

import trio

from ringipam.features.routes.hops import Ring
from ringipam.host.upkeep import logger
from ringipam.kernel.addresses import addresses
from ringipam.kernel.conntrack import delete_connections
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import each_route, way_to
from ringipam.kernel.workers import in_worker

PAUSES_S = 2.0, 2.0, 4.0, 8.0, 16.0
"""Before each sweep. They grow like the pauses between the retransmissions of TCP."""


class StrandedConnections:
    def __init__(self, netlink: Netlink) -> None:
        self._netlink = netlink
        self._was_direct = False
        """Whether packets have gone to containers outside a tunnel since the last sweep."""
        self._switched = trio.Event()
        self._ring = Ring()
        self._tunnel = 0

    def follow(self, ring: Ring, tunnel: int) -> None:
        """Take the ring and the tunnel's interface, once the routes fit them."""
        self._ring = ring
        self._tunnel = tunnel
        if not ring.is_tunnelled:
            self._was_direct |= ring.found.tunnels.is_known and ring.has_others
        elif self._was_direct and tunnel:
            self._was_direct = False
            self._switched.set()

    async def keep(self) -> None:
        """Sweep after each switch, until cancelled. The daemon may have been down during the last one."""
        with suppress(OSError):  # the comparison of the routes reports it
            self._was_direct |= any(route.gateway is not None for route in each_route(self._netlink))
        while True:
            await self._switched.wait()
            self._switched = trio.Event()
            try:
                await self._sweep_several_times()
            except OSError as error:
                logger.info("programs on this host must connect again to remote containers: %s", error)

    async def _sweep_several_times(self) -> None:
        deleted = 0
        for pause_s in PAUSES_S:
            await trio.sleep(pause_s)
            deleted += await in_worker(_sweep, self._ring, self._tunnel, abandon_on_cancel=True)
            if not deleted:
                return


def _sweep(ring: Ring, tunnel: int) -> int:
    """Return the number of deleted entries. Blocks, and raises OSError."""

    def is_routed(address: int) -> bool:
        return ring.is_managed(address) and not any(address in part.range for part in ring.found.unrouted)

    with Netlink() as netlink:
        outside = {interface.address for interface in addresses(netlink) if not is_routed(interface.address)}

        def is_behind_the_tunnel(address: int) -> bool:
            way = way_to(netlink, address) if ring.is_managed(address) else None
            return way is not None and way.device == tunnel

        def is_stranded(source: int, destination: int) -> bool:
            if destination in outside:
                return is_behind_the_tunnel(source)
            # The container may have been the first to send after the last sweep.
            return source in outside and is_behind_the_tunnel(destination)

        return sum(delete_connections(family, is_stranded) for family in {managed.family for managed in ring.ranges})
