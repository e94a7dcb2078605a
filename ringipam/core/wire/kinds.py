"""Kinds of values: how each is encoded with msgpack, and how it is decoded and checked.

The reader decodes one scalar or one array header at a time. So the kinds limit how deep a message can be nested, every
length is checked before it is used, and a hostile message of many nested arrays costs nothing.
"""

from collections.abc import Callable
from enum import Enum
from operator import attrgetter
from typing import Any, NamedTuple

import msgpack

from ringipam.core.wire import limits
from ringipam.errors import PeerError
from ringipam.model.counts import count_text


class Reader:
    """Reads a payload value by value."""

    __slots__ = ("array", "map", "next", "peers", "position", "skip")

    def __init__(self, payload: bytes) -> None:
        # Arrays are read element by element. The unpacker itself may only return empty ones.
        unpacker = msgpack.Unpacker(
            max_buffer_size=limits.FRAME_BYTES_MAX,
            read_size=max(1, len(payload)),
            max_str_len=4 * limits.REASON_LENGTH_MAX,
            max_bin_len=limits.PRINT_BYTES * limits.PRINTS_MAX,
            max_array_len=0,
            max_map_len=0,
            max_ext_len=0,
        )
        unpacker.feed(payload)
        self.next = unpacker.unpack
        self.array = unpacker.read_array_header
        self.map = unpacker.read_map_header
        self.skip = unpacker.skip
        self.position = unpacker.tell
        self.peers: tuple[str, ...] = ()
        """The peer ids of the message."""

    def length(self, most: int) -> int:
        """Enter a list and return its length. Raises PeerError if it has more than `most` elements."""
        length: int = self.array()
        if length > most:
            raise PeerError(f"malformed message: a list of {length} elements; {most} are allowed")
        return length


PeerTable = dict[str, int | None]
"""Peer id → its index in the message that is being encoded. The first entry is "" → None."""


def index_of(peers: PeerTable, peer: str) -> int | None:
    """Return the index of `peer`, which is added if it is new."""
    return peers.setdefault(peer, len(peers) - 1)


def unchanged(_: PeerTable, value: Any) -> Any:
    return value


class Kind(NamedTuple):
    """How the values of one kind are encoded and decoded."""

    read: Callable[..., Any]
    """Takes the reader. For a record it also takes the length of its array, if that was read already."""
    put: Callable[[PeerTable, Any], Any] = unchanged
    """Returns a value that msgpack can encode."""


def unexpected(value: object, wanted: str) -> PeerError:
    return PeerError(f"malformed message: expected {wanted}, found {value!r:.60}")


# Scalars. Each is read and checked in one function, as most of the time is spent here.


def number(most: int) -> Kind:
    """An integer from 0 to `most`."""

    def read(reader: Reader) -> int:
        value = reader.next()
        if type(value) is int and 0 <= value <= most:
            return value
        raise unexpected(value, f"a number of 0 to {most}")

    return Kind(read)


def text(most: int) -> Kind:
    """Printable text of at most `most` characters, as it is written to logs and terminals."""

    def read(reader: Reader) -> str:
        value = reader.next()
        if type(value) is str and len(value) <= most and value.isprintable():
            return value
        raise unexpected(value, f"a printable text of at most {most} characters")

    return Kind(read)


def prose(most: int) -> Kind:
    """Like `text`, for texts that can quote anything. The sender cuts them, and replaces unprintable characters."""

    def put(_: PeerTable, said: str) -> str:
        return "".join(char if char.isprintable() else "?" for char in said[:most])

    return text(most)._replace(put=put)


def data(most: int) -> Kind:
    """At most `most` bytes."""

    def read(reader: Reader) -> bytes:
        value = reader.next()
        if type(value) is bytes and len(value) <= most:
            return value
        raise unexpected(value, f"at most {most} bytes")

    return Kind(read)


def choice(enum: type[Enum]) -> Kind:
    """A member of an enumeration whose values are 0, 1, 2 and so on."""
    members = list(enum)
    read = number(len(members) - 1).read
    return Kind(lambda reader: members[read(reader)], lambda _, member: member.value)


