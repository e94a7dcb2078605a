"""The messages that peers exchange. ringipam.codec converts them to bytes.

New fields are added at the end, as older receivers skip fields that they do not know (docs/design.md, "Versions").
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum
from typing import NamedTuple

from msgspec import Struct

from ringipam.address import Cidr, Range
from ringipam.beats import AskVote, Ballot, Beat, GiveUp, HandOver, Neighbours, NewerVoters, Support, Vote
from ringipam.claim import Claim, Segment
from ringipam.lease import EVERY_LEASE, NO_LABELS, Lease, LeaseFilter

PROTOCOL_MIN = 2
PROTOCOL_MAX = 2

COUNTER_MAX = 1 << 48
"""No correct peer exceeds this with an epoch, version, incarnation or round. The codec accepts greater values. So a
reply that goes one higher than a hostile value can still be decoded."""


class Terms(NamedTuple):
    """The terms of an election. An acceptor rejects ballots with terms other than its own (safety.md S5)."""

    mode: str
    """`consensus` or `listed`."""
    electors: int
    """The number of hosts that vote. In mode `consensus`, their maximum."""
    acceptors: tuple[str, ...]
    """The peers that must accept, sorted, in mode `listed`. Empty in mode `consensus`."""
    ranges: tuple[Cidr, ...] = ()
    """The ranges that the ring will manage."""


class FirstRing(NamedTuple):
    """The result of an election: a cluster id, the first members, and the ranges that they share."""

    cluster: str
    members: tuple[str, ...]
    ranges: tuple[Cidr, ...]


class Health(Enum):
    """The believed health of a member (SWIM, Das et al. 2002). For equal incarnations, the later state wins."""

    ALIVE = 0
    SUSPECT = 1
    DEAD = 2


class Standing(Enum):
    """Whether a member is leaving or gone. A standing only moves forward (docs/design.md, "Leaving and removal")."""

    MEMBER = 0
    LEAVING = 1
    """The member is granted nothing more (safety.md S11)."""
    LEFT = 2
    REMOVED = 3

    @property
    def gone(self) -> bool:
        return self is Standing.LEFT or self is Standing.REMOVED


class Position(NamedTuple):
    """A position in the history of a peer's commits (safety.md S12)."""

    nonce: str
    """The nonce of the process that made the commit (S13)."""
    number: int
    """The number of the commit, counted over all processes of the peer."""
    head: int
    """A 63-bit hash of all commits so far."""


class Serving(NamedTuple):
    """Which groups of virtual addresses a member has, and which it cannot take now."""

    holds: tuple[str, ...] = ()
    unfit: tuple[str, ...] = ()
    why: tuple[str, ...] = ()
    """`GROUP: REASON` for these, and for groups of which it can have only a part."""


Free = tuple[tuple[int, int], ...]
"""The start of each range and how many of its addresses are free, in order."""


class AreaUsage(NamedTuple):
    """How a member uses the addresses of a range or pool that it owns."""

    cidr: Cidr
    leased: int
    resting: int
    free: int


class Member(NamedTuple):
    """What is known of a member. The record with the greater (standing, incarnation, health) is newer."""

    peer: str
    """`name.uid`."""
    address: str
    """Where it listens, as `HOST:PORT`, or "" if that is unknown."""
    incarnation: int
    """Raised by the member itself, to refute a suspicion or to publish new values."""
    health: Health
    free: Free
    """The free addresses that it last reported. They are used to choose donors and to inform operators."""
    standing: Standing = Standing.MEMBER
    position: Position | None = None
    """The latest history position that it published. If the peer returns with less, its disk has lost data."""
    tags: tuple[str, ...] = ()
    """Pools can be for hosts with certain tags only."""
    usage: tuple[AreaUsage, ...] = ()
    """What it last reported for each range and pool in which it owns addresses."""
    next_hops: tuple[int, ...] = ()
    """Its addresses on its networks, where it takes packets for its containers. Empty if it forwards none."""
    strays: tuple[Range, ...] = ()
    """Addresses of others that its containers still use, for example after a rejoin."""
    serving: Serving | None = None
    """None if it takes no virtual addresses."""

    @property
    def stamp(self) -> tuple[int, int, int]:
        return self.standing.value, self.incarnation, self.health.value

    def free_in(self, range_: Cidr | None) -> int:
        """Return how many free addresses it reported for a range. It may not know a new one yet."""
        return next((free for start, free in self.free if range_ is not None and start == range_.start), 0)


