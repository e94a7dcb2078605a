"""Sends requests to the network of the kernel, and reads its answers: see netlink(7) and rtnetlink(7).

Setting up links, namespaces and addresses is left to pyroute2, through `Netlink.pyroute2`. Routes in bulk, and all that
the daemon does on its event loop, use the messages of this file. The daemon imports pyroute2 only when it enters or
looks for the namespace of a container (namespaces.py). pyroute2 is many times slower, as `python -m benchmarks.netlink`
shows.
"""

__lazy_modules__ = ["pyroute2"]

import errno
import os
import socket
import struct
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Self

from pyroute2 import IPRoute, NetlinkError

from ringipam.forks import hide_from_children
from ringipam.kernel.threads import in_thread
from ringipam.model.address import IPV4, family_of

SOL_NETLINK, NETLINK_GET_STRICT_CHK = 270, 12
ERROR, DONE = 2, 3

REQUEST = 0x1
ACK = 0x4
DUMP = 0x300
INTERRUPTED = 0x10
"""Marks a dump during which the list has changed. It may lack entries that were there all the time."""
REPEAT_S = 2.0

REPLACE = 0x100
EXCLUSIVE = 0x200
CREATE = 0x400
APPEND = 0x800

NESTED = 0x8000
RECEIVE_BYTES = 96 << 10
"""A link has up to 64 KiB of names. From 128 KiB on, the C library may map memory anew for each message."""

HEADER = struct.Struct("=IHHII")
ATTRIBUTE = struct.Struct("=HH")


class WithSocket:
    """Closes its socket at the end of a `with` block."""

    _socket: socket.socket

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._socket.close()

    def fileno(self) -> int:
        return self._socket.fileno()


class Netlink(WithSocket):
    """A connection to the kernel. It stays in the network namespace in which it was opened."""

    def __init__(self, protocol: int = socket.NETLINK_ROUTE) -> None:
        self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, protocol)  # asyncio refuses SOCK_RAW
        self._socket.setsockopt(SOL_NETLINK, NETLINK_GET_STRICT_CHK, 1)  # makes the kernel filter what it lists
        self._count = 0

    @property
    def port(self) -> int:
        """The kernel's number for this connection; 0 before the first request."""
        return int(self._socket.getsockname()[0])

    def pyroute2(self, method: str, *arguments: object, **options: object) -> Any:
        """Call a method of pyroute2's `IPRoute` on this connection. Raises OSError if the kernel refuses it."""

        def call() -> Any:
            with IPRoute(fileno=os.dup(self._socket.fileno())) as library:
                bound_method = getattr(library, method)
                return bound_method(*arguments, **options)

        try:
            return in_thread(call)  # it runs a loop of asyncio, and the caller's thread may have one already
        except NetlinkError as error:
            raise OSError(error.code, os.strerror(error.code)) from None
        finally:
            self._socket.setblocking(True)  # asyncio has changed that for both descriptors

    def ask(self, kind: int, body: bytes, flags: int = 0) -> list[bytes]:
        """Carry out a request, and return its answers: with `DUMP`, all entries that match it. Raises OSError.

        An interrupted dump is repeated. If none is whole within `REPEAT_S`, the error is EBUSY.
        """
        answers = self._ask_once(kind, body, flags)
        until_s = time.monotonic() + REPEAT_S
        while answers is None:
            if time.monotonic() > until_s:
                raise OSError(errno.EBUSY, "The kernel's list keeps changing")
            answers = self._ask_once(kind, body, flags)
        return answers

    def _ask_once(self, kind: int, body: bytes, flags: int) -> list[bytes] | None:
        """Return None for an interrupted dump. It is read to its end, as the kernel begins no other dump before."""
        self._count += 1
        self._socket.send(HEADER.pack(HEADER.size + len(body), kind, flags | REQUEST | ACK, self._count, 0) + body)
        answers: list[bytes] = []
        is_whole = True
        while True:
            for answered, marks, number, answer in _with_flags(self._socket.recv(RECEIVE_BYTES)):
                if number != self._count:
                    continue  # the rest of an earlier answer
                if marks & INTERRUPTED:
                    is_whole = False
                if answered in (ERROR, DONE):
                    (code,) = struct.unpack_from("=i", answer)
                    if code:
                        raise OSError(-code, os.strerror(-code))
                    return answers if is_whole else None
                answers.append(answer)


