"""Tells neighbours where an address is now, and hears when another host claims it.

IPv4 does so by ARP (RFC 5227), IPv6 by neighbour advertisements (RFC 4861, 7.2.6). All of it works in the network
namespace of the thread that calls, and needs the right to open packet sockets (CAP_NET_RAW).
"""

import errno
import fcntl
import socket
import struct
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import trio

from ringipam.kernel.bpf import receive_only
from ringipam.kernel.links import ETHERNET, index_of, link_name
from ringipam.kernel.netlink import WithSocket, ignoring, pack_address, read_address
from ringipam.kernel.pings import with_checksum
from ringipam.model.address import IPV4, family_of, parse_address

EVERYONE = b"\xff" * 6
ALL_NODES = pack_address(parse_address("ff02::1"))

HARDWARE = struct.Struct("=16xH6s8x")
"""struct ifreq: name, kind, MAC address."""
ETH_P_ARP, ETH_P_IPV6 = 0x0806, 0x86DD
ARP = struct.Struct("!HHBBH6s4s6s4s")
"""Kinds and lengths of both addresses, operation, sender's MAC and IP, target's MAC and IP."""
REQUEST = 1
ARP_SENDER = 14
"""The offset of the sender's IP."""
SOLICITATION, ADVERTISEMENT = 135, 136
SOLICITED_NODE = pack_address(parse_address("ff02::1:ff00:0"))[:13]
ROUTER, OVERRIDE = 0x80, 0x20
ADVERTISED_END = 20
"""The offset of the last 32 bits of the address in an advertisement."""
QUEUED_MAX = 1_000
"""More packets than a socket holds."""
ICMP6_FILTER, SIOCGIFHWADDR = 1, 0x8927


def may_announce() -> bool:
    """Return whether this process may open packet sockets."""
    with suppress(OSError), Announcer():  # it may not, or the kernel has no packet sockets
        return True
    return False


class Announcer(WithSocket):
    """Tells neighbours that an address is on this host. Raises OSError, for example if the device is gone."""

    def __init__(self) -> None:
        self._socket = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)  # it receives nothing

    def announce(self, device: int, address: int, macs: Iterable[bytes] = (), listed: Iterable[int] = ()) -> None:
        """Tell all neighbours at once, and some also one by one, as a switch can drop packets to everyone.

        Those that do not know the address yet ignore it, but not those in `listed`, which are asked for their own.
        """
        name = link_name(self, device)
        kind, own = self._hardware(name)
        if kind != ETHERNET:
            return  # a tunnel or `lo`, which has no neighbours
        if family_of(address) == 4:
            # A request from the address for itself. Linux ignores other forms while what it knows is less than a second
            # old.
            protocol = ETH_P_ARP
            packet = _request(own, address, address)
            everyone = EVERYONE
        else:
            protocol = ETH_P_IPV6
            packet = _advertisement(name, address, own)
            everyone = _mac_of(ALL_NODES)
        for mac in (everyone, *macs):
            self._send(name, protocol, mac, packet)
        for other in listed:
            self._send(name, ETH_P_ARP, EVERYONE, _request(own, address, other))

    def search(self, device: int, address: int, source: int = 0) -> bool:
        """Ask whether another host has an address, before this one does (RFC 5227, 2.1.1; RFC 4862, 5.4.2).

        Without `source`, an address of this host, this can make another host's check for duplicates fail.
        Returns whether the device has taken the packet.
        """
        name = link_name(self, device)
        wanted = pack_address(address)
        if family_of(address) == 4:
            return self._send(name, ETH_P_ARP, EVERYONE, _request(self._hardware(name)[1], source or IPV4, address))
        group = SOLICITED_NODE + wanted[-3:]
        option = struct.pack("BB6s", 1, 1, self._hardware(name)[1]) if source else b""  # where to answer
        packet = _icmp(source.to_bytes(16), group, bytes([SOLICITATION, *bytes(7)]) + wanted + option)
        return self._send(name, ETH_P_IPV6, _mac_of(group), packet)

    def _hardware(self, name: str) -> tuple[int, bytes]:
        """Return the kind and the MAC address of a device."""
        return HARDWARE.unpack(fcntl.ioctl(self._socket, SIOCGIFHWADDR, struct.pack("32s", name.encode())))

    def _send(self, name: str, protocol: int, mac: bytes, packet: bytes) -> bool:
        with ignoring(errno.EAGAIN, errno.ENOBUFS):  # the device is too busy: callers repeat it anyway
            self._socket.sendto(packet, (name, protocol, 0, 0, mac))
            return True
        return False


