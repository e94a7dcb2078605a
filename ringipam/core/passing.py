"""Decides what may pass a commit, so that a slow disk takes no virtual address down (safety.md S43).

An address stays up only while beats, their answers and the daemon's renewals go round within 3 s. They store nothing,
but output commit would keep them behind the lease of any container. The rule:

    A message or an answer passes a record only if it depends on nothing in that record.

So a message that passes says nothing that a crash could undo. If the commit then fails, no harm is done: the message
would have been the same without the record, and the rebuilt peer is silent, as after any start (V1). The outbox knows
no types of messages. It relies on two marks:

* The sender marks what depends only on the *state of groups*: beats, their answers, releases and hand-overs, the
  answers to the daemon's renewal loop, and what this host only relays.
* `Passing` marks a record that changes nothing in the state of groups. The state of groups is the number of this start,
  which beats count from, the ring's id and ranges, the voters and their votes, the groups of the plan, the leases of
  their addresses, and who has left or is fenced. The lists below and `concerns_groups` (documents/kinds.py) name what
  is *not* part of this state, so a new kind of change is never passed.

Marked messages keep their order on a link, so a release never arrives before its beat. No message passes the greeting
of its link, as a peer that has lost data must first learn of the loss (S12).

A probe with a position depends on every record before it. The position must be on disk, or a crash would look like a
rollback (S12). The receiver also concludes that it has heard all objections of the sender so far (S34). So the probe
waits, and a copy without a position passes. The copy only shows that the host is alive.
"""

from collections.abc import Callable, Sequence

from msgspec.structs import replace

from ringipam.core import durable, keys
from ringipam.core.documents.kinds import UNRELATED_DOCUMENTS
from ringipam.core.durable import Change
from ringipam.core.events import Send
from ringipam.core.holders.holders import Holders
from ringipam.core.identity.history import History
from ringipam.core.plan.current import CurrentPlan
from ringipam.core.ring.quarantine import Rows
from ringipam.core.unwired import never
from ringipam.core.wire.links import Envelope
from ringipam.core.wire.members import Ack, Ping, Standing
from ringipam.model.lease import BLOCK, Lease

UNRELATED = frozenset(
    (
        *(Rows, durable.PutReplica, durable.PutPublished, durable.PutPosition, durable.Record),
        *(durable.PutTokens, durable.PutAnswered, durable.Suspensions),
    )
)
"""Changes on which no group depends. A group needs the lease of an address, whoever owns it."""
UNRELATED_KEYS = (
    keys.ISSUED_AFTER.name,
    keys.DOUBTED_AT.name,
    keys.RECONCILED.name,
    keys.ONLY_HERE.name,
    keys.REACHED.name,
    keys.OFFERED.name,
    keys.STRICT_REST.name,
    keys.COPIED_TO.name,
)
"""The prefixes of the keys in `meta` on which no group depends."""


class Passing:
    """Marks the records that may be passed. Without groups no record is marked, so everything keeps its order.

    A fenced host marks no record either. It serves no group, and if it was removed, each of its probes counts as
    agreement (S34).
    """

    def __init__(self, history: History, planned: CurrentPlan, holders: Holders) -> None:
        self._history = history
        self._planned = planned
        self._holders = holders
        self._in_the_way: set[str] = set()
        """The numbers of the leases that cover an address of a group."""
        self.serves_groups: Callable[[], bool] = never
        """Returns whether this host has, wants or votes for a group."""

    def is_passable(self, changes: Sequence[Change]) -> bool:
        """Whether the state of groups is the same with and without this record. Call it for each record."""
        if not self._planned.group_at or self._history.fenced:
            return False
        if all(map(self._is_unrelated, changes)):
            return True
        self._in_the_way = {lease.lease for at in self._planned.group_at for lease in self._holders.held(at, at + 1)}
        return False

    def _is_unrelated(self, change: Change) -> bool:
        match change:
            case durable.PutLease(lease):
                return not self._covers_group(lease)
            case durable.DropLease(number):
                return number not in self._in_the_way
            case durable.PutRegistration(registration):
                return not self._covers_group(registration.lease)
            case durable.PutMeta(key) | durable.DropMeta(key):
                return key.startswith(UNRELATED_KEYS)
            case durable.PutDocument(name):
                return name.startswith(UNRELATED_DOCUMENTS)
            case durable.PutMember(_, _, standing):
                return standing is Standing.MEMBER
            case _:
                return type(change) in UNRELATED

    def _covers_group(self, lease: Lease) -> bool:
        if lease.class_ != BLOCK:
            return lease.at in self._planned.group_at
        start, end = lease.span
        return any(start <= at < end for at in self._planned.group_at)


def send_passing(link: int, envelope: Envelope) -> Send:
    """Mark a message that depends only on the state of groups."""
    return Send(link, envelope, passes=True)


def send_probe(link: int, envelope: Envelope) -> Send:
    """Mark a probe or its answer. If the message has a position, only a copy without the position passes."""
    body = envelope.body
    if not isinstance(body, Ping | Ack) or body.position is None:
        return send_passing(link, envelope)
    serial = envelope.serial ^ 1 if envelope.origin else envelope.serial  # relays drop a serial that they have seen
    return Send(link, envelope, meanwhile=replace(envelope, body=replace(body, position=None), serial=serial))
