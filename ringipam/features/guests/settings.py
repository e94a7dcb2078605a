"""Names the settings of the kernel that cut off guests, and the pods of `ptp`, which have the same kind of link."""

from collections.abc import Iterator
from contextlib import suppress

from ringipam.host import Host
from ringipam.kernel import guests, links, settings
from ringipam.kernel.netlink import Netlink
from ringipam.model.address import family_of
from ringipam.model.guests import GATEWAYS


def warnings(host: Host) -> list[str]:
    found = []
    with suppress(OSError):  # a link has gone, or a sandbox hides /proc/sys
        netlink = host.table.netlink
        gateways = list(_gateways(host))
        if setting := _against_arp(netlink, [name for name, family in gateways if family == 4]):
            found.append(
                f"virtual machines and pods cannot find their gateway, as this host has {setting}: set arp_ignore"
                " to 0 or 1 for all, default and their links"
            )
        if setting := _against_forwarding(netlink, gateways):
            found.append(
                f"guests and pods reach only this host, as it has {setting}: set forwarding to 1 for all, default"
                " and their links"
            )
    return found


def _gateways(host: Host) -> Iterator[tuple[str, int]]:
    """Yield the name and the family of the links that have a guest's gateway, or a single address of the ranges."""
    for present in host.table.read():
        device, address, prefix_len = present.interface
        family = family_of(address)
        if address == GATEWAYS[family]:
            if guests.NAME.fullmatch(name := links.link_name(host.table.netlink, device)):
                yield name, family
        elif (
            not present.tag
            and prefix_len == guests.BITS[family]
            and any(address in whole.range for whole in host.node.ranges)
        ):
            yield links.link_name(host.table.netlink, device), family


def _against_arp(netlink: Netlink, names: list[str]) -> str:
    """A namespace needs no ARP, as `connect_guest` tells it the MAC address of its gateway."""
    for_all = settings.against_arp("all")
    for name in names:
        setting = for_all or settings.against_arp(name)
        if setting and _kind(netlink, name) == ("tun" if guests.NAME.fullmatch(name) else "veth"):
            return setting
    return ""


def _against_forwarding(netlink: Netlink, gateways: list[tuple[str, int]]) -> str:
    for name, family in gateways:
        setting = settings.against_forwarding(family, name)
        if setting and (guests.NAME.fullmatch(name) or _kind(netlink, name) == "veth"):
            return setting
    return ""


def _kind(netlink: Netlink, name: str) -> str:
    link = guests.link_named(netlink, name)
    return link.kind if link else ""
