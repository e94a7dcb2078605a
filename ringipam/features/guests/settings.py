"""Names the settings of the kernel that cut off guests, and the pods of `ptp`, which have the same kind of link."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from ringipam.host import Host
from ringipam.kernel import guests, settings
from ringipam.kernel.guests import GuestLink
from ringipam.model.address import family_of


def warnings(host: Host) -> list[str]:
    found: dict[str, str] = {}
    with suppress(OSError):  # a link has gone, or a sandbox hides /proc/sys
        for link, family in _gateways(host):
            # A namespace needs no ARP, as `connect_guest` tells it the MAC address of its gateway.
            needs_arp = family == 4 and (link.tap is not None or not guests.NAME.fullmatch(link.name))
            if needs_arp and "arp" not in found and (setting := settings.against_arp("all", link.name)):
                found["arp"] = (
                    f"virtual machines and pods cannot find their gateway, as this host has {setting}: set arp_ignore"
                    " to 0 or 1 for all, default and their links"
                )
            if "forwarding" not in found and (setting := settings.against_forwarding(family, link.name)):
                found["forwarding"] = (
                    f"guests and pods reach only this host, as it has {setting}: set forwarding to 1 for all, default"
                    " and their links"
                )
    return list(found.values())


def _gateways(host: Host) -> Iterator[tuple[GuestLink, int]]:
    """Yield the links on which this host is the gateway of one guest or pod, each with the family of that gateway."""
    of_guests: set[tuple[int, int]] = set()
    of_pods: set[tuple[int, int]] = set()
    for present in host.table.read():
        device, address, prefix_len = present.interface
        family = family_of(address)
        if address == guests.GATEWAYS[family]:
            of_guests.add((device, family))
        elif prefix_len == guests.BITS[family] and any(address in whole.range for whole in host.node.ranges):
            of_pods.add((device, family))
    if of_guests or of_pods:
        for link in guests.all_links(host.table.netlink):
            is_guest = guests.NAME.fullmatch(link.name)
            if is_guest or link.kind == "veth":
                gateways = of_guests if is_guest else of_pods
                yield from ((link, family) for family in guests.GATEWAYS if (link.number, family) in gateways)
