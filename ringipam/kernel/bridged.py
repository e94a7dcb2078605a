"""Reads the subnets of this host's bridges, and which containers are on several bridges."""

from collections import Counter
from typing import NamedTuple

from ringipam.kernel.addresses import addresses_in_namespace, networks, present_addresses
from ringipam.kernel.links import link_name, links
from ringipam.kernel.netlink import Netlink
from ringipam.model.address import Cidr, to_address


class Bridged(NamedTuple):
    subnets: dict[Cidr, str]
    """Each with the name of its bridge."""
    together: frozenset[frozenset[int]]
    """The addresses of each network namespace that has several veths on bridges."""


def read_bridges() -> Bridged:
    """Blocks, and raises OSError."""
    with Netlink() as netlink:
        there = links(netlink)
        names = {link.number: link_name(netlink, link.number) for link in there if link.kind == "bridge"}
        devices = {
            subnet: device
            for subnet, device in networks(present_addresses(netlink))
            if device in names and not to_address(subnet.start).is_link_local
        }
        ports = {(link.peer_netns_id, link.bridge) for link in there if link.kind == "veth" and link.bridge in names}
        together = set()
        for netns_id, count in Counter(netns_id for netns_id, _ in ports).items():
            if netns_id is not None and count > 1:
                # A container may be able to give itself any address, so only those of its bridges count.
                spans = [subnet.range for subnet, device in devices.items() if (netns_id, device) in ports]
                found = addresses_in_namespace(netlink, netns_id)
                together.add(frozenset(address for address in found if any(address in span for span in spans)))
    return Bridged({subnet: names[device] for subnet, device in devices.items()}, frozenset(together))
