"""What this host knows of the network of a guest: its own DNS server, and the MTU."""

from contextlib import suppress
from ipaddress import ip_address

import ringipam.host  # it imports this file, so `Host` does not exist yet
from ringipam.api.guest import HostOffer
from ringipam.kernel.addresses import addresses
from ringipam.kernel.links import mtu_of
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import ELSEWHERE, mtu_towards
from ringipam.model.lease import Lease


async def find_offer(host: ringipam.host.Host, lease: Lease, is_on_lan: bool) -> HostOffer:
    """A guest on a LAN sends its packets past this host, so neither the tunnels nor a link-local server serve it."""
    mtu = None if is_on_lan or host.tunnel_mtu is None else await host.tunnel_mtu()
    with suppress(OSError):  # an interface has gone, or the host is short of memory
        mtu_of_the_path = _mtu_of_the_lan if is_on_lan else _mtu_of_the_way_out
        mtu = mtu or mtu_of_the_path(host.table.netlink, lease)
    if host.dns is not None:
        server = ip_address(host.dns.address)
        if server.version == lease.address.version and not (
            server.is_unspecified or (is_on_lan and server.is_link_local)
        ):
            return HostOffer(str(server), host.dns.domain, mtu)
    return HostOffer(mtu=mtu)


def _mtu_of_the_lan(netlink: Netlink, lease: Lease) -> int | None:
    beside = (interface.network for interface in addresses(netlink))
    devices = [device for subnet, device in beside if subnet.size > 1 and lease.at in subnet.range]
    return min((mtu_of(netlink, device) for device in devices), default=None)


def _mtu_of_the_way_out(netlink: Netlink, lease: Lease) -> int | None:
    """That of the default route, preferably of the lease's family."""
    targets = ELSEWHERE[lease.address.version], *ELSEWHERE.values()
    for target in targets:
        if mtu := mtu_towards(netlink, target):
            return mtu
    return None
