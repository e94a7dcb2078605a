"""Changes single elements of a table's named sets by netlink (linux/netfilter/nf_tables.h)."""

import errno
import os
import socket
import struct
from collections.abc import Collection, Iterable
from contextlib import suppress
from typing import NamedTuple, override

from ringipam.kernel.filter.changes import RuleChanges, writer_of_elements
from ringipam.kernel.filter.nftables import NETLINK_NETFILTER
from ringipam.kernel.netlink import CREATE, HEADER, RECEIVE_BYTES, REQUEST, Netlink, attribute, ignoring, nested

BEGIN, END = 0x10, 0x11
GET_TABLE = 0xA01
GET_ELEMENT = 0xA0D
NEW_ELEMENT, DELETE_ELEMENT = 0xA0C, 0xA0E
OF_NFTABLES, INET = bytes((0, 0, 0, 10)), bytes((1, 0, 0, 0))
"""struct nfgenmsg, for the ends of a transaction and for its messages."""
TABLE, SET = 1, 2
ELEMENTS, ELEMENT = 3, 1
KEY, DATA = 1, 2
VALUE = 1
SO_RCVBUFFORCE, QUEUE_BYTES = 33, 32 << 20
"""Room for the messages about another large table. If they were lost, two tables could rewrite each other for ever."""
REGISTER_BYTES = 4
"""Each field of a key or a value is filled up to a multiple of this."""


class Element(NamedTuple):
    """An element of a named set or map. Its fields are in the byte order of the network."""

    set_name: str
    key: tuple[bytes, ...]
    data: tuple[bytes, ...] = ()


class Difference(NamedTuple):
    removed: Collection[Element]
    added: Collection[Element]


def has_table(name: str) -> bool:
    """It runs no program. Raises OSError."""
    with Netlink(NETLINK_NETFILTER) as netlink, ignoring(errno.ENOENT):
        return bool(netlink.ask(GET_TABLE, INET + attribute(TABLE, _terminated(name))))
    return False


class TableSockets(RuleChanges):
    """Writes the elements of a table, and notices who else changes the table. Each method raises OSError."""

    def __init__(self, name: str) -> None:
        super().__init__()
        self._name = name
        with suppress(OSError):  # in a user namespace
            self._socket.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, QUEUE_BYTES)
        # It stays open, as the kernel waits for all processors when a socket is closed after a transaction.
        self._writer = writer_of_elements()

    @override
    def __exit__(self, *error: object) -> None:
        self._writer.close()
        super().__exit__(*error)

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
