"""Every valid message is decoded to an equal one, and anything else is rejected quickly with a PeerError."""

from __future__ import annotations

import ipaddress
import subprocess
import sys
import tracemalloc
from collections.abc import Callable, Sequence
from datetime import UTC, datetime, timedelta
from typing import Annotated, Any, get_args

import msgpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec import Struct

from ringipam.core.wire import fields, limits
from ringipam.core.wire.claims import NOBODY, Claim, Segment
from ringipam.core.wire.codec import decode, encode, frame, frame_length
from ringipam.core.wire.election import (
    Accept,
    Accepted,
    Ballot,
    FirstRing,
    Prepare,
    Promise,
    Rejected,
    StartElection,
    Terms,
)
from ringipam.core.wire.fields import NUMBERS, Body, Count, kind_of
from ringipam.core.wire.gossip import (
    Compare,
    CompareMembers,
    CompareRegister,
    Digest,
    DocumentVersion,
    Members,
    Offer,
    RangeFingerprint,
    Ranges,
    Rumour,
    Seen,
    Want,
)
from ringipam.core.wire.leases import (
    AddressFound,
    AddressQuery,
    ChangeLasting,
    CompareReplica,
    CopyLeases,
    DropReplica,
    FindReplicas,
    LastingAnswer,
    LeasePage,
    LeaseQuery,
    LeaseSpan,
    PastLease,
    Registration,
    ReplicaDiffers,
    ReplicaInfo,
    ReplicaQuery,
    ReplicasFound,
    ReplicaStored,
    StoreLasting,
)
from ringipam.core.wire.limits import FRAME_BYTES_MAX
from ringipam.core.wire.links import DuplicateIdentity, Envelope, Hello, Message, Position, Recall, RecallQuery, Refused
from ringipam.core.wire.members import (
    Ack,
    AreaUsage,
    Health,
    Introduce,
    Introduced,
    Member,
    Ping,
    PingRequest,
    Serving,
    Standing,
)
from ringipam.core.wire.rounds import (
    AskRemoval,
    DenyRemoval,
    LeaveConfirmed,
    LeaveNotice,
    PromiseRemoval,
    QueryRound,
    RangeStored,
    RoundOver,
)
from ringipam.core.wire.space import Denial, Denied, Dispute, Disputed, Grant, Rest, SpaceRequest
from ringipam.errors import PeerError
from ringipam.features import FEATURES
from ringipam.model.address import IPV4, IPV4_END, Cidr, Range, enclosing, parse_address, parse_cidr
from ringipam.model.lease import Lease

# ── messages of correct peers ─────────────────────────────────────────────────────────────────────

counts = st.integers(0, limits.COUNT_MAX)
numbers = st.integers(0, limits.RANDOM_MAX)
widths = st.one_of(st.integers(0, 1 << 33), st.integers(0, limits.ADDRESS_MAX))
names = st.from_regex(
    r"[A-Za-z0-9_]([A-Za-z0-9_.-]{0,61}[A-Za-z0-9_])?", fullmatch=True, alphabet=st.characters(codec="ascii")
)
uids = st.text("0123456789abcdef", min_size=1, max_size=64)
peer_ids = st.one_of(st.sampled_from(["host1.3f9a", "host2.77c1", "a.b.0"]), st.builds("{}.{}".format, names, uids))
printable = st.characters(exclude_categories=["C", "Z"])
printable_ascii = st.characters(min_codepoint=33, max_codepoint=126)
ids = st.text(printable, min_size=1, max_size=256)
words = st.text(printable, min_size=1, max_size=64)
prose = st.text(printable | st.just(" "), max_size=limits.REASON_LENGTH_MAX)
short_prose = st.text(printable | st.just(" "), max_size=300)
endpoints = st.text(printable, max_size=300)
digests = st.binary(max_size=32)
lease_ids = st.text(printable, max_size=64)