class Seen(NamedTuple):
    """All versions of a document that `writer` made, up to this number."""

    writer: str
    number: int


class DocumentVersion(NamedTuple):
    """A version of a document that all hosts share. The greatest one is in effect (core/shared.py)."""

    name: str
    number: int
    """One more than the greatest that the writer knew."""
    writer: str
    content: str
    """JSON, or "" if the document was deleted."""
    seen: tuple[Seen, ...] = ()
    """The versions that it replaces."""

    def replaces(self, other: DocumentVersion) -> bool:
        return any(seen.writer == other.writer and seen.number >= other.number for seen in self.seen)


class Rest(NamedTuple):
    """The remaining rest of a granted range (safety.md S20)."""

    start: int
    end: int
    remaining_ms: int
    strict: bool = False
    """None of the addresses may be issued before the rest ends."""


class Hello(Struct, frozen=True, gc=False):
    """The greeting: the first message on a link. It is repeated when the sender's ring or ranges change."""

    protocol_min: int
    protocol_max: int
    peer: str
    ranges: tuple[Cidr, ...]
    """The ranges of the sender's ring, or those it was launched with if it has none. Members learn new ones here."""
    cluster: str
    """The cluster id. It is "" until the sender has stored that it belongs to a ring."""
    address: str
    """Where the sender listens. If the host is missing, it is the source address of the connection."""
    incarnation: int
    observer: bool
    boot: int
    """The number of the sender's start. Links of an earlier start are dead."""
    nonce: str = ""
    """Identifies the sender's process. Two nonces for one peer id reveal a copy of a host (safety.md S13)."""


class Refused(Struct, frozen=True, gc=False):
    """Tells the receiver why the sender refuses it and closes the link, so that both sides can show the reason."""

    reason: str


class Prepare(Struct, frozen=True, gc=False):
    ballot: Ballot
    terms: Terms


class Promise(Struct, frozen=True, gc=False):
    ballot: Ballot
    accepted_ballot: Ballot | None
    accepted: FirstRing | None


class Accept(Struct, frozen=True, gc=False):
    ballot: Ballot
    terms: Terms
    value: FirstRing


class Accepted(Struct, frozen=True, gc=False):
    ballot: Ballot


class Rejected(Struct, frozen=True, gc=False):
    """Rejects a ballot: `promised` is a higher one, or `reason` says what does not match."""

    ballot: Ballot
    promised: Ballot | None
    reason: str


class StartElection(Struct, frozen=True, gc=False):
    """Asks the receiver to start the election. Sent by hosts that do not vote themselves."""


class SpaceRequest(Struct, frozen=True, gc=False):
    """Asks for free addresses in `[start, end)`."""

    number: int
    """Increases with each request, also over restarts. Each number is answered at most once (safety.md S16)."""
    start: int
    end: int
    want: int
    """How many addresses the sender needs, estimated from its recent use."""
    exact: bool
    """The sender wants all of `[start, end)` or nothing, for a claim or a block."""
    urgent: bool
    """A user is waiting, so the donor may give its last address (safety.md S17)."""
    valid_ms: int
    """The donor drops the request if it could not answer it within this time."""
    fingerprint: bytes = b""
    """The range's fingerprint in the sender's ring, salted with `number`. A refusal omits segments if it matches."""


