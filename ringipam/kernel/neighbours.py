"""The hosts that this one has spoken with on its networks, from the kernel's tables for ARP and NDP."""

import socket
import struct

from ringipam.kernel.netlink import (
    CREATE,
    DUMP,
    REPLACE,
    Netlink,
    attribute,
    family_number,
    pack_address,
    read_address,
    read_attributes,
)

NEW_NEIGHBOUR = 28
GET_NEIGHBOURS = 30

DESTINATION = 1
LINK_ADDRESS = 2
DEVICE = 8

KNOWN = 0x02 | 0x04 | 0x08 | 0x10
"""The states reachable, stale, delay and probe: a host with this MAC address has answered."""
PERMANENT = 0x80
HEAD = struct.Struct("=BxxxiHBB")
"""struct ndmsg: family, device, state, flags, type."""


def neighbours(netlink: Netlink, device: int) -> dict[int, bytes]:
    """Return the hosts on the network of a device: IP → MAC address."""
    found = {}
    for entry in netlink.ask(GET_NEIGHBOURS, bytes(HEAD.size) + attribute(DEVICE, device), DUMP):
        attributes = read_attributes(entry, HEAD.size)
        if HEAD.unpack_from(entry)[2] & KNOWN and len(attributes.get(LINK_ADDRESS, b"")) == 6:
            found[read_address(attributes[DESTINATION])] = attributes[LINK_ADDRESS]
    return found


def pin(netlink: Netlink, device: int, address: int, mac: bytes) -> None:
    """Tell the kernel the MAC address of a neighbour, so that it never asks. That holds while the device is up."""
    head = HEAD.pack(family_number(address), device, PERMANENT, 0, 0)
    body = attribute(DESTINATION, pack_address(address)) + attribute(LINK_ADDRESS, mac)
    netlink.ask(NEW_NEIGHBOUR, head + body, CREATE | REPLACE)


def behind(netlink: Netlink, port: int) -> set[bytes]:
    """Return the MAC addresses that a bridge has heard on one of its ports since that came up."""
    entries = netlink.ask(GET_NEIGHBOURS, HEAD.pack(socket.AF_BRIDGE, port, 0, 0, 0), DUMP)
    return {read_attributes(entry, HEAD.size)[LINK_ADDRESS] for entry in entries if HEAD.unpack_from(entry)[2] & KNOWN}
