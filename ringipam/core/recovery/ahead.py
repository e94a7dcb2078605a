"""Tells a recovering host who has the addresses of its former peers now, before it gets the list of replicas.

Replicas contain no grants and no lasting leases, and gossip would bring both seconds too late. By then the host may
have put a lease from an old replica back into use, or dropped a lease whose address was granted back (safety.md S27).
"""

from collections.abc import Sequence
from hashlib import blake2b
from itertools import batched

from ringipam.core.gossip.antientropy import segments_in
from ringipam.core.members.gossip import CHANGES_PAGE
from ringipam.core.ownership.possession import RANGES_PER_MESSAGE_MAX
from ringipam.core.part import Part
from ringipam.core.ring.fingerprint import encode_range
from ringipam.core.ring.intervals import difference, merged
from ringipam.core.settings import name_of
from ringipam.core.wire.gossip import check_ranges
from ringipam.core.wire.leases import FindReplicas, StoreLasting
from ringipam.model.address import ALL_ADDRESSES, Range


def once_owned(part: Part, peers: set[str]) -> tuple[Range, ...]:
    """The ranges that these peers own, or have granted and may have got back; as many as fit into a message."""
    segments = part.possession.ring.segments(*ALL_ADDRESSES) if peers else ()
    found = merged(Range(start, end) for start, end, claim in segments if claim.owner in peers or claim.writer in peers)
    return tuple(found)[:RANGES_PER_MESSAGE_MAX]


def digest_of(part: Part, ranges: Sequence[Range]) -> bytes:
    """A hash of the owners and lasting leases of these ranges, as this host knows them."""
    found = blake2b(part.register.digest(ranges), digest_size=16)
    for piece in ranges:
        found.update(encode_range(part.possession.ring, *piece))
    return found.digest()


def tell_ahead(part: Part, asker: str, question: FindReplicas) -> None:
    check_ranges(question.ranges, ALL_ADDRESSES)
    if part.history.fenced:
        return
    former = {peer for peer in part.members.others() if name_of(peer) == name_of(asker) and peer != asker}
    if unheard := difference(once_owned(part, former), question.ranges):  # the asker thinks that another host owns them
        for segments in segments_in(part.possession.ring, unheard):
            part.effects.send(asker, segments)
    if not question.ranges or question.digest == digest_of(part, question.ranges):
        return
    for segments in segments_in(part.possession.ring, question.ranges):
        part.effects.send(asker, segments)
    lasting = [change for piece in question.ranges for change in part.register.within(*piece)]
    for page in batched(lasting, CHANGES_PAGE):
        part.effects.send(asker, StoreLasting(number=0, segments=(), changes=page))