class Grant(Struct, frozen=True, gc=False):
    """Makes the receiver the owner of these segments. The donor has stored that."""

    number: int
    """The number of the request, or 0 if there was none."""
    segments: tuple[Segment, ...]
    rests: tuple[Rest, ...]


class Denial(Enum):
    NO_SPACE = 0
    IN_USE = 1
    NOT_AVAILABLE = 2
    NO_WITNESS = 3
    NOT_YET = 4
    """The donor may have something later. For example, it does not know yet who owns all of the range."""
    FENCED = 5
    """The donor grants nothing, or nothing to this peer."""
    RESTING = 6
    """The donor's last addresses were taken over, and must rest even if a user is waiting."""


class Denied(Struct, frozen=True, gc=False):
    """Refuses request `number`. `segments` tell the receiver who else owns parts of the range."""

    number: int
    reason: Denial
    holder: str
    """For IN_USE: the id that holds the address."""
    segments: tuple[Segment, ...]
    owned: int
    """How many addresses of the range the donor owns, as far as it knows. A grant to it may still be on its way."""


class Introduce(Struct, frozen=True, gc=False):
    """Asks the receiver to store a new member (safety.md S4). A receiver without a ring dials it instead."""

    member: Member


class Introduced(Struct, frozen=True, gc=False):
    """Confirms that the sender has stored the new member."""

    peer: str


class Ping(Struct, frozen=True, gc=False):
    sequence: int
    position: Position | None = None
    """The sender's position in its own history, which the receiver stores (safety.md S12)."""


class Ack(Struct, frozen=True, gc=False):
    sequence: int
    position: Position | None = None


class PingRequest(Struct, frozen=True, gc=False):
    """Asks the receiver to ping `peer`, and to answer with an `Ack` of this sequence (SWIM, 3.1)."""

    sequence: int
    peer: str


class Offer(Struct, frozen=True, gc=False):
    """Offers rumours by their numbers."""

    rumours: tuple[int, ...]


class Want(Struct, frozen=True, gc=False):
    """Asks for some of the offered rumours."""

    rumours: tuple[int, ...]


class Rumour(Struct, frozen=True, gc=False):
    """Changes of the ring, of members or of shared documents."""

    rumour: int
    segments: tuple[Segment, ...]
    members: tuple[Member, ...]
    documents: tuple[DocumentVersion, ...] = ()


class RangeFingerprint(NamedTuple):
    """The fingerprint of `[start, end)` in a ring or a member list."""

    start: int
    end: int
    digest: bytes


class Digest(Struct, frozen=True, gc=False):
    """Starts anti-entropy with fingerprints of the whole ring and member list, under a new salt (safety.md S21)."""

    salt: bytes
    ring: bytes
    members: bytes
    ranges: int
    """How many ranges the sender knows. A receiver that knows more greets it again."""
    register: bytes
    """The fingerprint of its register of lasting leases."""


class Compare(Struct, frozen=True, gc=False):
    """Continues anti-entropy with fingerprints of parts of the sender's ring."""

    salt: bytes
    prints: tuple[RangeFingerprint, ...]


class CompareMembers(Struct, frozen=True, gc=False):
    """The same for parts of the member list, which are ranges of positions (gossip/roster.py)."""

    salt: bytes
    prints: tuple[RangeFingerprint, ...]


class Ranges(Struct, frozen=True, gc=False):
    """Ends anti-entropy with the sender's segments where the rings differ. `answer` asks for newer ones in return."""

    segments: tuple[Segment, ...]
    answer: bool


class Members(Struct, frozen=True, gc=False):
    """Ends anti-entropy with a part of the sender's member list and of the shared documents."""

    members: tuple[Member, ...]
    spans: tuple[Range, ...]
    """The ranges of positions for which this message is complete. The receiver returns newer records there."""
    documents: tuple[DocumentVersion, ...] = ()


class LeaseQuery(Struct, frozen=True, gc=False):
    """Asks for the receiver's leases that come after lease `after`; "" asks for the first ones."""

    number: int
    after: str
    where: LeaseFilter = EVERY_LEASE