def _mac_of(group: bytes) -> bytes:
    """Return the MAC address of a multicast group of IPv6."""
    return b"\x33\x33" + group[-4:]


def _request(mac: bytes, address: int, wanted: int) -> bytes:
    """Return an ARP request from an address."""
    return ARP.pack(1, 0x0800, 6, 4, REQUEST, mac, pack_address(address), bytes(6), pack_address(wanted))


def _advertisement(name: str, address: int, mac: bytes) -> bytes:
    is_router = Path(f"/proc/sys/net/ipv6/conf/{name}/forwarding").read_text() != "0\n"
    flags = OVERRIDE | (ROUTER if is_router else 0)
    source = pack_address(address)
    option = struct.pack("BB6s", 2, 1, mac)  # the MAC address of the target
    return _icmp(source, ALL_NODES, bytes([ADVERTISEMENT, 0, 0, 0, flags, 0, 0, 0]) + source + option)


def _icmp(source: bytes, target: bytes, unchecked: bytes) -> bytes:
    """Return a packet of IPv6 for neighbours only. The checksum in the message is 0 so far."""
    head = struct.pack("!IHBB", 6 << 28, len(unchecked), socket.IPPROTO_ICMPV6, 255) + source + target
    return head + with_checksum(unchecked, source + target + struct.pack("!II", len(unchecked), socket.IPPROTO_ICMPV6))


class Claimed(NamedTuple):
    """Another host said that it has an address."""

    device: int
    address: int
    mac: bytes


class Listener:
    """Hears when other hosts on the network of a device say that they have one of our addresses.

    The kernel drops everything else, so that nothing is to do while all is well.
    """

    def __init__(self, report: Callable[[Claimed], object]) -> None:
        self._report = report
        self._arp = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(ETH_P_ARP))
        self._icmp = _open_icmp()
        self.watch(())

    def watch(self, addresses: Collection[tuple[int, int]]) -> None:
        """Replace the addresses to listen for, each as `(device, address)`."""
        self._watched = frozenset(addresses)
        fours, sixes = ({at for _, at in addresses if family_of(at) == family} for family in (4, 6))
        receive_only(self._arp, ARP_SENDER, fours)
        if self._icmp is not None:
            receive_only(self._icmp, ADVERTISED_END, sixes)

    async def run(self) -> None:
        """Report claims until cancelled."""
        async with trio.open_nursery() as nursery:
            for opened in self._arp, self._icmp:
                if opened is not None:
                    nursery.start_soon(self._listen, opened)

    async def _listen(self, opened: socket.socket) -> None:
        with opened:
            while True:
                await trio.lowlevel.wait_readable(opened)
                self.catch_up()

    def catch_up(self) -> None:
        """Report the claims that have arrived. In a busy daemon, `run` can be behind."""
        for opened, hear in (self._arp, self._hear_arp), (self._icmp, self._hear_advertisement):
            with suppress(BlockingIOError):
                for _ in range(QUEUED_MAX if opened is not None and opened.fileno() >= 0 else 0):
                    hear()

    def _hear_arp(self) -> None:
        packet, (name, *_) = self._arp.recvfrom(ARP.size, socket.MSG_DONTWAIT)
        if len(packet) == ARP.size:
            _, _, _, _, _, mac, sender, _, _ = ARP.unpack(packet)
            with suppress(OSError):  # the device is gone
                self._hear(index_of(self._arp, name), sender, mac)

    def _hear_advertisement(self) -> None:
        assert self._icmp is not None
        packet, about, _, _ = self._icmp.recvmsg(1500, socket.CMSG_SPACE(20), socket.MSG_DONTWAIT)
        if packet[24:26] == b"\x02\x01" and len(packet) >= 32:  # it contains the MAC address
            ((_, _, info),) = about
            self._hear(struct.unpack_from("=i", info, 16)[0], packet[8:24], packet[26:32])

    def _hear(self, device: int, address: bytes, mac: bytes) -> None:
        claim = Claimed(device, read_address(address), mac)
        if claim[:2] in self._watched:
            self._report(claim)


def _open_icmp() -> socket.socket | None:
    """Open a socket that receives neighbour advertisements, if this host has IPv6."""
    with ignoring(errno.EAFNOSUPPORT):
        opened = socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6)
        opened.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
        blocked = ((1 << 256) - 1) ^ (1 << ADVERTISEMENT)
        opened.setsockopt(socket.IPPROTO_ICMPV6, ICMP6_FILTER, blocked.to_bytes(32, "little"))
        return opened
    return None
