"""Network interfaces. Each function works in the network namespace in which its `netlink` was opened."""

from __future__ import annotations

import os
import socket
import struct
from pathlib import Path
from typing import NamedTuple

from ringipam.kernel.namespaces import NAMED
from ringipam.kernel.netlink import CREATE, EXCLUSIVE, NUMBER, Netlink, attribute, attributes

NEW_LINK, DELETE_LINK, GET_LINK = 16, 17, 18
NAME, MTU, MASTER, INFO, FAMILIES, NAMESPACE = 3, 4, 10, 18, 26, 28
KIND, OPTIONS = 1, 2
"""The attributes in `INFO`."""
PEER, FORWARD_DELAY = 1, 1
"""An option of a veth, and one of a bridge."""
SETTINGS, PROMOTE_SECONDARIES = 1, 20
"""The attribute for the settings of IPv4 in `FAMILIES`, and one of them."""
UP, LOOPBACK, RUNNING, NOARP = 0x1, 0x8, 0x40, 0x80
ETHERNET = 1
HEAD = struct.Struct("=BxHiII")
"""struct ifinfomsg: family, type, index, flags, and which flags to change."""


def add_veth(netlink: Netlink, name: str, peer: str, namespace: str | Path) -> None:
    """Create two connected interfaces: `name` here, and `peer` in another namespace. Raises OSError."""
    file = os.open(NAMED / namespace, os.O_RDONLY | os.O_CLOEXEC)
    try:
        _add(netlink, name, "veth", attribute(PEER, _link(peer) + attribute(NAMESPACE, NUMBER.pack(file))))
    finally:
        os.close(file)


def add_bridge(netlink: Netlink, name: str) -> None:
    """Create a bridge whose ports forward packets at once. Raises OSError, FileExistsError if it is there already."""
    _add(netlink, name, "bridge", attribute(FORWARD_DELAY, NUMBER.pack(0)))


def set_up(netlink: Netlink, name: str, bridge: str = "") -> None:
    """Set a link up. With `bridge`, make it a port of that first. Raises OSError."""
    port = attribute(MASTER, NUMBER.pack(index_of(netlink, bridge))) if bridge else b""
    netlink.ask(NEW_LINK, _link(name, UP) + port)


def set_down(netlink: Netlink, name: str) -> None:
    netlink.ask(NEW_LINK, _link(name))


def delete_link(netlink: Netlink, name: str) -> None:
    """Delete a link, and the other end of a veth. Raises OSError."""
    netlink.ask(DELETE_LINK, _link(name))


def index_of(netlink: Netlink, name: str) -> int:
    """Return the number of a link, by which addresses and routes name it. Raises OSError."""
    (entry,) = netlink.ask(GET_LINK, HEAD.pack(0, 0, 0, 0, 0) + _named(name))
    index: int = HEAD.unpack_from(entry)[2]
    return index


def is_running(netlink: Netlink, index: int) -> bool:
    """Return whether a link is up and has a carrier."""
    try:
        (entry,) = netlink.ask(GET_LINK, HEAD.pack(0, 0, index, 0, 0))
    except OSError:
        return False
    flags: int = HEAD.unpack_from(entry)[3]
    return flags & RUNNING != 0


class Link(NamedTuple):
    number: int
    kind: str
    """Such as `bridge` or `veth`, or "" for hardware."""
    is_ethernet: bool
    """Whether its neighbours are found by ARP or neighbour discovery."""
    is_running: bool
    bridge: int
    """The number of the bridge or bond that it is a port of, or 0."""
    mtu: int


def links(netlink: Netlink) -> list[Link]:
    """Return all interfaces."""
    found = []
    for entry in netlink.entries(GET_LINK, HEAD.pack(0, 0, 0, 0, 0)):
        _, hardware, index, flags, _ = HEAD.unpack_from(entry)
        told = attributes(entry, HEAD.size)
        kind = attributes(told.get(INFO, b""), 0).get(KIND, b"").rstrip(b"\0").decode()
        is_ethernet = hardware == ETHERNET and not flags & (LOOPBACK | NOARP)
        master = NUMBER.unpack(told[MASTER])[0] if MASTER in told else 0
        found.append(Link(index, kind, is_ethernet, flags & RUNNING != 0, master, NUMBER.unpack(told[MTU])[0]))
    return found


def keep_secondary_addresses(netlink: Netlink, device: int) -> None:
    """Keep the IPv4 addresses of a subnet when the first of them is removed. The kernel's default is to remove all."""
    setting = attribute(SETTINGS, attribute(PROMOTE_SECONDARIES, NUMBER.pack(1)))
    families = attribute(FAMILIES, attribute(socket.AF_INET, setting))
    netlink.ask(NEW_LINK, HEAD.pack(0, 0, device, 0, 0) + families)


def _add(netlink: Netlink, name: str, kind: str, options: bytes) -> None:
    info = attribute(KIND, kind.encode()) + attribute(OPTIONS, options)
    netlink.ask(NEW_LINK, _link(name) + attribute(INFO, info), CREATE | EXCLUSIVE)


def _link(name: str, flags: int = 0) -> bytes:
    return HEAD.pack(0, 0, 0, flags, UP) + _named(name)


def _named(name: str) -> bytes:
    return attribute(NAME, name.encode() + b"\0")
