"""The addresses on the interfaces of this host."""

import errno
import os
import re
import struct
from collections.abc import Collection, Iterable, Sequence
from typing import override

from ringipam.kernel.links import index_of, keep_secondary_addresses, links
from ringipam.kernel.netlink import (
    ADDRESSES,
    CREATE,
    DUMP,
    REPLACE,
    Changes,
    Netlink,
    attribute,
    family_number,
    ignoring,
    messages,
    number_in,
    pack_address,
    read_address,
    read_attributes,
)
from ringipam.model.address import Cidr, address_text, enclosing, family_of, parse_interface
from ringipam.model.kernel import Interface as Interface
from ringipam.model.kernel import Present as Present

VIRTUAL, SPARE = 201, 202
"""Mark our addresses by their purpose: `ip address show proto 201`. Kernels before 5.18 ignore it."""
FOREVER = 0xFFFFFFFF
IP_FREEBIND = 15
"""The option with which a socket can bind an address that is not there yet."""
LOOPBACK = 1
"""The index of `lo` in every network namespace."""
OF_THE_LINK, OF_THE_HOST = 253, 254
"""Scopes."""

NEW_ADDRESS = 20
DELETE_ADDRESS = 21
GET_ADDRESS = 22

ADDRESS = 1
LOCAL = 2
LIFETIMES = 6
FLAGS = 8
TARGET = 10
TAG = 11

SECONDARY = TEMPORARY = 0x01  # for IPv4, and for IPv6

UNCHECKED = 0x02
DEPRECATED = 0x20
TENTATIVE = 0x40
PERMANENT = 0x80
ROUTELESS = 0x200

HEAD = struct.Struct("=BBBBI")
"""struct ifaddrmsg: family, prefix length, flags, scope, device."""


def keeps_tags() -> bool:
    """Return whether the kernel remembers which addresses are ours."""
    return tuple(map(int, re.findall(r"\d+", os.uname().release)[:2])) >= (5, 18)


def present_addresses(netlink: Netlink) -> list[Present]:
    """Return all addresses of this host, also those that are not ready for use."""
    return [_read(entry) for entry in netlink.ask(GET_ADDRESS, bytes(HEAD.size), DUMP)]


def addresses_behind_veths() -> set[int]:
    """Return the addresses in the namespaces to which a veth of this host leads, up or down. Raises OSError.

    It finds none without `CAP_NET_ADMIN`. It needs no process or mount: an open socket is enough to keep a namespace.
    """
    found: set[int] = set()
    with Netlink() as netlink:
        ids = {link.peer_netns_id for link in links(netlink) if link.kind == "veth"}
        for netns_id in ids:
            if netns_id is not None:
                found |= addresses_in_namespace(netlink, netns_id)
    return found


def addresses_in_namespace(netlink: Netlink, netns_id: int) -> set[int]:
    """Return none if the namespace has ended, or may not be read."""
    with ignoring(errno.EINVAL, errno.EACCES, errno.EPERM):
        entries = netlink.ask(GET_ADDRESS, bytes(HEAD.size) + attribute(TARGET, netns_id), DUMP)
        return {_read(entry).interface.address for entry in entries if TARGET in read_attributes(entry, HEAD.size)}
    return set()


def _read(entry: bytes) -> Present:
    _, length, flags, _, device = HEAD.unpack_from(entry)
    attributes = read_attributes(entry, HEAD.size)
    # IPv6 has no LOCAL. On a point-to-point link with IPv4, ADDRESS is the other end's.
    interface = Interface(device, read_address(attributes[LOCAL if LOCAL in attributes else ADDRESS]), length)
    tag = number_in(attributes, TAG)
    return Present(interface, number_in(attributes, FLAGS) or flags, tag if tag in (VIRTUAL, SPARE) else 0)


class NewAddresses(Changes):
    """Tells which addresses this host has got."""

    def __init__(self) -> None:
        super().__init__(ADDRESSES)

    def read(self) -> list[Present] | None:
        """Return those that were added or renewed since the last call, or None if some were missed."""
        if (received := self._receive()) is None:
            return None
        return [_read(entry) for data in received for kind, _, entry in messages(data) if kind == NEW_ADDRESS]


class WideAddressChanges(Changes):
    """Notices the changes of addresses that are valid beyond their link. Each guest brings link-local ones."""

    def __init__(self) -> None:
        super().__init__(ADDRESSES)

    @override
    def any(self) -> bool:
        if (received := self._receive()) is None:
            return True
        return any(HEAD.unpack_from(entry)[3] != OF_THE_LINK for data in received for _, _, entry in messages(data))


def addresses(netlink: Netlink) -> list[Interface]:
    """Return all addresses of this host that are ready for use, without temporary ones (RFC 8981) and tagged ones."""
    unwanted = TEMPORARY | DEPRECATED | TENTATIVE
    return [present.interface for present in present_addresses(netlink) if not present.flags & unwanted]


