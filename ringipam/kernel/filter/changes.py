"""Changes single elements of the daemon's named sets, and notices all other changes (linux/netfilter/nf_tables.h).

Such elements change with each network and each published port. They alter no rule, and every task that woke up for them
would run `nft` or `iptables` for nothing. The kernel's messages name the socket of their writer, and the sockets that
write elements have numbers of their own kind.
"""

import errno
import os
import secrets
import socket
import struct
import sys
from collections.abc import Collection, Iterable
from contextlib import suppress
from typing import NamedTuple, override

from ringipam.kernel import bpf
from ringipam.kernel.filter.nftables import INET, NETLINK_NETFILTER, RULES
from ringipam.kernel.netlink import CREATE, HEADER, RECEIVE_BYTES, REQUEST, Changes, attribute, ignoring, nested

BEGIN, END = 0x10, 0x11
GET_ELEMENT = 0xA0D
NEW_ELEMENT, DELETE_ELEMENT = 0xA0C, 0xA0E
OF_NFTABLES = bytes((0, 0, 0, 10))
"""struct nfgenmsg, for the ends of a transaction."""
TABLE, SET = 1, 2
ELEMENTS, ELEMENT = 3, 1
KEY, DATA = 1, 2
VALUE = 1
SO_RCVBUFFORCE, QUEUE_BYTES = 33, 32 << 20
"""Room for the messages about another large table. If they were lost, two tables could rewrite each other for ever."""
REGISTER_BYTES = 4
"""Each field of a key or a value is filled up to a multiple of this."""
OURS = 0x5249
"""The upper half of the numbers of our writers. The kernel gives other sockets a process id, or a negative number."""
UPPER_HALF_AT = 14 if sys.byteorder == "little" else 12
"""In struct nlmsghdr."""
TRIES = 20


class Element(NamedTuple):
    """An element of a named set or map. Its fields are in the byte order of the network."""

    set_name: str
    key: tuple[bytes, ...]
    data: tuple[bytes, ...] = ()


class Difference(NamedTuple):
    removed: Collection[Element]
    added: Collection[Element]


class RuleChanges(Changes):
    def __init__(self) -> None:
        super().__init__(RULES, NETLINK_NETFILTER)
        with ignoring(errno.ENOMEM, errno.EPERM):  # it then wakes more often
            bpf.ignore(self._socket, UPPER_HALF_AT, OURS.to_bytes(2, sys.byteorder))


class TableSockets(RuleChanges):
    """Writes the elements of a table, and notices who else changes the table. Each method raises OSError."""

    def __init__(self, name: str) -> None:
        super().__init__()
        self._name = name
        with suppress(OSError):  # in a user namespace
            self._socket.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, QUEUE_BYTES)
        # It stays open, as the kernel waits for all processors when a socket is closed after a transaction.
        self._writer = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, NETLINK_NETFILTER)
        for _ in range(TRIES):
            with ignoring(errno.EADDRINUSE):
                self._writer.bind((OURS << 16 | secrets.randbits(16), 0))
                return
        self._writer.bind((0, 0))

    def close(self) -> None:
        self._writer.close()
        self._socket.close()

    @override
    def any(self) -> bool:
        """Return whether another program may have changed the table since the last call."""
        writers = self.writers()
        return writers is None or bool(writers - {self._writer.getsockname()[0]})

    def writers(self) -> set[int] | None:
        """Return the sockets that have changed the table since the last call, or None if messages were lost."""
        if (received := self._receive()) is None:
            return None
        return {HEADER.unpack_from(data)[4] for data in received if _terminated(self._name) in data}

    def apply(self, difference: Difference) -> None:
        """Make all of these changes, or none. Blocks."""
        removed, added = difference
        batch = [
            _message(BEGIN, OF_NFTABLES),
            *(_message(DELETE_ELEMENT, element_body(self._name, element._replace(data=()))) for element in removed),
            *(_message(NEW_ELEMENT, element_body(self._name, element), CREATE) for element in added),
            _message(END, OF_NFTABLES),
        ]
        self._writer.send(b"".join(batch))
        code = 0
        with suppress(BlockingIOError):  # the kernel has done the work during `send`, and answers only with errors
            while True:
                (code,) = struct.unpack_from("=i", self._writer.recv(RECEIVE_BYTES), HEADER.size)
        if code:
            raise OSError(-code, os.strerror(-code))


def element_body(table: str, element: Element) -> bytes:
    fields = nested(KEY, _value(element.key))
    if element.data:
        fields += nested(DATA, _value(element.data))
    names = attribute(TABLE, _terminated(table)) + attribute(SET, _terminated(element.set_name))
    return INET + names + nested(ELEMENTS, nested(ELEMENT, fields))


def _value(fields: Iterable[bytes]) -> bytes:
    return attribute(VALUE, b"".join(field.ljust(REGISTER_BYTES, b"\0") for field in fields))


def _message(kind: int, body: bytes, flags: int = 0) -> bytes:
    return HEADER.pack(HEADER.size + len(body), kind, REQUEST | flags, 0, 0) + body


def _terminated(name: str) -> bytes:
    return name.encode() + b"\0"
