"""Keeps a bridge in its subnet when the order of the default subnets changes.

A bridge has one IPv4 gateway. With another subnet, the main plugin fails, or with `forceAddress` it takes the gateway
from the containers that run.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from ringipam.kernel.addresses import addresses
from ringipam.kernel.links import index_of
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.shortage import unless_short
from ringipam.model.address import Cidr, enclosing
from ringipam.model.attachment import NETWORK
from ringipam.runtimes.cni.attachments import Attachments
from ringipam.runtimes.cni.call import NetworkConfig
from ringipam.runtimes.cni.ranges import is_bridge, main_keys

UNNAMED = "cni0"
"""The bridge of a configuration that names none."""


async def kept_first(network: NetworkConfig, default: tuple[Cidr, ...], leases: Attachments) -> tuple[Cidr, ...]:
    """Return the default subnets, beginning with the one that the network's bridge has. Raises OSError in a shortage.

    That is the subnet of its latest container. An empty bridge keeps the subnet of its address, unless the main plugin
    may replace that.
    """
    if len(default) < 2 or not is_bridge(network):
        return default
    own = [one for one in await leases.of() if one.labels.get(NETWORK) == network.name]
    used = [one.block for one in sorted(own, key=lambda one: one.lease, reverse=True) if one.block in default]
    main = main_keys(network)
    if not used and not main.get("forceaddress"):
        used = [one for one in _subnets_on(str(main.get("bridge") or UNNAMED)) if one in default]
    return tuple(dict.fromkeys((*used[:1], *default)))


def _subnets_on(bridge: str) -> Sequence[Cidr]:
    with unless_short(), suppress(ValueError), Netlink() as netlink:  # it does not exist, or its name is no text
        device = index_of(netlink, bridge)
        return [enclosing(address, length) for where, address, length in addresses(netlink) if where == device]
    return ()
