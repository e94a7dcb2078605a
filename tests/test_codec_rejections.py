"""What is no valid message is rejected quickly with a PeerError."""

import ipaddress
import tracemalloc
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.messages import MESSAGES, RING_ID, packed

from ringipam.core.wire import limits
from ringipam.core.wire.codec import decode, encode
from ringipam.core.wire.election import (
    Accept,
    Accepted,
    Prepare,
    Promise,
    StartElection,
)
from ringipam.core.wire.fields import NUMBERS
from ringipam.core.wire.gossip import (
    Compare,
    Digest,
    Members,
    Offer,
    Ranges,
)
from ringipam.core.wire.leases import (
    LeasePage,
)
from ringipam.core.wire.limits import FRAME_BYTES_MAX
from ringipam.core.wire.links import Envelope, Hello, Message, Refused
from ringipam.core.wire.members import (
    Ping,
    PingRequest,
)
from ringipam.core.wire.space import Denied
from ringipam.errors import PeerError
from ringipam.model.address import IPV4, IPV4_END, parse_address
from ringipam.model.lease import Lease

# ── messages that no correct peer sends ───────────────────────────────────────────────────────────


@given(st.binary(max_size=200))
def test_random_bytes_raise_nothing_but_a_peer_error(payload: bytes) -> None:
    decode_or_refuse(payload)


@given(message=st.one_of(list(MESSAGES.values())), data=st.data())
def test_a_spoiled_message_raises_nothing_but_a_peer_error(message: Message, data: st.DataObject) -> None:
    payload = bytearray(encode(message))
    for _ in range(data.draw(st.integers(1, 3))):
        at = data.draw(st.integers(0, len(payload) - 1))
        payload[at : at + data.draw(st.integers(0, 2))] = data.draw(st.binary(max_size=3))
        if not payload:
            break

    decode_or_refuse(bytes(payload))


json_like = st.recursive(
    st.none() | st.booleans() | st.integers(-(1 << 63), (1 << 64) - 1) | st.binary(max_size=40) | st.text(max_size=9),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(max_size=3), inner, max_size=3),
    max_leaves=8,
)


@pytest.mark.long
@given(message=st.one_of(list(MESSAGES.values())), value=json_like, data=st.data())
def test_any_value_in_the_place_of_another_raises_nothing_but_a_peer_error(
    message: Message, value: object, data: st.DataObject
) -> None:
    whole = packed(message)
    place = whole
    at = data.draw(st.integers(0, len(place) - 1))
    while isinstance(place[at], list) and place[at] and data.draw(st.booleans()):
        place = place[at]
        at = data.draw(st.integers(0, len(place) - 1))
    place[at] = value

    decode_or_refuse(msgpack.packb(whole))


def decode_or_refuse(payload: bytes) -> None:
    """Check that a payload is decoded to a message that can be encoded again, or rejected with a PeerError of one
    line."""
    refusal = ""
    try:
        message = decode(payload)
    except PeerError as error:
        refusal = error.message
    else:
        assert decode(encode(message)) == message
    assert "\n" not in refusal
    assert len(refusal) < 300


@given(st.one_of(list(MESSAGES.values())), st.data())
def test_a_message_that_was_cut_is_refused(message: Message, data: st.DataObject) -> None:
    payload = encode(message)

    with pytest.raises(PeerError):
        decode(payload[: data.draw(st.integers(0, len(payload) - 1))])
    with pytest.raises(PeerError):
        decode(payload + b"\x00")


PEERS = ["a.1", "b.2"]


def with_body(
    kind: type | int,
    *values: object,
    peers: Sequence[str] = PEERS,
    ring_id: object = RING_ID,
    route: Sequence[object] = (),
) -> bytes:
    number = kind if isinstance(kind, int) else NUMBERS[kind]
    return msgpack.packb([number, peers, ring_id, route, *values])  # type: ignore[no-any-return]


def founded(members: list[int], ranges: list[list[int]]) -> bytes:
    """An `Accept` message with the first state of a ring."""
    return with_body(Accept, [3, 0], ["listed", 1, [0], [TEN]], ["c", members, ranges])