def some(items: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    return st.lists(items, max_size=4).map(tuple)


def extents(kind: Callable[..., Any], *rest: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    bounds = st.tuples(widths, widths).filter(lambda pair: pair[0] != pair[1]).map(sorted)
    return st.builds(lambda pair, *others: kind(*pair, *others), bounds, *rest)


def apart(kind: Callable[..., Any], *rest: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    """Ranges in order that do not overlap, as correct peers send them."""
    bounds = st.lists(widths, max_size=8, unique=True).map(sorted)
    return bounds.flatmap(
        lambda ends: st.tuples(
            *(st.builds(kind, st.just(lo), st.just(hi), *rest) for lo, hi in zip(ends[::2], ends[1::2], strict=False))
        )
    )


@st.composite
def ranges(draw: st.DrawFn, least: int = 0) -> tuple[Cidr, ...]:
    """The ranges of a ring, of both families, in order and without overlaps."""
    found: list[Cidr] = []
    for start, bits in draw(st.lists(st.sampled_from([(IPV4, 32), (0xFD00 << 112, 128)]), min_size=least, max_size=4)):
        address = start + draw(st.integers(0, (1 << min(bits, 120)) - 1))
        one = enclosing(address, draw(st.integers(bits - 24, bits - 2)))
        if not any(one.range.intersect(other.range) for other in found):
            found.append(one)
    return tuple(sorted(found, key=lambda one: one.start))


claims = st.one_of(st.just(NOBODY), st.builds(Claim, counts, counts, peer_ids, peer_ids))
segments = apart(Segment, claims)
prints = apart(RangeFingerprint, st.binary(min_size=4, max_size=4))
positions = st.none() | st.builds(Position, words, counts, numbers)
figures = st.dictionaries(widths, widths, max_size=4).map(lambda free: tuple(sorted(free.items())))
spans = some(extents(Range))
members = st.builds(
    Member,
    peer_ids,
    endpoints,
    counts,
    st.sampled_from(Health),
    figures,
    st.sampled_from(Standing),
    positions,
    some(words),
    some(st.builds(AreaUsage, st.builds(Cidr, widths, st.integers(0, 128)), widths, widths, widths)),
    some(widths),
    spans,
    st.none() | st.builds(Serving, some(words), some(words), some(short_prose)),
)
documents = some(
    st.builds(
        DocumentVersion,
        st.text(printable, max_size=80),
        counts,
        peer_ids,
        st.text(printable_ascii, max_size=100),
        some(st.builds(Seen, peer_ids, counts)),
    )
)
ballots = st.one_of(st.just(Ballot(0, "")), st.builds(Ballot, st.integers(1, limits.COUNT_MAX), peer_ids))
terms = st.builds(Terms, words, st.integers(0, 1000), some(peer_ids), ranges())
foundings = st.builds(FirstRing, words, st.lists(peer_ids, min_size=1, max_size=4).map(tuple), ranges(1))
labels = st.dictionaries(st.text(printable, max_size=8), st.text(printable, max_size=8), max_size=4)
seconds = st.datetimes(datetime(1970, 1, 1), datetime(9999, 12, 31), timezones=st.just(UTC)).map(
    lambda when: when.replace(microsecond=0)
)
accepted = st.one_of(st.just((None, None)), st.tuples(ballots, foundings))


@st.composite
def leases(draw: st.DrawFn) -> Lease:
    address = draw(st.ip_addresses().filter(lambda found: getattr(found, "ipv4_mapped", None) is None))
    subnet = ipaddress.ip_network((address, draw(st.integers(0, address.max_prefixlen))), strict=False)
    prefix_len = draw(st.integers(0, address.max_prefixlen))
    lease_id = draw(st.text(printable, min_size=1, max_size=64))
    return Lease(
        lease_id, draw(ids), address, prefix_len, subnet, draw(words), draw(words), draw(seconds), draw(labels)
    )


changes = some(
    st.builds(
        lambda claim, number, lease, held: Registration(lease.at, claim, number, lease, held),
        st.builds(Claim, counts, counts, peer_ids, peer_ids),
        counts,
        leases(),
        st.booleans(),
    )
)
lease_spans = st.builds(LeaseSpan, lease_ids, lease_ids)


def _unzipped(pairs: tuple[tuple[Any, Any], ...]) -> tuple[tuple[Any, ...], tuple[Any, ...]]:
    return tuple(first for first, _ in pairs), tuple(second for _, second in pairs)


in_order = st.lists(widths, max_size=4).map(sorted).map(tuple)
BODIES: dict[type, st.SearchStrategy[Any]] = {
    Prepare: st.builds(Prepare, ballots, terms),
    Promise: st.builds(lambda ballot, pair: Promise(ballot, *pair), ballots, accepted),
    Accept: st.builds(Accept, ballots, terms, foundings),
    Accepted: st.builds(Accepted, ballots),
    Rejected: st.builds(Rejected, ballots, st.none() | ballots, prose),
    StartElection: st.builds(StartElection),
    SpaceRequest: extents(
        lambda start, end, number, *rest: SpaceRequest(number, start, end, *rest),
        counts,
        widths,
        st.booleans(),
        st.booleans(),
        counts,
        digests,
    ),
    Grant: st.builds(Grant, counts, segments, some(extents(Rest, counts))),
    Denied: st.builds(Denied, counts, st.sampled_from(Denial), st.just("") | ids, segments, widths),
    Introduce: st.builds(Introduce, members, counts),
    Introduced: st.builds(Introduced, peer_ids, digests, counts),
    Ping: st.builds(Ping, counts, positions),
    Ack: st.builds(Ack, counts, positions),
    PingRequest: st.builds(PingRequest, counts, peer_ids),
    Offer: st.builds(Offer, some(numbers)),
    Want: st.builds(Want, some(numbers)),
    Rumour: st.builds(Rumour, numbers, segments, some(members), documents),
    Digest: st.builds(Digest, digests, digests, digests, st.integers(0, 64), digests),
    Compare: st.builds(Compare, digests, prints),
    Ranges: st.builds(Ranges, segments, st.booleans()),
    Members: st.builds(Members, some(members), spans, documents),
    CompareMembers: st.builds(CompareMembers, digests, prints),
    LeaseQuery: st.builds(LeaseQuery, counts, lease_ids),
    CopyLeases: st.builds(CopyLeases, counts, counts, words, some(leases()), some(lease_ids), st.booleans()),
    ReplicaStored: st.builds(ReplicaStored, counts),
    CompareReplica: st.builds(
        lambda number, pairs: CompareReplica(number, *_unzipped(pairs)),
        counts,
        some(st.tuples(lease_spans, digests)),
    ),
    ReplicaDiffers: st.builds(
        lambda number, pairs: ReplicaDiffers(number, *_unzipped(pairs)),
        counts,
        some(st.tuples(lease_spans, some(lease_ids))),
    ),
    DropReplica: st.builds(DropReplica, counts),
    FindReplicas: st.builds(FindReplicas, counts),
    ReplicasFound: st.builds(
        ReplicasFound,
        counts,
        some(st.builds(ReplicaInfo, peer_ids, words, counts, counts, counts)),
        some(peer_ids),
    ),
    StoreLasting: st.builds(StoreLasting, counts, segments, changes, digests),
    ChangeLasting: st.builds(ChangeLasting, counts, widths, lease_ids, counts, st.booleans()),
    LastingAnswer: st.builds(LastingAnswer, counts, st.booleans(), changes, prose, some(peer_ids)),
    CompareRegister: st.builds(CompareRegister, digests, prints),
    ReplicaQuery: st.builds(ReplicaQuery, counts, peer_ids, lease_ids),
    AddressQuery: st.builds(AddressQuery, counts, widths, st.booleans()),
    AddressFound: st.builds(
        AddressFound,
        counts,
        some(leases()),
        some(st.builds(PastLease, lease_ids, ids, words, words, words)),
    ),
    LeasePage: st.builds(LeasePage, counts, some(leases()), lease_ids),
    RecallQuery: st.builds(RecallQuery),
    Recall: st.builds(Recall, positions, st.booleans(), st.integers(0, 20_000)),
    DuplicateIdentity: st.builds(DuplicateIdentity, words),
    AskRemoval: st.builds(
        AskRemoval, counts, some(peer_ids), st.booleans(), widths, widths, spans, digests, counts, digests
    ),
    PromiseRemoval: st.builds(
        PromiseRemoval, counts, widths, spans, segments, spans, some(peer_ids), spans, counts, changes, st.booleans()
    ),
    DenyRemoval: st.builds(DenyRemoval, counts, counts, st.just("") | peer_ids, prose, some(peer_ids)),
    QueryRound: st.builds(QueryRound, counts),
    RoundOver: st.builds(RoundOver, counts, st.booleans(), some(peer_ids), ranges(), segments),
    RangeStored: st.builds(RangeStored, counts),
    LeaveNotice: st.builds(LeaveNotice, counts, members, segments),
    LeaveConfirmed: st.builds(LeaveConfirmed, counts, segments, st.booleans(), some(peer_ids), digests),
    Dispute: st.builds(Dispute, counts, spans, st.just("") | peer_ids),
    Disputed: st.builds(Disputed, counts),
}
if "virtual" in FEATURES:
    from ringipam.features.virtual.messages import (
        SUPPORT_MS,
        AskVote,
        Beat,
        GiveUp,
        HandOver,
        Neighbours,
        NewerVoters,
        Support,
        Vote,
        VoterSet,
    )
    from ringipam.features.virtual.requests import Neighbour

    BODIES |= {
        Beat: st.builds(Beat, counts, counts, in_order, st.integers(0, SUPPORT_MS)),
        Support: st.builds(Support, counts, counts, in_order, counts),
        NewerVoters: st.builds(NewerVoters, st.builds(VoterSet, counts, some(peer_ids))),
        GiveUp: st.builds(GiveUp, counts, in_order),
        Neighbours: st.builds(Neighbours, some(st.builds(Neighbour, widths, st.binary(min_size=6, max_size=6)))),
        HandOver: st.builds(HandOver, some(words)),
        AskVote: st.builds(AskVote, ballots, counts, some(peer_ids)),
        Vote: st.builds(Vote, ballots, counts, ballots, ballots, some(peer_ids)),
    }

if "page" in FEATURES:
    from ringipam.features.page import messages as page

    blocks = st.sampled_from([parse_cidr(text) for text in ("10.0.0.0/8", "10.1.2.3/32", "::/0", "fd00::/64")])
    sources = st.builds(page.Source, peer_ids, counts, counts)
    cells = st.builds(page.Cell, st.integers(0, 1023), *[widths] * 5)
    shares = some(st.builds(page.Share, blocks, *[widths] * 4))
    BODIES |= {
        **{kind: st.builds(kind, counts) for kind in (page.GlanceQuery, page.Knock, page.Knocked)},
        page.Glance: st.builds(page.Glance, counts, words, counts, shares, counts, counts, counts, some(peer_ids)),
        page.TallyQuery: st.builds(page.TallyQuery, counts, some(peer_ids), blocks),
        page.Tallies: st.builds(page.Tallies, counts, some(st.builds(page.Tally, sources, some(cells)))),
        page.HitsQuery: st.builds(page.HitsQuery, counts, some(peer_ids), words),
        page.AllHits: st.builds(page.AllHits, counts, some(st.builds(page.Hits, sources, counts, some(leases())))),
    }


def envelopes(bodies: st.SearchStrategy[Any]) -> st.SearchStrategy[Envelope]:
    direct = st.builds(Envelope, digests, bodies)
    return direct | st.builds(Envelope, digests, bodies, peer_ids, peer_ids, numbers, st.integers(0, 64))


MESSAGES: dict[type, st.SearchStrategy[Any]] = {
    Hello: st.builds(
        Hello,
        st.integers(0, 65535),
        st.integers(0, 65535),
        peer_ids,
        ranges(),
        st.text(printable, max_size=64),
        endpoints,
        counts,
        st.booleans(),
        counts,
        st.text(printable, max_size=64),
    ),
    Refused: st.builds(Refused, prose),
    Envelope: envelopes(st.one_of(list(BODIES.values()))),
}

RING_ID = bytes(8)
SMALL = Envelope(RING_ID, Ping(7))


def packed(message: Message) -> Any:
    """The arrays of an encoded message, so that a test can damage them."""
    return msgpack.unpackb(encode(message))


# ── round trips ───────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize("kind", Body.__subclasses__(), ids=lambda kind: kind.__name__)
@settings(max_examples=50)
@given(data=st.data())
def test_every_kind_of_body_comes_back_equal(kind: type, data: st.DataObject) -> None:
    sent = data.draw(envelopes(BODIES[kind]))

    assert decode(encode(sent)) == sent


@pytest.mark.parametrize("kind", get_args(Message), ids=lambda kind: kind.__name__)
@given(data=st.data())
def test_every_kind_of_message_comes_back_equal(kind: type, data: st.DataObject) -> None:
    sent = data.draw(MESSAGES[kind])

    assert decode(encode(sent)) == sent


@pytest.mark.parametrize(
    ("start", "end"),
    [(0, 1), (0, 1 << 32), ((1 << 63) - 1, 1 << 63), (0xFD00 << 112, (0xFD00 << 112) + (1 << 64)), (0, 1 << 128)],
)
def test_ranges_of_both_families_travel_to_their_very_end(start: int, end: int) -> None:
    sent = Envelope(RING_ID, Ranges((Segment(start, end, NOBODY),), True))

    assert decode(encode(sent)) == sent


@pytest.mark.feature("virtual")
def test_numbers_of_kinds_are_never_reused() -> None:
    numbers = sorted(NUMBERS.values())

    assert numbers == list(range(1, len(numbers) + 1))


def test_a_second_message_with_one_number_fails() -> None:
    class Second(Struct):
        number: Count

    with pytest.raises(TypeError, match="Second cannot be message 14: that is Ping"):
        fields.message(14)(Second)


@pytest.mark.parametrize("hint", [int, str, bytes, tuple[Count, ...], Annotated[tuple[int, ...], 8], int | None])
def test_a_field_without_a_limit_fails(hint: object) -> None:
    with pytest.raises(TypeError, match="needs a limit"):
        kind_of(hint)


def test_a_host_without_features_knows_all_other_messages_and_none_of_theirs() -> None:
    program = """
from ringipam.core.wire.codec import UnknownKindError, decode
from ringipam.errors import PeerError
for number in range(1, 128):
    try:
        decode(bytes([0x91, number]))
    except UnknownKindError:
        pass
    except PeerError:
        print(number)
"""
    known = subprocess.run([sys.executable, "-c", program], capture_output=True, check=True).stdout.split()

    assert {*map(int, known)} == {number for kind, number in NUMBERS.items() if ".features." not in kind.__module__}


def test_a_peer_id_stands_once_in_a_message_however_often_it_is_meant() -> None:
    claim = Claim(0, 7, "host1.3f9a", "host3.aaaa")
    rumour = Rumour(1, tuple(Segment(i, i + 1, claim) for i in range(50)), ())

    payload = encode(Envelope(RING_ID, rumour))

    assert payload.count(b"host1.3f9a") == payload.count(b"host3.aaaa") == 1


def test_a_reason_too_long_is_cut_rather_than_refused() -> None:
    assert decode(encode(Refused("x" * 9_999))) == Refused("x" * limits.REASON_LENGTH_MAX)


def test_a_reason_that_quotes_control_characters_arrives() -> None:
    """Else the receiver would end the connection."""
    assert decode(encode(Refused("exit 1:\tred \x1b[31m"))) == Refused("exit 1:?red ?[31m")


# ── frames ────────────────────────────────────────────────────────────────────────────────────────


def test_a_frame_is_its_length_and_its_payload() -> None:
    framed = frame(SMALL)

    assert frame_length(framed[:4]) == len(framed) - 4
    assert decode(framed[4:]) == SMALL


@pytest.mark.parametrize("length", [0, FRAME_BYTES_MAX + 1, (1 << 32) - 1])
def test_a_frame_of_impossible_length_is_refused_by_its_header(length: int) -> None:
    with pytest.raises(PeerError):
        frame_length(length.to_bytes(4, "big"))


def test_a_message_too_large_for_a_frame_is_not_sent() -> None:
    address = ipaddress.IPv4Address("10.0.0.1")
    labels = {f"{i}": "x" * 250 for i in range(32)}
    since = datetime(2026, 11, 21, tzinfo=UTC)
    lease = Lease("L", "c1", address, 8, ipaddress.ip_network("10.0.0.0/8"), "container", "host1", since, labels)

    with pytest.raises(ValueError):
        frame(Envelope(RING_ID, LeasePage(1, (lease,) * 2_000, "")))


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
def test_it_refuses(payload: bytes) -> None:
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
def test_it_refuses_a_lease_that_cannot_be(at: int, value: object) -> None:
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


# ── newer peers ───────────────────────────────────────────────────────────────────────────────────


def test_what_newer_peers_add_behind_the_known_is_ignored() -> None:
    news: list[object] = [{"anything": [1, [2, [3]]]}, None, "x"]
    claim = Claim(0, 1, "a.1", "b.2")
    member = Member("a.1", "h:1", 1, Health.ALIVE, ((5, 9),))
    sent = Envelope(RING_ID, Rumour(5, (Segment(1, 2, claim),), (member,)))

    envelope = packed(sent)
    *_, segments, members, _ = envelope
    segments[0] += news
    members[0][4][0] += news
    members[0] += news
    envelope += news

    assert decode(msgpack.packb(envelope)) == sent


def test_members_that_older_peers_describe_have_no_next_hops() -> None:
    member = Member("a.1", "h:1", 1, Health.ALIVE, ((5, 9),))
    sent = Envelope(RING_ID, Rumour(5, (), (member,)))

    envelope = packed(sent)
    *_, members, _ = envelope
    del members[0][-2:]

    assert decode(msgpack.packb(envelope)) == sent


def test_every_kind_of_body_may_grow() -> None:
    sent = Envelope(RING_ID, StartElection())
    envelope = packed(sent)
    envelope.append(1)

    assert decode(msgpack.packb(envelope)) == sent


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