LINKS = 0x1
ADDRESSES = 0x10 | 0x100
ROUTES = 0x40 | 0x400
RULES = 0x80 | 0x40000

INTERFACES = LINKS | ADDRESSES
"""What changes can be noticed of: addresses, routes, routing rules, or links and their addresses, of IPv4 and IPv6."""


class Changes(WithSocket):
    """Notices whether something has changed. Its descriptor is readable after a change."""

    def __init__(self, groups: int, protocol: int = socket.NETLINK_ROUTE) -> None:
        self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, protocol)
        self._socket.bind((0, groups))
        hide_from_children(self._socket)

    def any(self) -> bool:
        """Return whether something has changed since the last call."""
        return self._receive() != []

    def _receive(self) -> list[bytes] | None:
        """Return all that has arrived, or None if the kernel has dropped some of it."""
        found, has_all = [], True
        while True:
            try:
                found.append(self._socket.recv(RECEIVE_BYTES))
            except BlockingIOError:
                return found if has_all else None
            except OSError as error:
                if error.errno != errno.ENOBUFS:
                    raise
                has_all = False


@contextmanager
def ignoring(*codes: int) -> Iterator[None]:
    """Leave the block at an OSError with one of these numbers."""
    try:
        yield
    except OSError as error:
        if error.errno not in codes:
            raise


def messages(data: bytes) -> Iterator[tuple[int, int, bytes]]:
    """Yield the type, the number and the body of each message."""
    return ((kind, number, body) for kind, _, number, body in _with_flags(data))


def _with_flags(data: bytes) -> Iterator[tuple[int, int, int, bytes]]:
    at = 0
    while at < len(data):
        length, kind, flags, number, _ = HEADER.unpack_from(data, at)
        yield kind, flags, number, data[at + HEADER.size : at + length]
        at += _aligned(length)


def attribute(kind: int, value: bytes | int) -> bytes:
    """Return an attribute. A number takes 32 bits."""
    if isinstance(value, int):
        value = value.to_bytes(4, sys.byteorder)
    length = ATTRIBUTE.size + len(value)
    return ATTRIBUTE.pack(length, kind) + value + bytes(_aligned(length) - length)


def nested(kind: int, value: bytes) -> bytes:
    """Return an attribute that consists of attributes."""
    return attribute(kind | NESTED, value)


def read_attributes(data: bytes, at: int) -> dict[int, bytes]:
    """Return the attributes that begin at `at`, by type."""
    return dict(each_attribute(data, at))


def each_attribute(data: bytes, at: int = 0) -> Iterator[tuple[int, bytes]]:
    """Yield the type and the value of each attribute. In a list, all have the same type."""
    while at < len(data):
        length, kind = ATTRIBUTE.unpack_from(data, at)
        yield kind & ~NESTED, data[at + ATTRIBUTE.size : at + length]
        at += _aligned(length)


def number_in(attributes: dict[int, bytes], kind: int) -> int:
    """Return the number in one of these attributes, or 0 if it is missing."""
    return int.from_bytes(attributes.get(kind, b""), sys.byteorder)


def pack_address(address: int) -> bytes:
    """Return an address in the kernel's form, of 4 or 16 bytes."""
    return (address - IPV4).to_bytes(4) if family_of(address) == 4 else address.to_bytes(16)


def family_number(address: int) -> int:
    """Return the kernel's number for the family of an address."""
    return socket.AF_INET if family_of(address) == 4 else socket.AF_INET6


def read_address(packed: bytes) -> int:
    return int.from_bytes(packed) + (IPV4 if len(packed) == 4 else 0)


def _aligned(length: int) -> int:
    return (length + 3) & ~3