def compared(*prints: object) -> bytes:
    return with_body(Compare, b"", list(prints))


def greeting(ranges: object, cluster: str = "c") -> bytes:
    values = [2, 2, 0, ranges, cluster, "h:1", 1, False, 1, "n"]
    return msgpack.packb([NUMBERS[Hello], ["a.1"], *values])  # type: ignore[no-any-return]


def refusal(reason: object) -> bytes:
    return msgpack.packb([NUMBERS[Refused], [], reason])  # type: ignore[no-any-return]


CLAIM = [0, 1, 0, 1]
TEN = [IPV4 + (10 << 24), 8]
"""10.0.0.0/8."""

REFUSED = {
    "not an array": msgpack.packb(7),
    "a map": msgpack.packb({1: 2}),
    "an unknown message": msgpack.packb([99, [], "x"]),
    "an unknown body": with_body(99),
    "a number that is a truth value": with_body(Ping, True, []),
    "a number that is a float": with_body(Ping, 1.0, []),
    "a negative number": with_body(Ping, -1, []),
    "a number too large": with_body(Ping, (1 << 62) + 1, []),
    "a missing element": with_body(PingRequest, 1),
    "a peer that is not in the table": with_body(PingRequest, 1, 2),
    "a peer before the table": with_body(PingRequest, 1, -1),
    "an empty range": with_body(Ranges, [[5, 0, *CLAIM]], True),
    "a range past the end of the address space": with_body(Ranges, [[(1 << 128).to_bytes(17, "big"), 1, *CLAIM]], True),
    "an address of too many bytes": with_body(Ranges, [[b"\x00" * 17 + b"\x05", 1, *CLAIM]], True),
    "a version too large": with_body(Ranges, [[5, 1, 0, (1 << 62) + 1, 0, 1]], True),
    "an owner that is not in the table": with_body(Ranges, [[5, 1, 0, 1, 2, 1]], True),
    "an owner without a writer": with_body(Ranges, [[5, 1, 0, 1, 0, None]], True),
    "a claim with a stamp but without an owner": with_body(Ranges, [[5, 1, 0, 1, None, None]], True),
    "too many segments": with_body(Ranges, [[5, 1, *CLAIM]] * 20_001, True),
    "too many members": with_body(Members, [[0, "h:1", 1, 0, [], 0, [], [], []]] * 2_001, [], []),
    "too many spans": with_body(Members, [], [[0, 1]] * 1_001, []),
    "an empty span": with_body(Members, [], [[0, 0]], []),
    "too many rumours": with_body(Offer, [1] * 10_001),
    "too many fingerprints": compared(bytes(4_004), *[0, 1] * 1_001),
    "fingerprints of no ranges": compared(bytes(8), 0, 1),
    "ranges without fingerprints": compared(bytes(4), 0, 1, 0, 1),
    "half a fingerprint": compared(bytes(6), 0, 1),
    "a fingerprint without the size of its range": compared(bytes(4), 5),
    "a fingerprint of an empty range": compared(bytes(8), 5, 1, 0, 0),
    "a fingerprint past the end of the address space": compared(bytes(4), (1 << 128).to_bytes(17, "big"), 1),
    "fingerprints that are a number": compared(4, 0, 1),
    "nothing where fingerprints are": with_body(Compare, b"", []),
    "too many acceptors": with_body(Prepare, [1, 0], ["listed", 1, [0] * 1_001, []]),
    "a health nobody knows": with_body(Members, [[0, "h:1", 1, 3, [], 0, [], [], [], [], [], []]], [], []),
    "an endpoint too long": with_body(Members, [[0, "h" * 301, 1, 0, [], 0, []]], [], []),
    "free addresses of too many ranges": with_body(
        Members, [[0, "h:1", 1, 0, [[i, 1] for i in range(65)], 0, [], [], [], [], [], []]], [], []
    ),
    "free addresses of one range twice": with_body(
        Members, [[0, "h:1", 1, 0, [[5, 1], [5, 1]], 0, [], [], [], [], [], []]], [], []
    ),
    "free addresses as one number": with_body(Members, [[0, "h:1", 1, 0, 9, 0, [], [], [], [], [], []]], [], []),
    "a digest too long": with_body(Digest, b"", b"x" * 33, b"", 1, b""),
    "a digest that is text": with_body(Digest, "", b"", b"", 1, b""),
    "a ballot of nobody": with_body(Accepted, [3, None]),
    "half a promise": with_body(Promise, [3, 0], [2, 0], []),
    "half a ballot": with_body(Promise, [3, 0], [2], ["c", [0], [TEN]]),
    "a ring of no members": founded([], [TEN]),
    "a ring of no ranges": founded([0], []),
    "a ring of too many ranges": founded([0], [[IPV4 + 4 * i, 30] for i in range(65)]),
    "a ring of ranges that overlap": founded([0], [TEN, [IPV4 + (10 << 24) + 1024, 24]]),
    "a ring of ranges out of order": founded([0], [TEN, [IPV4 + (9 << 24), 8]]),
    "a range with bits after the prefix": founded([0], [[IPV4 + (10 << 24) + 1, 8]]),
    "a range of an impossible prefix": founded([0], [[IPV4, 33]]),
    "a range too small for an address": founded([0], [[IPV4, 31]]),
    "an IPv6 range with all of IPv4 in it": founded([0], [[0, 64]]),
    "an id with a space": with_body(Denied, 1, 1, "a b", [], 0),
    "a peer id without a uid": with_body(StartElection, peers=["a", "b.2"]),
    "a peer id with a uid in capitals": with_body(StartElection, peers=["a.1F", "b.2"]),
    "a peer id too long": with_body(StartElection, peers=["a." + "1" * 127, "b.2"]),
    "an envelope without a target": with_body(StartElection, route=[0, 7, 5]),
    "a target that is not in the table": with_body(StartElection, route=[0, 2, 7, 5]),
    "a route from nobody": with_body(StartElection, route=[None, 1, 7, 5]),
    "a ring id too long": with_body(StartElection, ring_id=bytes(33)),
    "a ring id that is text": with_body(StartElection, ring_id="6f1c"),
    "too many hops": with_body(StartElection, route=[0, 1, 7, 65]),
    "a cluster too long": greeting([TEN], "c" * 65),
    "a greeting of ranges as text": greeting("10.0.0.0/8"),
    "a greeting of too many ranges": greeting([[IPV4 + 4 * i, 30] for i in range(65)]),
    "a greeting of ranges that overlap": greeting([TEN, [IPV4 + (10 << 24) + (1 << 16), 16]]),
    "a greeting of IPv4 as IPv6": greeting([[IPV4 + (10 << 24), 104]]),
    "a greeting of an IPv6 range with all of IPv4 in it": greeting([[0, 64]]),
    "a reason that would draw on a terminal": refusal("\x1b[2J"),
    "a reason of two lines": refusal("a\nb"),
    "text that is not UTF-8": b"\x93\x02\x90\xa1\xff",
    "an extension type": b"\x93\x02\x90\xd4\x05\x00",
    "an extension type of no bytes": b"\x93\x02\x90\xc7\x00\x05",
    "a timestamp": b"\x93\x02\x90\xd6\xff\x00\x00\x00\x00",
    "nothing": b"",
}


