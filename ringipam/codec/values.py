"""The kinds of values that several messages contain, such as segments, members, ballots and leases."""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta
from itertools import accumulate, pairwise

from ringipam.address import IPV4, IPV4_END, SUBNET_SIZE_MIN, Cidr, Range, number_of, to_address
from ringipam.beats import Ballot
from ringipam.claim import NOBODY, Claim, Segment
from ringipam.codec.limits import (
    ADDRESS_MAX,
    CLUSTER_LENGTH_MAX,
    COUNT_MAX,
    DIGEST_BYTES_MAX,
    DOCUMENT_NAME_LENGTH_MAX,
    ELECTORS_MAX,
    ENDPOINT_LENGTH_MAX,
    GROUP_ADDRESSES_MAX,
    GROUPS_MAX,
    LEASE_LENGTH_MAX,
    LEASES_MAX,
    MEMBERS_MAX,
    NEXT_HOPS_MAX,
    PEERS_MAX,
    PRINT_BYTES,
    PRINTS_MAX,
    RANDOM_MAX,
    RANGES_MAX,
    REASON_LENGTH_MAX,
    REPLACED_MAX,
    SECONDS_MAX,
    SEGMENTS_MAX,
    STRAYS_MAX,
    WHY_LENGTH_MAX,
    WORD_LENGTH_MAX,
)
from ringipam.codec.wire import (
    Kind,
    PeerTable,
    Reader,
    array,
    checked,
    choice,
    converted,
    data,
    flag,
    index_of,
    many,
    number,
    optional,
    peer,
    peer_or_nobody,
    prose,
    record,
    text,
    unexpected,
    wide,
)
from ringipam.errors import PeerError
from ringipam.lease import (
    ID_LENGTH_MAX,
    LABEL_LENGTH_MAX,
    LABELS_MAX,
    Lease,
    LeaseFilter,
    check_id,
    check_labels,
    network,
)
from ringipam.messages import (
    AreaUsage,
    DocumentVersion,
    FirstRing,
    Health,
    Member,
    PastLease,
    Position,
    RangeFingerprint,
    Registration,
    Rest,
    Seen,
    Serving,
    Standing,
    Terms,
)
from ringipam.names import TAGS_MAX
from ringipam.plan import DOCUMENT_LENGTH_MAX, POOLS_MAX

PEER_PATTERN = re.compile(r"[A-Za-z0-9_](?:[A-Za-z0-9_.-]{0,61}[A-Za-z0-9_])?\.[0-9a-f]{1,64}")
"""`name.uid`, at most 128 characters."""
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_SECOND = timedelta(seconds=1)

count = number(COUNT_MAX)
random = number(RANDOM_MAX)
digest = data(DIGEST_BYTES_MAX)
word = text(WORD_LENGTH_MAX)
cluster = text(CLUSTER_LENGTH_MAX)
endpoint = text(ENDPOINT_LENGTH_MAX)
lease_id = text(LEASE_LENGTH_MAX)
holder = converted(text(ID_LENGTH_MAX), lambda found: found and check_id(found), str)
reason = prose(REASON_LENGTH_MAX)
peers = many(peer, PEERS_MAX)
peer_ids = many(checked(text(128), "a peer id", PEER_PATTERN.fullmatch), PEERS_MAX)


def _has_addresses(found: Range | Rest) -> bool:
    return found.start < found.end


span = checked(record(Range, wide, wide), "a range with addresses", _has_addresses)
spans = many(span, SEGMENTS_MAX)
rests = many(checked(record(Rest, wide, wide, count, flag), "a range with addresses", _has_addresses), SEGMENTS_MAX)


def _can_be_managed(cidr: Cidr) -> bool:
    fits = cidr.start < ADDRESS_MAX and cidr.prefix_len <= cidr.bits
    return fits and cidr.size >= SUBNET_SIZE_MIN and cidr.start % cidr.size == 0


def _are_apart(ranges: tuple[Cidr, ...]) -> bool:
    """Return whether one ring can manage all these ranges. Correct peers send them in order."""
    mixed = any(one.family == 6 and one.range.intersect(Range(IPV4, IPV4_END)) for one in ranges)
    return not mixed and all(one.range.end <= other.start for one, other in pairwise(ranges))


cidr = record(Cidr, wide, number(128))
ranges = checked(
    many(checked(cidr, "a range that a ring can manage", _can_be_managed), RANGES_MAX),
    "ranges in order that do not overlap",
    _are_apart,
)

electors = many(peer, ELECTORS_MAX)
ballot = checked(
    record(Ballot, count, peer_or_nobody), "a ballot with a proposer", lambda found: bool(found[0]) == bool(found[1])
)
terms = record(Terms, word, number(ELECTORS_MAX), electors, ranges)
founding = checked(record(FirstRing, cluster, electors, ranges), "a ring with members and ranges", all)