class LeasePage(Struct, frozen=True, gc=False):
    number: int
    leases: tuple[Lease, ...]
    reached: str
    """The last lease that was considered; "" if there are no more."""


class CopyLeases(Struct, frozen=True, gc=False):
    """Updates the receiver's replica of the sender's leases."""

    number: int
    """Increases with each message about the replica, also over restarts."""
    commit: int
    """The number of the sender's last commit, which shows which of two replicas is newer."""
    machine: str
    """The sender's boot id (`Settings.boot_id`)."""
    leases: tuple[Lease, ...]
    """New and changed leases."""
    ended: tuple[str, ...]
    """The numbers of leases that have ended."""
    current: bool
    """Whether the replica has all of the sender's leases then, except for changes of the last second."""


class ReplicaStored(Struct, frozen=True, gc=False):
    """Confirms that the sender has stored `CopyLeases` or carried out `DropReplica` with this number."""

    number: int


class LeaseSpan(NamedTuple):
    """The leases with numbers above `after`, up to `last`; "" is no limit."""

    after: str
    last: str


class CompareReplica(Struct, frozen=True, gc=False):
    """Compares the receiver's replica with the sender's leases, in consecutive spans."""

    number: int
    spans: tuple[LeaseSpan, ...]
    digests: tuple[bytes, ...]
    """The digest of each span."""


class ReplicaDiffers(Struct, frozen=True, gc=False):
    """Answers `CompareReplica` with the spans that differ."""

    number: int
    spans: tuple[LeaseSpan, ...]
    held: tuple[tuple[str, ...], ...]
    """The numbers of the leases that the replica has in each of these spans."""


class DropReplica(Struct, frozen=True, gc=False):
    """Asks the receiver to delete its replica of the sender's leases, as enough others have one."""

    number: int


class FindReplicas(Struct, frozen=True, gc=False):
    """Asks which replicas the receiver has, and which peers it is linked with."""

    number: int


class ReplicaInfo(NamedTuple):
    peer: str
    """The host whose leases they are."""
    machine: str
    commit: int
    leases: int
    age_ms: int
    """How long ago the replica was known to be current."""


class ReplicasFound(Struct, frozen=True, gc=False):
    number: int
    replicas: tuple[ReplicaInfo, ...]
    linked: tuple[str, ...]


class ReplicaQuery(Struct, frozen=True, gc=False):
    """Asks for the leases in the receiver's replica of `peer` that come after lease `after`, as a `LeasePage`."""

    number: int
    peer: str
    after: str
    where: LeaseFilter = EVERY_LEASE


class PastLease(NamedTuple):
    """A lease that has ended."""

    lease: str
    id: str
    host: str
    since: str
    until: str

    def as_json(self) -> dict[str, object]:
        return self._asdict()


class AddressQuery(Struct, frozen=True, gc=False):
    """Asks who has an address according to the receiver, and who had it there."""

    number: int
    address: int


class AddressFound(Struct, frozen=True, gc=False):
    number: int
    leases: tuple[Lease, ...]
    """Of the sender, and of hosts that cannot be reached."""
    past: tuple[PastLease, ...]


class Registration(NamedTuple):
    """The last change of a lasting lease. Every host has the latest one for each address (core/register.py)."""

    address: int
    claim: Claim
    """The claim of the host that decided it, which owned the address."""
    number: int
    """Increases with each change."""
    lease: Lease
    held: bool
    """False once the address was released."""

    @property
    def stamp(self) -> tuple[Claim, int, str, bool]:
        """The greater one is newer."""
        return self.claim, self.number, self.lease.lease, self.held


class StoreLasting(Struct, frozen=True, gc=False):
    """Sends changes of lasting leases. With a `number`, asks the receiver to confirm that it has stored them."""

    number: int
    segments: tuple[Segment, ...]
    """The ring at these addresses, which the receiver stores too."""
    changes: tuple[Registration, ...]


