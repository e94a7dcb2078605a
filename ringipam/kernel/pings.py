"""Sends many pings at once, of chosen sizes and hop limits, and collects what comes back for each."""

import os
import select
import socket
import struct
import time
from collections.abc import Collection
from contextlib import suppress
from enum import Enum, auto
from typing import NamedTuple

from ringipam.kernel.bpf import receive_only
from ringipam.kernel.netlink import family_number, read_address
from ringipam.model.address import address_text, family_of, parse_address

ICMP = struct.Struct("!BBHHH")
"""Type, code, checksum, identifier and number."""
ECHO, ECHO_REPLY = {4: 8, 6: 128}, {4: 0, 6: 129}
HEADER_BYTES = {4: 20, 6: 40}
PROTOCOLS = {4: socket.IPPROTO_ICMP, 6: socket.IPPROTO_ICMPV6}
HOPS = {4: (socket.IPPROTO_IP, socket.IP_TTL), 6: (socket.IPPROTO_IPV6, socket.IPV6_UNICAST_HOPS)}
MTU_DISCOVER, PROBE = {4: 10, 6: 23}, 3
"""With this option, packets are never fragmented, whatever the kernel has learned about the path."""
TRANSPARENT = {4: 19, 6: 75}
"""With this option, a socket can send from an address that the host does not have."""
ETHER_TYPES = {4: 0x0800, 6: 0x86DD}
TRIES, WAIT_S = 3, 0.5


class Ping(NamedTuple):
    target: int
    size: int = 64
    """Of the whole packet, in bytes."""
    hops: int = 64


class Outcome(Enum):
    ANSWERED = auto()
    EXPIRED = auto()
    TOO_LARGE = auto()
    UNREACHABLE = auto()
    REJECTED = auto()


class Reply(NamedTuple):
    outcome: Outcome
    sender: int


def icmp_packet(kind: int, identifier: int, number: int, data: bytes) -> bytes:
    """Return an echo request or reply. The kernel replaces the checksum of IPv6."""
    return with_checksum(ICMP.pack(kind, 0, 0, identifier, number) + data)


def with_checksum(message: bytes, header: bytes = b"") -> bytes:
    """Fill in the checksum of a message of ICMP. With IPv6, it also covers a `header`."""
    # The sum of all words of 16 bits with its carries (RFC 1071) is the remainder of the whole by 0xFFFF.
    checksum = -int.from_bytes(header + message + bytes(len(message) % 2)) % 0xFFFF
    return message[:2] + checksum.to_bytes(2) + message[4:]


def ping_all(source: int, pings: Collection[Ping], longer_s: float = 0.0) -> dict[Ping, Reply]:
    """Return the replies that arrive within 1.5 s and `longer_s`. Raises OSError without the right to raw sockets."""
    family = family_of(source)
    identifier = int.from_bytes(os.urandom(2))
    level, hops = HOPS[family]
    waiting = dict(enumerate(pings))
    found = {}
    with socket.socket(family_number(source), socket.SOCK_RAW | socket.SOCK_NONBLOCK, PROTOCOLS[family]) as opened:

        def receive(wait_s: float) -> None:
            end_s = time.monotonic() + wait_s
            while waiting and (left_s := end_s - time.monotonic()) > 0 and select.select([opened], [], [], left_s)[0]:
                with suppress(struct.error, IndexError, BlockingIOError):  # it is too short, or damaged
                    packet, sender = opened.recvfrom(256)
                    outcome, echoed_identifier, number = _read(family, packet)
                    if outcome is not None and echoed_identifier == identifier and number in waiting:
                        found[waiting.pop(number)] = Reply(outcome, parse_address(sender[0].partition("%")[0]))

        opened.bind((address_text(source), 0))
        opened.setsockopt(level, MTU_DISCOVER[family], PROBE)
        for _ in range(TRIES):
            for number, ping in list(waiting.items()):
                data = bytes(ping.size - HEADER_BYTES[family] - ICMP.size)
                opened.setsockopt(level, hops, ping.hops)
                with suppress(OSError):  # then there is no reply
                    opened.sendto(icmp_packet(ECHO[family], identifier, number, data), (address_text(ping.target), 0))
                receive(0.001)  # before the buffer is full
            receive(WAIT_S)
        receive(longer_s)
    return found


def answering(source: int, targets: Collection[int]) -> set[int]:
    """Ping from an address that is on no interface. Returns the targets that answer within 1.5 s. Raises OSError.

    The answers are read from the wire, before the kernel finds that it has no use for them.
    """
    family = family_of(source)
    identifier = int.from_bytes(os.urandom(2))
    end = HEADER_BYTES[family]  # both headers end with the two addresses
    size = 4 if family == 4 else 16
    found: set[int] = set()
    with (
        socket.socket(family_number(source), socket.SOCK_RAW, PROTOCOLS[family]) as sender,
        socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(ETHER_TYPES[family])) as wire,
    ):
        receive_only(wire, end - 4, [source])
        sender.setsockopt(HOPS[family][0], TRANSPARENT[family], 1)
        sender.bind((address_text(source), 0))
        for _ in range(TRIES):
            for target in set(targets) - found:
                with suppress(OSError):  # then there is no answer
                    sender.sendto(icmp_packet(ECHO[family], identifier, 0, b""), (address_text(target), 0))
            end_s = time.monotonic() + WAIT_S
            while found < {*targets} and select.select([wire], [], [], max(0, end_s - time.monotonic()))[0]:
                packet = wire.recv(256)
                with suppress(struct.error):  # it is too short
                    kind, _, _, echoed_identifier, _ = ICMP.unpack_from(packet, end)
                    if (kind, echoed_identifier) == (ECHO_REPLY[family], identifier):
                        found.add(read_address(packet[end - 2 * size : end - size]))
                if time.monotonic() > end_s:
                    break
    return found


def _read(family: int, packet: bytes) -> tuple[Outcome | None, int, int]:
    """Return what a packet says, and the identifier and number of the ping that it is about."""
    start = 4 * (packet[0] & 0xF) if family == 4 else 0  # IPv4 also gives the header
    kind, code, _, identifier, number = ICMP.unpack_from(packet, start)
    if kind == ECHO_REPLY[family]:
        return Outcome.ANSWERED, identifier, number
    *_, identifier, number = ICMP.unpack_from(packet, start + ICMP.size + HEADER_BYTES[family])
    outcome: Outcome | None
    match family, kind, code:  # RFC 792 and RFC 4443
        case (4, 11, _) | (6, 3, _):
            outcome = Outcome.EXPIRED
        case (4, 3, 4) | (6, 2, _):
            outcome = Outcome.TOO_LARGE
        case (4, 3, 0 | 1) | (6, 1, 0 | 3):
            outcome = Outcome.UNREACHABLE
        case (4, 3, _) | (6, 1, _):
            outcome = Outcome.REJECTED
        case _:
            outcome = None
    return outcome, identifier, number
