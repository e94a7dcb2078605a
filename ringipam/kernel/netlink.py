"""Sends requests to the network of the kernel, and reads its answers: see netlink(7) and rtnetlink(7).

The library pyroute2 does the same, but takes four to forty times as long, and 0.3 s to import.
"""

from __future__ import annotations

import errno
import os
import socket
import struct
from collections.abc import Iterator
from types import TracebackType
from typing import Self

from ringipam.address import IPV4, family_of

SOL_NETLINK, NETLINK_GET_STRICT_CHK = 270, 12
ERROR, DONE = 2, 3
REQUEST, ACK, DUMP = 0x1, 0x4, 0x300
REPLACE, EXCLUSIVE, CREATE = 0x100, 0x200, 0x400
RECEIVE_BYTES = 1 << 18

HEADER = struct.Struct("=IHHII")
ATTRIBUTE = struct.Struct("=HH")
NUMBER = struct.Struct("=I")


class WithSocket:
    """Closes its socket at the end of a `with` block."""

    _socket: socket.socket

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._socket.close()


class Netlink(WithSocket):
    """A connection to the kernel. It stays in the network namespace in which it was opened."""

    def __init__(self, protocol: int = socket.NETLINK_ROUTE) -> None:
        self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, protocol)
        self._socket.setsockopt(SOL_NETLINK, NETLINK_GET_STRICT_CHK, 1)  # makes the kernel filter what it lists
        self._count = 0

    def entries(self, kind: int, body: bytes) -> list[bytes]:
        """Return all entries that match a request. Raises OSError."""
        return self._exchange(kind, DUMP, body)

    def ask(self, kind: int, body: bytes, flags: int = 0) -> list[bytes]:
        """Carry out a request, and return its answer, if it has one. Raises OSError if the kernel refuses it."""
        return self._exchange(kind, flags | ACK, body)

    def _exchange(self, kind: int, flags: int, body: bytes) -> list[bytes]:
        self._count += 1
        self._socket.send(HEADER.pack(HEADER.size + len(body), kind, flags | REQUEST, self._count, 0) + body)
        answers: list[bytes] = []
        while True:
            for answered, number, answer in messages(self._socket.recv(RECEIVE_BYTES)):
                if number != self._count:
                    continue  # the rest of an earlier answer
                if answered in (ERROR, DONE):
                    (code,) = struct.unpack_from("=i", answer)
                    if code:
                        raise OSError(-code, os.strerror(-code))
                    return answers
                answers.append(answer)


INTERFACES, ROUTES = 0x1 | 0x10 | 0x100, 0x40 | 0x400
"""What changes can be noticed of: links and their addresses, or routes, of IPv4 and IPv6."""


class Changes(WithSocket):
    """Notices whether something has changed."""

    def __init__(self, groups: int, protocol: int = socket.NETLINK_ROUTE) -> None:
        self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, protocol)
        self._socket.bind((0, groups))

    def fileno(self) -> int:
        """Return the descriptor that is readable after a change."""
        return self._socket.fileno()

    def any(self) -> bool:
        """Return whether something has changed since the last call."""
        found = False
        while True:
            try:
                self._socket.recv(RECEIVE_BYTES)
            except BlockingIOError:
                return found
            except OSError as error:
                if error.errno != errno.ENOBUFS:  # there were too many changes
                    raise
            found = True


def messages(data: bytes) -> Iterator[tuple[int, int, bytes]]:
    """Yield the type, the number and the body of each message."""
    at = 0
    while at < len(data):
        length, kind, _, number, _ = HEADER.unpack_from(data, at)
        yield kind, number, data[at + HEADER.size : at + length]
        at += _aligned(length)


def attribute(kind: int, value: bytes) -> bytes:
    length = ATTRIBUTE.size + len(value)
    return ATTRIBUTE.pack(length, kind) + value + bytes(_aligned(length) - length)


def attributes(data: bytes, at: int) -> dict[int, bytes]:
    """Return the attributes that begin at `at`, by type."""
    found = {}
    while at < len(data):
        length, kind = ATTRIBUTE.unpack_from(data, at)
        found[kind] = data[at + ATTRIBUTE.size : at + length]
        at += _aligned(length)
    return found


def pack_address(address: int) -> bytes:
    """Return an address in the kernel's form, of 4 or 16 bytes."""
    return (address - IPV4).to_bytes(4) if family_of(address) == 4 else address.to_bytes(16)


def family_number(address: int) -> int:
    """Return the kernel's number for the family of an address."""
    return socket.AF_INET if family_of(address) == 4 else socket.AF_INET6


def read_address(packed: bytes) -> int:
    return int.from_bytes(packed) + (IPV4 if len(packed) == 4 else 0)


def _aligned(length: int) -> int:
    return -(-length // 4) * 4