@pytest.mark.parametrize("payload", REFUSED.values(), ids=REFUSED.keys())
def test_an_invalid_message_is_refused(payload: bytes) -> None:
    with pytest.raises(PeerError):
        decode(payload)


def test_what_the_refused_ones_are_made_from_is_understood() -> None:
    decode(founded([0], [TEN, [IPV4 + (11 << 24), 8]]))
    decode(greeting([TEN, [(0xFD00 << 112).to_bytes(16, "big"), 64]]))
    decode(with_body(Members, [[0, "h:1", 1, 0, [[5, 1], [6, 1]], 0, [], [], [], [], [], []]], [], []))
    decode(with_body(Digest, b"", b"", b"", 1, b""))


AT, BEGIN = parse_address("10.32.0.1"), parse_address("10.32.0.0")
LEASE = ["L1", "c1", AT, 12, [BEGIN, 12], "container", "host1", 1_700_000_000, {"app": "web"}]


@pytest.mark.parametrize(
    ("at", "value"),
    [
        (0, ""),
        (1, ""),
        (1, "two words"),
        (1, "x" * 257),
        (2, 5),  # IPv6 in an IPv4 subnet
        (2, IPV4_END),
        (2, (1 << 128).to_bytes(17, "big")),
        (3, 33),
        (4, [AT, 12]),  # the address has bits after the prefix
        (4, [(0xFD00 << 112).to_bytes(16, "big"), 12]),
        (4, [BEGIN, 33]),
        (5, "x" * 65),
        (7, -1),
        (7, limits.SECONDS_MAX + 1),
        (8, {"a": 1}),
        (8, {1: "a"}),
        (8, {"a": "\n"}),
        (8, {"a": "x" * 256}),
        (8, {str(i): "" for i in range(33)}),
        (8, []),
    ],
)
def test_a_lease_that_cannot_be_is_refused(at: int, value: object) -> None:
    decode(with_body(LeasePage, 1, [LEASE], ""))
    spoiled = [*LEASE[:at], value, *LEASE[at + 1 :]]

    with pytest.raises(PeerError):
        decode(with_body(LeasePage, 1, [spoiled], ""))