class AddressTable:
    """The addresses of this host. They are read again only after a change, into a new list."""

    def __init__(self, netlink: Netlink, changes: Changes) -> None:
        self.netlink = netlink
        self._changes = changes
        self._present: list[Present] = []

    def read(self) -> list[Present]:
        if self._changes.any() or not self._present:
            self._present = present_addresses(self.netlink)
        return self._present


def networks(there: Iterable[Present]) -> list[tuple[Cidr, int]]:
    """Return the networks of this host with their devices, the smallest first. Our own addresses make none."""
    found = {present.interface.network for present in there if not present.tag}
    return sorted(found, key=lambda network: network[0].size)


def preceding(there: Collection[Present]) -> set[Interface]:
    """Return our IPv4 addresses that come before the host's own of a network, so that it sends from ours.

    That is so if its own was removed and set again meanwhile. Ours are then to be set again, too.
    """
    behind = {present.interface.network for present in there if not present.tag and present.flags & SECONDARY}
    first = (present.interface for present in there if present.tag and not present.flags & SECONDARY)
    return {interface for interface in first if family_of(interface.address) == 4 and interface.network in behind}


def add_address(netlink: Netlink, link: str, interface: str) -> None:
    """Add `ADDRESS/LEN` to a link. Raises OSError.

    It can be used at once: IPv6 does not search the network for a duplicate first, as ringipam issues none.
    """
    device = index_of(netlink, link)
    address, length = parse_interface(interface)
    netlink.pyroute2("addr", "add", index=device, address=address_text(address), prefixlen=length, flags=UNCHECKED)


def put_address(
    netlink: Netlink,
    device: int,
    address: int,
    prefix_len: int,
    lifetime_s: int,
    present: Sequence[Present] = (),
    tag: int = VIRTUAL,
) -> None:
    """Add an address that the kernel removes after `lifetime_s`, or renew it. Raises OSError.

    If another program has set the address, that is FileExistsError. Old kernels know that only if it did so for ever.
    The host does not send from it, unless a program asks for it: connections would end when the address moves. To put
    many addresses, read `present_addresses` once.
    """
    subnet = enclosing(address, prefix_len)
    flags, is_new = UNCHECKED, True
    for (where, other, length), its_flags, its_tag in present or present_addresses(netlink):
        if where != device:
            continue
        if other == address:
            is_new = False
            if its_tag != tag and (its_flags & PERMANENT or keeps_tags()):
                raise FileExistsError(errno.EEXIST, "another program has set this address")
        elif subnet.family == 6 and not its_tag and length == prefix_len and other in subnet.range:
            flags |= ROUTELESS  # the route to the subnet is there already, and could get our lifetime
    if prefix_len == 128:
        flags |= ROUTELESS  # one to the address itself would stay for a minute
    if is_new and subnet.family == 4:
        keep_secondary_addresses(netlink, device)
    lifetimes = struct.pack("=4I", 0, lifetime_s, 0, 0)  # the first is how long it is preferred as a source
    body = _body(device, address, prefix_len, flags)
    netlink.ask(NEW_ADDRESS, body + attribute(LIFETIMES, lifetimes) + attribute(TAG, bytes([tag])), CREATE | REPLACE)


def put_on_loopback(netlink: Netlink, address: int) -> None:
    """Add an address to `lo`. Containers reach it there, but the host never chooses it as a source. Raises OSError."""
    netlink.ask(NEW_ADDRESS, _body(LOOPBACK, address, 32, scope=OF_THE_HOST), CREATE | REPLACE)


def put_link_local(netlink: Netlink, device: int, address: int) -> None:
    """Add an address that is valid only on this link, so that many links can have the same one. Raises OSError."""
    body = _body(device, address, 32 if family_of(address) == 4 else 64, UNCHECKED, OF_THE_LINK)
    netlink.ask(NEW_ADDRESS, body, CREATE | REPLACE)


def put_own_address(netlink: Netlink, device: int, address: int) -> None:
    """Add a single address for good. The host sends from it on this interface. Raises OSError."""
    body = _body(device, address, 32 if family_of(address) == 4 else 128, UNCHECKED | ROUTELESS)
    netlink.ask(NEW_ADDRESS, body, CREATE | REPLACE)


def delete_address(netlink: Netlink, device: int, address: int, prefix_len: int) -> None:
    """Delete an address, if it is there."""
    with ignoring(errno.EADDRNOTAVAIL, errno.ENODEV, errno.ENXIO):
        netlink.ask(DELETE_ADDRESS, _body(device, address, prefix_len))


def _body(device: int, address: int, prefix_len: int, flags: int = 0, scope: int = 0) -> bytes:
    packed = pack_address(address)
    head = HEAD.pack(family_number(address), prefix_len, 0, scope, device)
    return head + attribute(ADDRESS, packed) + attribute(LOCAL, packed) + attribute(FLAGS, flags)