position = optional(record(Position, word, count, random))
_read_free = array(wide, wide)
free = checked(
    many(Kind(lambda reader: tuple(_read_free(reader))), RANGES_MAX),
    "free addresses of ranges in order",
    lambda found: all(one < other for (one, _), (other, _) in pairwise(found)),
)
tags = many(word, TAGS_MAX)
usage = many(record(AreaUsage, cidr, wide, wide, wide), RANGES_MAX + POOLS_MAX)
next_hops = many(wide, NEXT_HOPS_MAX)
strays = many(span, STRAYS_MAX)
groups = many(word, GROUPS_MAX)
whys = many(prose(WHY_LENGTH_MAX), GROUPS_MAX)
serving = optional(record(Serving, groups, groups, whys, added=1))
member = record(
    *(Member, peer, endpoint, count, choice(Health), free, choice(Standing), position, tags, usage, next_hops, strays),
    serving,
    added=3,
)
members = many(member, MEMBERS_MAX)
documents = many(
    record(
        DocumentVersion,
        text(DOCUMENT_NAME_LENGTH_MAX),
        count,
        peer,
        checked(text(DOCUMENT_LENGTH_MAX), "ASCII", str.isascii),
        many(record(Seen, peer, count), REPLACED_MAX),
    ),
    MEMBERS_MAX,
)

address = converted(wide, to_address, number_of)
subnet = converted(cidr, network, lambda found: (number_of(found.network_address), found.prefixlen))
time = converted(number(SECONDS_MAX), lambda found: _EPOCH + found * _SECOND, lambda at: (at - _EPOCH) // _SECOND)
label = text(LABEL_LENGTH_MAX)


def _read_labels(reader: Reader) -> dict[str, str]:
    length = reader.map()
    if length > LABELS_MAX:
        raise PeerError(f"malformed message: {length} labels; {LABELS_MAX} are allowed")
    return check_labels({label.read(reader): label.read(reader) for _ in range(length)})


def _is_possible(lease: Lease) -> bool:
    same_family = lease.subnet.version == lease.address.version
    return bool(lease.lease and lease.id and same_family and lease.prefix_len <= lease.address.max_prefixlen)


labels = Kind(_read_labels, lambda _, found: dict(found))
lease = checked(
    record(Lease, lease_id, holder, address, number(128), subnet, word, word, time, labels),
    "a possible lease",
    _is_possible,
)

past = many(record(PastLease, lease_id, holder, word, word, word), LEASES_MAX)
where = record(LeaseFilter, text(ID_LENGTH_MAX), word, word, labels, wide, wide, number(SECONDS_MAX))

claim = checked(
    record(Claim, count, count, peer, peer_or_nobody), "a claim with a writer", lambda found: bool(found.writer)
)
changes = many(
    checked(
        record(Registration, wide, claim, count, lease, flag),
        "a lease of that address",
        lambda found: found.lease.at == found.address,
    ),
    LEASES_MAX,
)


# In lists of ranges, each start is relative to the end before it. This takes few bytes if the ranges are neighbours.

_read_segment = array(wide, wide, count, count, peer_or_nobody, peer_or_nobody)


def _put_segments(peers: PeerTable, segments: tuple[Segment, ...]) -> list[object]:
    found: list[object] = []
    reached = 0
    for start, end, (epoch, version, owner, writer) in segments:
        found.append([start - reached, end - start, epoch, version, index_of(peers, owner), index_of(peers, writer)])
        reached = end
    return found


def _read_segments(reader: Reader) -> tuple[Segment, ...]:
    found = []
    end = 0
    for _ in range(reader.length(SEGMENTS_MAX)):
        gap, size, epoch, version, owner, writer = _read_segment(reader)
        start, end = _bounds(end, gap, size)
        claim = Claim(epoch, version, owner, writer)
        if not (owner and writer) and claim != NOBODY:
            raise PeerError(f"malformed message: a claim without an owner or a writer: {claim}")
        found.append(Segment(start, end, claim))
    return tuple(found)


def _put_prints(_: PeerTable, prints: tuple[RangeFingerprint, ...]) -> list[object]:
    """Put all digests into one value, followed by the gap before each range and its size."""
    bounds: list[int] = []
    reached = 0
    for start, end, _digest in prints:
        bounds += start - reached, end - start
        reached = end
    return [b"".join([digest for *_, digest in prints]), *bounds]


def _read_prints(reader: Reader) -> tuple[RangeFingerprint, ...]:
    length = reader.length(1 + 2 * PRINTS_MAX)
    digests = reader.next()
    if type(digests) is not bytes or 2 * len(digests) != (length - 1) * PRINT_BYTES:
        raise unexpected(digests, f"{length // 2} fingerprints of {PRINT_BYTES} bytes")
    found = []
    end = 0
    for at in range(0, len(digests), PRINT_BYTES):
        start, end = _bounds(end, wide.read(reader), wide.read(reader))
        found.append(RangeFingerprint(start, end, digests[at : at + PRINT_BYTES]))
    return tuple(found)


def _bounds(reached: int, gap: int, size: int) -> tuple[int, int]:
    start = reached + gap
    end = start + size
    if start < end <= ADDRESS_MAX:
        return start, end
    raise PeerError(f"malformed message: not a range: {start} to {end}")


def _put_addresses(_: PeerTable, found: tuple[int, ...]) -> list[int]:
    return [at - before for before, at in pairwise((0, *found))]


def _read_addresses(reader: Reader) -> tuple[int, ...]:
    found = tuple(accumulate(wide.read(reader) for _ in range(reader.length(GROUP_ADDRESSES_MAX))))
    if found and found[-1] > ADDRESS_MAX:
        raise PeerError(f"malformed message: not an address: {found[-1]}")
    return found


addresses = Kind(_read_addresses, _put_addresses)
"""Addresses in order, each relative to the one before it."""
segments = Kind(_read_segments, _put_segments)
prints = Kind(_read_prints, _put_prints)
