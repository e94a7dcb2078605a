"""Keeps a bridge in its subnet when the order of the default subnets changes.

A bridge has one IPv4 gateway. With another subnet, the main plugin fails, or with `forceAddress` it takes the gateway
from the containers that run.
"""

from collections.abc import Sequence
from contextlib import suppress

from ringipam.errors import OutOfRangeError
from ringipam.kernel.addresses import addresses
from ringipam.kernel.links import index_of
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.shortage import unless_short
from ringipam.model.address import Cidr, enclosing
from ringipam.model.attachment import NETWORK
from ringipam.runtimes.cni.attachments import Attachments
from ringipam.runtimes.cni.call import NetworkConfig
from ringipam.runtimes.cni.ranges import is_bridge, is_gateway_bridge, main_keys

UNNAMED = "cni0"
"""The bridge of a configuration that names none."""


def bridge_of(network: NetworkConfig) -> str:
    return str(main_keys(network).get("bridge") or UNNAMED)


async def kept_first(
    network: NetworkConfig, default: tuple[Cidr, ...], closed: Sequence[Cidr], leases: Attachments
) -> tuple[Cidr, ...]:
    """Return the default subnets, beginning with the one that the network's bridge has. Raises OSError in a shortage.

    That is the subnet of its latest container. An empty bridge keeps the subnet of its address, unless the main plugin
    may replace that. Raises OutOfRangeError if the bridge has to keep a subnet in one of the `closed` ranges.
    """
    if (len(default) < 2 and not closed) or not is_bridge(network):
        return default
    own = [lease for lease in await leases.of() if lease.labels.get(NETWORK) == network.name]
    main = main_keys(network)
    bridge = bridge_of(network)

    def is_kept(subnet: Cidr) -> bool:
        is_closed = subnet.family == 4 and any(cidr.range.covers(subnet.range) for cidr in closed)
        return subnet in default or (is_closed and is_gateway_bridge(network))

    latest_first = sorted(own, key=lambda lease: lease.lease, reverse=True)
    used = [lease.block for lease in latest_first if is_kept(lease.block)]
    step = "end its containers, and new ones get another subnet"
    if not used and not main.get("forceaddress"):
        used = list(filter(is_kept, _subnets_on(bridge)))
        step = f"run `ip link delete {bridge}`"
    if used and used[0] not in default:
        raise OutOfRangeError(f"the bridge {bridge} has the subnet {used[0]}, which the cluster is leaving: {step}")
    return tuple(dict.fromkeys((*used[:1], *default)))


def _subnets_on(bridge: str) -> Sequence[Cidr]:
    with unless_short(), suppress(ValueError), Netlink() as netlink:  # it does not exist, or its name is no text
        device = index_of(netlink, bridge)
        return [enclosing(address, length) for where, address, length in addresses(netlink) if where == device]
    return ()