class ChangeLasting(Struct, frozen=True, gc=False):
    """Asks the owner of an address to confirm a lasting lease, or to release it."""

    number: int
    address: int
    lease: str
    """The number of the lease, as the address may have a new holder (safety.md S22)."""
    known: int
    """The number of the latest change that the sender knows. With a newer one, a release comes too late: the holder has
    asked for the address again since."""
    release: bool
    labels: Mapping[str, str] = NO_LABELS
    """Labels that the lease gets. An empty value deletes one."""


class LastingAnswer(Struct, frozen=True, gc=False):
    """Answers the question with this number: `StoreLasting` or `ChangeLasting`."""

    number: int
    done: bool
    changes: tuple[Registration, ...]
    """Newer changes that the receiver lacks."""
    reason: str


class CompareRegister(Struct, frozen=True, gc=False):
    """Continues anti-entropy with fingerprints of parts of the sender's register of lasting leases."""

    salt: bytes
    prints: tuple[RangeFingerprint, ...]


class RecallQuery(Struct, frozen=True, gc=False):
    """Asks what the receiver remembers of the sender's history. The answer is a `Recall`."""


class Recall(Struct, frozen=True, gc=False):
    """The last position of the receiver's history that the sender remembers, if any (safety.md S12)."""

    position: Position | None
    contested: bool = False
    """This confirms nothing yet: the sender has links with two processes of the receiver, or leases to report."""
    members: int = 0
    """How many members the sender knows. A receiver that knows fewer has yet to learn whom else it must hear."""


class DuplicateIdentity(Struct, frozen=True, gc=False):
    """Warns the receiver that another process runs under its peer id, with this nonce (safety.md S13)."""

    nonce: str


class AskRemoval(Struct, frozen=True, gc=False):
    """Asks for a promise for round `epoch`, and for the receiver's view (docs/design.md, "Leaving and removal")."""

    epoch: int
    """It must be above every epoch that the member has promised or seen, or the member refuses (safety.md S9)."""
    targets: tuple[str, ...]
    """The peers to remove. Empty if a range is to be added."""
    force: bool
    """Remove the targets even if they seem alive."""
    start: int
    end: int
    """The round covers the addresses `[start, end)`."""
    ranges: tuple[Range, ...]
    """The ranges that the answer must cover, besides those that a target owns or wrote."""
    electorate: bytes
    """A hash of the members that must answer, as far as the coordinator knows."""
    asked_ms: int
    """The coordinator's time, which the answer repeats."""
    register: bytes = b""
    """A hash of the lasting leases that the coordinator knows in `ranges`."""


class PromiseRemoval(Struct, frozen=True, gc=False):
    """Promises round `epoch`, and contains the member's view. The promise is stored."""

    epoch: int
    end: int
    """`segments` are complete up to this address. A large view takes several rounds."""
    ranges: tuple[Range, ...]
    """The requested ranges that this answer covers."""
    segments: tuple[Segment, ...]
    """The member's ring in `ranges`, and wherever a target or a departed peer is the owner or the writer."""
    possessed: tuple[Range, ...]
    """The parts of `ranges` that the member keeps: it owns them, and they are not suspended (safety.md S8)."""
    members: tuple[str, ...]
    """All members that this one knows, as they must be asked too. Empty if the coordinator knows the same."""
    leased: tuple[Range, ...]
    """Addresses that the member leases and does not own. They must not be issued after a takeover."""
    asked_ms: int
    """Copied from the question."""
    lasting: tuple[Registration, ...] = ()
    """The member's lasting leases in `ranges`. Empty if the coordinator knows the same."""


class DenyRemoval(Struct, frozen=True, gc=False):
    """Refuses to promise round `epoch`."""

    epoch: int
    seen: int
    """The highest epoch that the member has promised or seen. The next round must be above it."""
    coordinator: str
    """The other coordinator to which the member is bound, or ""."""
    reason: str
    """Another reason, for operators, or ""."""
    heard: tuple[str, ...] = ()
    """Targets that are alive, as the member has a link with them."""


