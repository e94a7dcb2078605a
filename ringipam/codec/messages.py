"""Defines how each message is encoded: its number and the kinds of its fields, in the order of its dataclass.

Numbers are never changed or reused. New fields come last.
"""

from __future__ import annotations

from ringipam import beats, messages
from ringipam.codec.limits import (
    HOPS_MAX,
    LEASES_MAX,
    PEERS_MAX,
    PRINTS_MAX,
    PROTOCOL_MAX,
    RANGES_MAX,
    RUMOURS_MAX,
    VOTERS_MAX,
)
from ringipam.codec.values import (
    addresses,
    ballot,
    changes,
    cluster,
    count,
    digest,
    documents,
    endpoint,
    founding,
    groups,
    holder,
    labels,
    lease,
    lease_id,
    member,
    members,
    past,
    peers,
    position,
    prints,
    random,
    ranges,
    reason,
    rests,
    segments,
    span,
    spans,
    terms,
    where,
    word,
)
from ringipam.codec.wire import (
    PeerTable,
    array,
    checked,
    choice,
    data,
    flag,
    index_of,
    many,
    number,
    optional,
    peer,
    peer_or_nobody,
    record,
    wide,
)
from ringipam.verbs import NEIGHBOURS_MAX, Neighbour

protocol = number(PROTOCOL_MAX)
voters = many(peer, VOTERS_MAX)
rumours = many(random, RUMOURS_MAX)
lease_ids = many(lease_id, LEASES_MAX)
lease_spans = many(record(messages.LeaseSpan, lease_id, lease_id), PRINTS_MAX)
replica = record(messages.ReplicaInfo, peer, word, count, count, count)

GREETINGS = {
    1: record(messages.Hello, protocol, protocol, peer, ranges, cluster, endpoint, count, flag, count, word),
    2: record(messages.Refused, reason),
}
"""Messages that are sent without an envelope."""

BODIES = {
    3: record(messages.Prepare, ballot, terms),
    4: checked(
        record(messages.Promise, ballot, optional(ballot), optional(founding)),
        "a promise with an accepted ballot and its value, or neither",
        lambda promise: (promise.accepted_ballot is None) == (promise.accepted is None),
    ),
    5: record(messages.Accept, ballot, terms, founding),
    6: record(messages.Accepted, ballot),
    7: record(messages.Rejected, ballot, optional(ballot), reason),
    8: record(messages.StartElection),
    9: checked(
        record(messages.SpaceRequest, count, wide, wide, wide, flag, flag, count, digest),
        "a request for a range with addresses",
        lambda request: request.start < request.end,
    ),
    10: record(messages.Grant, count, segments, rests),
    11: record(messages.Denied, count, choice(messages.Denial), holder, segments, wide),
    12: record(messages.Introduce, member),
    13: record(messages.Introduced, peer),
    14: record(messages.Ping, count, position),
    15: record(messages.Ack, count, position),
    16: record(messages.PingRequest, count, peer),
    17: record(messages.Offer, rumours),
    18: record(messages.Want, rumours),
    19: record(messages.Rumour, random, segments, members, documents),
    20: record(messages.Digest, digest, digest, digest, number(RANGES_MAX), digest),
    21: record(messages.Compare, digest, prints),
    22: record(messages.CompareMembers, digest, prints),
    23: record(messages.Ranges, segments, flag),
    24: record(messages.Members, members, many(span, PRINTS_MAX), documents),
    25: record(messages.LeaseQuery, count, lease_id, where),
    26: record(messages.LeasePage, count, many(lease, LEASES_MAX), lease_id),
    27: record(messages.RecallQuery),
    28: record(messages.Recall, position, flag, count, added=2),
    29: record(messages.DuplicateIdentity, word),
    30: record(messages.AskRemoval, count, peers, flag, wide, wide, spans, digest, count, digest),
    31: record(messages.PromiseRemoval, count, wide, spans, segments, spans, peers, spans, count, changes),
    32: record(messages.DenyRemoval, count, count, peer_or_nobody, reason, peers),
    33: record(messages.QueryRound, count),
    34: record(messages.RoundOver, count, flag, peers, ranges, segments),
    35: record(messages.RangeStored, count),
    36: record(messages.LeaveNotice, count, member, segments),
    37: record(messages.LeaveConfirmed, count, segments, flag, peers, digest),
    38: record(messages.Dispute, count, spans, peer_or_nobody),
    39: record(messages.Disputed, count),
    40: record(messages.CopyLeases, count, count, word, many(lease, LEASES_MAX), lease_ids, flag),
    41: record(messages.ReplicaStored, count),
    42: checked(
        record(messages.CompareReplica, count, lease_spans, many(digest, PRINTS_MAX)),
        "a digest for each span",
        lambda compare: len(compare.spans) == len(compare.digests),
    ),
    43: checked(
        record(messages.ReplicaDiffers, count, lease_spans, many(lease_ids, PRINTS_MAX)),
        "the leases of each span",
        lambda differs: len(differs.spans) == len(differs.held),
    ),
    44: record(messages.DropReplica, count),
    45: record(messages.FindReplicas, count),
    46: record(messages.ReplicasFound, count, many(replica, PEERS_MAX), peers),
    47: record(messages.ReplicaQuery, count, peer, lease_id, where),
    48: record(messages.StoreLasting, count, segments, changes),
    49: record(messages.ChangeLasting, count, wide, lease_id, count, flag, labels, added=1),
    50: record(messages.LastingAnswer, count, flag, changes, reason),
    51: record(messages.CompareRegister, digest, prints),
    52: record(messages.AddressQuery, count, wide),
    53: record(messages.AddressFound, count, many(lease, LEASES_MAX), past),
    54: record(beats.Beat, count, count, addresses, number(beats.SUPPORT_MS), added=1),
    55: record(beats.Support, count, count, addresses, count),
    56: record(beats.NewerVoters, record(beats.VoterSet, count, voters)),
    57: record(beats.GiveUp, count, addresses),
    58: record(beats.HandOver, groups),
    59: record(beats.AskVote, ballot, count, voters),
    60: record(beats.Vote, ballot, count, ballot, ballot, voters),
    61: record(beats.Neighbours, many(record(Neighbour, wide, data(6)), NEIGHBOURS_MAX)),
}
"""Messages that are sent in an envelope."""

read_route = array(peer, peer, random, number(HOPS_MAX))
"""Reads the origin, target, serial and hops of a relayed envelope."""


def put_route(peers: PeerTable, envelope: messages.Envelope) -> list[object]:
    return [index_of(peers, envelope.origin), index_of(peers, envelope.target), envelope.serial, envelope.hops]
