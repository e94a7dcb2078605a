"""Encodes and decodes messages. `decode` returns a valid message or raises PeerError, and is fast for any input.

A message is a msgpack array of its number, the peer ids that it mentions, and its fields. In an envelope, the ring id
and the route come before the fields. The route is empty unless the envelope is relayed.

* A field that names a peer contains an index into the peer ids, or nil for no peer.
* An integer of more than 64 bits is encoded as big-endian bytes.
* Unknown elements at the end of an array are skipped, as newer releases append some (docs/design/members.md,
  "Versions").
"""

import re
from typing import Annotated

import msgpack

from ringipam.core.wire import election, gossip, leases, members, rounds, space  # noqa: F401  # they register messages
from ringipam.core.wire.fields import KINDS, MESSAGES, NUMBERS, Body, Check, Hash, Random, Word, kind_of
from ringipam.core.wire.kinds import PeerTable, Reader, array, index_of, number, peer
from ringipam.core.wire.limits import COUNT_MAX, FRAME_BYTES_MAX, HOPS_MAX, PEERS_MAX
from ringipam.core.wire.links import Cluster, Envelope, Hello, Message
from ringipam.errors import PeerError, RequestError
from ringipam.model.address import parse_range

HEADER_BYTES = 4
PEER_PATTERN = re.compile(r"[A-Za-z0-9_](?:[A-Za-z0-9_.-]{0,61}[A-Za-z0-9_])?\.[0-9a-f]{1,64}")
"""`name.uid`, at most 128 characters."""
FIRST_GREETING = b"\x9b\x01\x01\x01"
"""How the greeting of release 0.1 begins: 11 elements, the number of `Hello`, and protocols 1 to 1."""

_Peer = Annotated[str, 128, Check("a peer id", PEER_PATTERN.fullmatch)]
_read_number = number(COUNT_MAX).read
_read_peers = kind_of(Annotated[tuple[_Peer, ...], PEERS_MAX]).read
_read_ring_id = kind_of(Hash).read
_read_route = array(peer, peer, kind_of(Random), number(HOPS_MAX))
"""Reads the origin, target, serial and hops of a relayed envelope."""
_read_first_fields = array(*[number(1)] * 3, kind_of(_Peer), kind_of(Word), kind_of(Cluster))


class UnknownKindError(PeerError):
    """A message with an unknown number. It may be valid, as newer releases and features add messages."""

    def __init__(self, kind: int) -> None:
        super().__init__(f"unknown kind of message: {kind}")
        self.kind = kind


def frame(message: Message) -> bytes:
    """Encode a message as a frame: the length of the payload as four big-endian bytes, then the payload.

    Raises ValueError if it is too large for a frame. Callers must split long lists into several messages.
    """
    payload = encode(message)
    if len(payload) > FRAME_BYTES_MAX:
        raise ValueError(f"a message of {len(payload)} bytes does not fit a frame of {FRAME_BYTES_MAX}")
    return len(payload).to_bytes(HEADER_BYTES, "big") + payload


def frame_length(header: bytes) -> int:
    """Return the length of the payload that follows `header`; raises PeerError."""
    length = int.from_bytes(header, "big")
    if not 0 < length <= FRAME_BYTES_MAX:
        raise PeerError(f"a frame of {length} bytes; 1 to {FRAME_BYTES_MAX} are allowed")
    return length


def encode(message: Message) -> bytes:
    """Encode the payload of a frame."""
    peers: PeerTable = {"": None}
    body: object = message
    head: tuple[object, ...] = ()
    if isinstance(message, Envelope):
        body = message.body
        route = _put_route(peers, message) if message.origin else ()
        head = message.ring_id, route
    fields = KINDS[type(body)].put(peers, body)
    payload: bytes = msgpack.packb([NUMBERS[type(body)], list(peers)[1:], *head, *fields], default=_wide)
    return payload


def _put_route(peers: PeerTable, envelope: Envelope) -> list[object]:
    return [index_of(peers, envelope.origin), index_of(peers, envelope.target), envelope.serial, envelope.hops]


def _wide(number: int) -> bytes:
    return number.to_bytes((number.bit_length() + 7) // 8, "big")


def decode(payload: bytes) -> Message:
    """Decode a payload and check every value; raises PeerError.

    It raises UnknownKindError, which is a PeerError, if a newer release may know the message.
    """
    if len(payload) > FRAME_BYTES_MAX:
        raise PeerError(f"a payload of {len(payload)} bytes; {FRAME_BYTES_MAX} are allowed")
    reader = Reader(payload)
    try:
        message = _read_first_greeting(reader) if payload.startswith(FIRST_GREETING) else _read(reader)
    except msgpack.OutOfData:
        raise PeerError("malformed message: it ends too early") from None
    except (ValueError, msgpack.UnpackException, RequestError) as error:
        raise PeerError(f"malformed message: {str(error) or type(error).__name__}") from None
    if reader.position() != len(payload):
        raise PeerError("malformed message: unexpected data after its end")
    return message


def _read_first_greeting(reader: Reader) -> Hello:
    """Decode the greeting of release 0.1.

    The sender is refused. But if the sender has a ring, a host with an empty disk must not form another ring (safety.md
    S25).
    """
    _, oldest, newest, sender, managed, cluster = _read_first_fields(reader)
    return Hello(
        oldest, newest, sender, (parse_range(managed),), cluster, address="", incarnation=0, observer=False, boot=0
    )


def _read(reader: Reader) -> Message:
    length = reader.array()
    number = _read_number(reader)
    if number not in MESSAGES:
        raise UnknownKindError(number)
    cls = MESSAGES[number]
    reader.peers = _read_peers(reader)
    if not issubclass(cls, Body):
        greeting: Message = KINDS[cls].read(reader, length - 2)
        return greeting
    ring_id = _read_ring_id(reader)
    route_length = reader.array()
    route = _read_route(reader, route_length) if route_length else ()
    return Envelope(ring_id, KINDS[cls].read(reader, length - 4), *route)