class QueryRound(Struct, frozen=True, gc=False):
    """Asks for the outcome of the receiver's round `epoch`, to which the sender is bound."""

    epoch: int


class RoundOver(Struct, frozen=True, gc=False):
    """Announces the outcome of the sender's round `epoch`: it was committed, or will never be (safety.md S9)."""

    epoch: int
    done: bool
    targets: tuple[str, ...]
    """The peers that were removed, if `done`."""
    ranges: tuple[Cidr, ...]
    """The range that was added, if `done`."""
    segments: tuple[Segment, ...]
    """The ring wherever a removed host was the owner or the writer, or in the range that was added, if `done`."""


class RangeStored(Struct, frozen=True, gc=False):
    """Confirms that the sender has stored the range of round `epoch`. The receiver may issue from it now."""

    epoch: int


class LeaveNotice(Struct, frozen=True, gc=False):
    """Announces that the sender is leaving: grant it nothing more, and report what it owns (safety.md S11)."""

    number: int
    member: Member
    """The sender's record, with its standing."""
    gifts: tuple[Segment, ...]
    """All ranges that the sender gave to the receiver, as far as it knows. The receiver stores them."""


class LeaveConfirmed(Struct, frozen=True, gc=False):
    """Confirms that the sender has stored `LeaveNotice` number `number`."""

    number: int
    segments: tuple[Segment, ...]
    """The ranges that the leaver owns, as far as the sender knows."""
    willing: bool
    """Whether the sender can be an heir."""
    members: tuple[str, ...]
    """The other members that the sender knows. The leaver must ask them too."""
    register: bytes = b""
    """A hash of all lasting leases that the sender knows."""


class Dispute(Struct, frozen=True, gc=False):
    """Reports leases of the sender at addresses that the receiver owns, so that it does not issue them."""

    number: int
    ranges: tuple[Range, ...]
    continues: str
    """The sender's peer id before it was removed, or "". That peer may have reported the same leases."""


class Disputed(Struct, frozen=True, gc=False):
    """Confirms that the sender has stored dispute `number`."""

    number: int


Body = (
    Prepare
    | Promise
    | Accept
    | Accepted
    | Rejected
    | StartElection
    | SpaceRequest
    | Grant
    | Denied
    | Introduce
    | Introduced
    | Ping
    | Ack
    | PingRequest
    | Offer
    | Want
    | Rumour
    | Digest
    | Compare
    | Ranges
    | Members
    | CompareMembers
    | LeaseQuery
    | LeasePage
    | CopyLeases
    | ReplicaStored
    | CompareReplica
    | ReplicaDiffers
    | DropReplica
    | FindReplicas
    | ReplicasFound
    | ReplicaQuery
    | StoreLasting
    | ChangeLasting
    | LastingAnswer
    | CompareRegister
    | AddressQuery
    | AddressFound
    | RecallQuery
    | Recall
    | DuplicateIdentity
    | AskRemoval
    | PromiseRemoval
    | DenyRemoval
    | QueryRound
    | RoundOver
    | RangeStored
    | LeaveNotice
    | LeaveConfirmed
    | Dispute
    | Disputed
    | Beat
    | Support
    | NewerVoters
    | GiveUp
    | HandOver
    | Neighbours
    | AskVote
    | Vote
)


class Envelope(Struct, frozen=True, gc=False):
    """Carries every message except `Hello` and `Refused`, over one link or through relays."""

    ring_id: bytes
    """A hash of the sender's cluster id, or of "" without a ring. The final receiver checks it (safety.md S6)."""
    body: Body
    origin: str = ""
    """The peer that sent a relayed message. On a direct one, this and the following fields are unset."""
    target: str = ""
    serial: int = 0
    """With `origin`, identifies copies of a relayed message."""
    hops: int = 0
    """How many more relays may pass it on."""


Message = Hello | Refused | Envelope
