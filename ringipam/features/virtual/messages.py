"""The messages that decide where virtual addresses are up (docs/design/features.md, "Virtual addresses").

Hosts that want addresses send beats, voters answer them, and the voters can change.
"""

from itertools import accumulate, pairwise
from typing import Annotated, NamedTuple

from ringipam.core.documents.kinds import VOTER_SETS
from ringipam.core.wire import limits
from ringipam.core.wire.election import Ballot
from ringipam.core.wire.fields import Added, Body, Count, Hash, PeerId, Wide, message, record_of
from ringipam.core.wire.kinds import Kind, PeerTable, Reader, wide
from ringipam.core.wire.members import Groups
from ringipam.errors import PeerError
from ringipam.features.virtual.requests import NEIGHBOURS_MAX, Neighbour

SUPPORT_MS = 5_000
"""How long a voter supports a host after its latest beat, unless that asks for less. Other waits of voters are as
long."""
VOTERS = VOTER_SETS.name(VOTER_SETS.checked)
"""The name of the document with the current set of voters. Its number is that of the set."""
VOTERS_MAX = 16
GROUP_ADDRESSES_MAX = 4_000


def _put_addresses(_: PeerTable, addresses: tuple[int, ...]) -> list[int]:
    return [at - before for before, at in pairwise((0, *addresses))]


def _read_addresses(reader: Reader) -> tuple[int, ...]:
    addresses = tuple(accumulate(wide.read(reader) for _ in range(reader.length(GROUP_ADDRESSES_MAX))))
    if addresses and addresses[-1] > limits.ADDRESS_MAX:
        raise PeerError(f"malformed message: not an address: {addresses[-1]}")
    return addresses


Addresses = Annotated[tuple[int, ...], Kind(_read_addresses, _put_addresses)]
"""Addresses in order, each sent relative to the one before it."""
VoterIds = Annotated[tuple[PeerId, ...], VOTERS_MAX]


class VoterSet(NamedTuple):
    """The hosts that decide where addresses are up. Each set replaces the one with the number before."""

    number: Count
    members: VoterIds


@message(54)
class Beat(Body):
    """Asks a voter to support the sender for these addresses."""

    number: Count
    """Increases with each beat, also over restarts."""
    voters: Count
    """The number of the set that the sender counts the answer for."""
    addresses: Addresses
    support_ms: Added[Annotated[int, SUPPORT_MS]] = SUPPORT_MS
    """How long the voter should support the sender, at most `SUPPORT_MS`."""
    groups: Added[Hash] = b""
    """A hash of the groups in the sender's address plan."""


@message(55)
class Support(Body):
    """Answers a beat: the sender supports the receiver for all its addresses but the refused ones."""

    beat: Count
    voters: Count
    refused: Addresses
    left_ms: Count = 0
    """When the sender supports nobody for the refused addresses any more, unless another beat arrives."""


@message(56)
class NewerVoters(Body):
    """Answers a beat for an older set: no support, as another set counts."""

    voters: VoterSet


@message(57)
class GiveUp(Body):
    """The addresses are down on the sender, and it ignores all answers to its beats up to this one."""

    beat: Count
    addresses: Addresses


@message(58)
class HandOver(Body):
    """Asks the receiver to take over groups that the sender has just given up."""

    groups: Groups


@message(59)
class AskVote(Body):
    """Asks a voter for its vote on the set after `voters`: first for a promise, then, with `members`, for the vote."""

    ballot: Ballot
    voters: Count
    members: VoterIds


@message(60)
class Vote(Body):
    """Answers `AskVote`. `promised` is the highest ballot that the voter has seen; a higher one than asked refuses."""

    ballot: Ballot
    voters: Count
    promised: Ballot
    voted: Ballot
    """The ballot of its latest vote, and the members it voted for. Its round is 0 if there was none."""
    members: VoterIds


@message(61)
class Neighbours(Body):
    """The sender has these neighbours, and has not told the receiver of them lately."""

    known: Annotated[tuple[Annotated[Neighbour, record_of(Neighbour, Wide, Annotated[bytes, 6])], ...], NEIGHBOURS_MAX]