def test_a_label_whose_key_is_an_array_is_refused() -> None:
    page = with_body(LeasePage, 1, [[*LEASE[:8], {}]], "")
    spoiled = page.replace(b"\x80", b"\x81\x90\xa1x")

    assert spoiled != page
    with pytest.raises(PeerError):
        decode(spoiled)


# ── payloads that announce or nest more than they contain ─────────────────────────────────────────

BOMBS = {
    "nested arrays": b"\x91" * FRAME_BYTES_MAX,
    "nested long arrays": b"\xdc\x4e\x20" * (FRAME_BYTES_MAX // 3),
    "nested maps": b"\x81" * FRAME_BYTES_MAX,
    "an array that claims to be huge": b"\xdd\xff\xff\xff\xff",
    "a map that claims to be huge": b"\xdf\xff\xff\xff\xff",
    "a text that claims to be huge": b"\x93\x02\x90\xdb\xff\xff\xff\xff",
    "segments that claim to be many": b"\x96\x17\x92\xa3a.1\xa3b.2\xc4\x00\x90\xdd\xff\xff\xff\xff",
    "fingerprints that claim to be many": b"\x96\x15\x90\xc4\x00\x90\xc4\x00\x93\xc6\xff\xff\xff\xff",
    "a field of empty arrays": b"\x93\x02\x90\xdd\x00\x3f\xff\xf0" + b"\x90" * (FRAME_BYTES_MAX - 8),
    "an unknown field of empty arrays": b"\x94\x02\x90\xa1x\xdd\x00\x3f\xff\xf0" + b"\x90" * (FRAME_BYTES_MAX - 10),
    "unknown fields without number": b"\xdd\x00\x3f\xff\xf0\x02\x90\xa1x" + b"\x90" * (FRAME_BYTES_MAX - 9),
    "an unknown field nested deeply": b"\x94\x02\x90\xa1x" + b"\x91" * 2_000_000 + b"\x00",
    "a payload beyond the limit": b"\x00" * (FRAME_BYTES_MAX + 1),
}


@pytest.mark.parametrize("payload", BOMBS.values(), ids=BOMBS.keys())
def test_a_bomb_does_not_go_off(payload: bytes) -> None:
    tracemalloc.start()
    try:
        decode(payload)
    except PeerError:
        pass
    finally:
        peak = tracemalloc.get_traced_memory()[1]
        tracemalloc.stop()

    assert peak < len(payload) + 100_000


def test_times_travel_as_whole_seconds() -> None:
    at = datetime(2026, 11, 21, 9, 0, 0, 999_999, tzinfo=UTC)
    net = ipaddress.ip_network("fd00::/64")
    lease = Lease("L", "c1", ipaddress.ip_address("fd00::1"), 64, net, "container", "host1", at)

    page = decode(encode(Envelope(RING_ID, LeasePage(1, (lease,), ""))))

    assert isinstance(page, Envelope)
    assert isinstance(page.body, LeasePage)
    assert page.body.leases[0].since == at - timedelta(microseconds=999_999)