def _read_flag(reader: Reader) -> bool:
    value = reader.next()
    if type(value) is bool:
        return value
    raise unexpected(value, "true or false")


def _read_wide(reader: Reader) -> int:
    value = reader.next()
    if type(value) is bytes and len(value) <= 17:
        value = int.from_bytes(value, "big")
    if type(value) is int and 0 <= value <= limits.ADDRESS_MAX:
        return value
    raise unexpected(value, "an address")


def _read_peer(reader: Reader) -> str:
    index = reader.next()
    if type(index) is int and 0 <= index < len(reader.peers):
        return reader.peers[index]
    raise unexpected(index, "the index of a peer")


def _read_peer_or_nobody(reader: Reader) -> str:
    index = reader.next()
    if index is None:
        return ""
    if type(index) is int and 0 <= index < len(reader.peers):
        return reader.peers[index]
    raise unexpected(index, "the index of a peer")


flag = Kind(_read_flag)
wide = Kind(_read_wide)
"""An address, or a count of addresses: 0 to 2**128."""
peer = Kind(_read_peer, index_of)
peer_or_nobody = Kind(_read_peer_or_nobody, index_of)
"""A peer, or "" as nil."""


# Kinds that consist of other kinds.


def many(item: Kind, most: int) -> Kind:
    """A tuple of at most `most` items."""
    read, put = item.read, item.put
    return Kind(
        lambda reader: tuple([read(reader) for _ in range(reader.length(most))]),
        put if put is unchanged else lambda peers, items: [put(peers, value) for value in items],
    )


def array(*kinds: Kind, added: int = 0) -> Callable[..., list[Any]]:
    """Return a function that reads an array of these kinds. It skips elements that newer releases have appended.

    The last `added` kinds are missing in arrays of older releases.
    """
    reads = [kind.read for kind in kinds]
    known = len(kinds)

    def read(reader: Reader, length: int | None = None) -> list[Any]:
        if length is None:
            length = reader.array()
        if not known - added <= length <= known + limits.EXTRAS_MAX:
            raise PeerError(f"malformed message: an array of {count_text(length, 'element')}, expected {known}")
        found = [read(reader) for read in (reads if length >= known else reads[:length])]
        while length > known:
            reader.skip()
            length -= 1
        return found

    return read


def record(make: type, *kinds: Kind, added: int = 0) -> Kind:
    """A struct or a named tuple, as the array of its fields.

    The last `added` fields have defaults for messages of older releases.
    """
    names: tuple[str, ...] = make.__match_args__  # type: ignore[attr-defined]
    assert len(names) == len(kinds), make
    # attrgetter is far faster than a loop, but returns a tuple only for several names.
    fields = attrgetter(*names) if len(names) > 1 else lambda value: [getattr(value, name) for name in names]
    read = array(*kinds, added=added)
    puts = [(index, kind.put) for index, kind in enumerate(kinds) if kind.put is not unchanged]

    def put(peers: PeerTable, value: object) -> list[object]:
        found = [*fields(value)]
        for index, put in puts:
            found[index] = put(peers, found[index])
        return found

    return Kind(lambda reader, length=None: make(*read(reader, length)), put)


def optional(kind: Kind) -> Kind:
    """A record, or None as an empty array."""
    read, put = kind.read, kind.put

    def read_optional(reader: Reader) -> object:
        length = reader.array()
        return read(reader, length) if length else None

    return Kind(read_optional, lambda peers, value: () if value is None else put(peers, value))


def converted(kind: Kind, load: Callable[[Any], object], dump: Callable[[Any], object]) -> Kind:
    """Values that are converted to simpler values, which msgpack can encode."""
    read = kind.read
    return Kind(lambda reader: load(read(reader)), lambda _, value: dump(value))


def checked(kind: Kind, wanted: str, valid: Callable[[Any], object]) -> Kind:
    """The values of a kind that are valid."""

    def read(*source: Any) -> object:
        value = kind.read(*source)
        if valid(value):
            return value
        raise unexpected(value, wanted)

    return kind._replace(read=read)
