"""The requests that a node answers, and its answers. All interfaces translate to and from these values."""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum
from typing import NamedTuple

from msgspec import Struct, field

from ringipam.address import Cidr, Range
from ringipam.errors import RingIpamError
from ringipam.lease import EVERY_LEASE, Lease, LeaseFilter
from ringipam.plan import Plan

NEIGHBOURS_MAX = 256


class Source(NamedTuple):
    """A subnet, or a part of it, from which an address may come."""

    subnet: Cidr
    span: Range | None = None
    """Only this part of the subnet."""
    avoid: tuple[int, ...] = ()
    """Addresses that must not be issued, such as the gateway of a network."""
    pooled: bool = False
    """The request names a pool, or is for a user or machine. So it gets no address inside a leased block."""


class Allocate(Struct, frozen=True, gc=False):
    """Allocate an address of `subnet` for `id`, or of the node's default subnets. Answered with `Leased`."""

    id: str
    subnet: Cidr | None
    timeout_ms: int
    class_: str = "container"
    labels: Mapping[str, str] = {}
    span: Range | None = None
    avoid: tuple[int, ...] = ()
    """As in `Source`."""
    instead: tuple[Source, ...] = ()
    """Further sources, tried in order when the subnet has no free address. Resting addresses are issued last."""
    same: tuple[str, ...] = ()
    """Keys of labels that must match for an existing lease of `id` to be returned. Its other labels are updated."""
    pool: str = ""
    """The name of a pool, instead of a subnet."""
    settle_ms: int = 0
    """If set, the routing table says what is taken, and this is the wait for other hosts (integrations/edge.py)."""


class AllocateBlock(Struct, frozen=True, gc=False):
    """Allocate a whole free block of length `prefix_len` for `id`. Answered with `Leased`.

    The lease has the class `block`, the block as its subnet, and the block's first address. Addresses of the block are
    issued only to requests that name the block or a subnet inside it.
    """

    id: str
    prefix_len: int
    subnet: Cidr | None
    """The block lies inside this subnet, or in any range if None."""
    timeout_ms: int
    labels: Mapping[str, str] = {}
    pool: str = ""


class AllocateAll(Struct, frozen=True, gc=False):
    """Several requests that succeed or fail together. Answered with `AllLeased`, in the same order."""

    requests: tuple[Allocate | ClaimAddress, ...]
    timeout_ms: int


class ClaimAddress(Struct, frozen=True, gc=False):
    """Claim exactly this address for `id`. Answered with `Leased`."""

    id: str
    address: int
    prefix_len: int
    timeout_ms: int
    outside: bool = False
    """Allow an address outside the cluster's ranges, as Weave does. No other host is asked about it."""
    labels: Mapping[str, str] = {}
    class_: str = "static"
    same: tuple[str, ...] = ()
    """As for `Allocate`. If the labels of a lease of `id` differ, the address is in use."""
    is_new: bool = False
    """Nothing uses the address for `id` yet, so it is refused if something else on the network does."""
    settle_ms: int = 0
    """As for `Allocate`."""


class RecordLease(Struct, frozen=True, gc=False):
    """Store a lease of an address that this host has by its routes, not by the ring. Answered with `Leased`."""

    lease: str
    """Give new labels to this lease, if it still exists. "" for a new one."""

    id: str
    address: int
    prefix_len: int
    class_: str
    labels: Mapping[str, str]
    is_named: bool = False
    """The holder asks for just this address."""
    is_new: bool = True
    """The holder does not use the address yet."""
    dry_run: bool = False
    """Only check a new lease. Answered with a dictionary: `is_searching` while the network is asked for strangers."""


class Release(Struct, frozen=True, gc=False):
    """Release all leases of `id`, or the one of `address`, or exactly `lease`. Answered with `LeaseList`."""

    id: str
    address: int | None = None
    lease: str | None = None


class Reconcile(Struct, frozen=True, gc=False):
    """Release the leases of containers that are not in `live` (core/reconcile.py). Answered with `LeaseList`."""

    live: frozenset[str]
    older_than_ms: int
    labels: Mapping[str, str] = {}
    """Only leases with all of these labels, so that each runtime on a host can reconcile its own."""
    dry_run: bool = False
    """Release nothing, only answer what would be released."""


class Leases(Struct, frozen=True, gc=False):
    """List the leases of this host or of all hosts, of one id or of all. Answered with `LeaseList`."""

    id: str | None = None
    cluster: bool = False
    timeout_ms: int = 5_000
    where: LeaseFilter = EVERY_LEASE
    pool: str = ""
    older_than_ms: int = 0


class Show(Enum):
    """Show a view. Answered with a dictionary, the JSON of docs/http.md."""

    STATUS = "status"
    RING = "ring"
    PEERS = "peers"
    CONFLICTS = "conflicts"
    PLAN = "plan"
    USAGE = "usage"
    MACHINES = "machines"
    GROUPS = "groups"


class FindRoutes(Struct, frozen=True, gc=False):
    """Show which host has the containers at which addresses.

    The answer is the same object until something changes.
    """

    next_hops: tuple[int, ...] | None = None
    """The addresses where other hosts can send packets for this host's containers. None changes nothing."""
    foreign: frozenset[int] = frozenset()
    """Addresses that this host reaches in another way. No route may cover them."""
    near: tuple[Cidr, ...] = ()
    """Networks that this host shares with others, which it reaches there without a route."""


class KeepGroups(Struct, frozen=True, gc=False):
    """Ask which virtual addresses may be up on this host. The daemon repeats this all the time.

    Answered with a dictionary. `up` lists group, address, prefix length, device and remaining milliseconds. `returned`
    changes when hosts have become reachable again, and the addresses should be announced. `unleased` lists holder,
    address and prefix length of leases to claim.
    """

    present: frozenset[int]
    """The virtual addresses that are configured here, also by an earlier process."""
    unfit: tuple[str, ...] = ()
    """The groups that this host cannot have now."""
    why: Mapping[str, str] = field(default_factory=dict)
    """The reasons, also for groups of which it can have only a part, as an interface is missing or down."""


class Neighbour(NamedTuple):
    """A host on the network of another one, with its MAC address."""

    address: int
    mac: bytes


class ShareNeighbours(Struct, frozen=True, gc=False):
    """Tell the other hosts of neighbours of this one. Answered with `known`: those of the others."""

    news: tuple[Neighbour, ...]
    """At most `NEIGHBOURS_MAX`."""


class KeepSpares(Struct, frozen=True, gc=False):
    """Tell what became of the spare addresses of this host. The daemon repeats this all the time.

    Answered with a dictionary. `places` lists first address, size, state and pool of each address or block that should
    be configured, or tested if it is reserved. `tests` contains the address and port that must answer for each pool.
    `wanted` lists holder, pool and block length of leases to make. All fields contain first addresses.
    """

    configured: frozenset[int] = frozenset()
    confirmed: frozenset[int] = frozenset()
    """The test service has answered."""
    used: frozenset[int] | None = None
    """A socket uses it. None if the daemon has not looked yet."""
    foreign: Mapping[int, str] = {}
    """Another host on the network uses it → its MAC address."""


class ServeDhcp(Struct, frozen=True, gc=False):
    """Get the next changes for the DHCP server of this host. Answered when there are any, or after some seconds."""

    networks: tuple[Cidr, ...]
    """The networks in which the server runs."""
    done: int
    """The number of the last answer, whose changes are carried out. 0 to get everything."""
    problems: Mapping[int, str] = {}
    """Addresses of that answer that the server does not offer as it should, and why."""
    has_server: bool = False
    """The daemon was launched with a server, even if that has no network at the moment."""


class NoteUse(Struct, frozen=True, gc=False):
    """Note which addresses of users and machines answer on the network. Answered with some that were not seen today."""

    seen: frozenset[int]
    networks: tuple[Cidr, ...]
    """The networks on which this host can look."""


class LookAround(Struct, frozen=True, gc=False):
    """Tell who else uses addresses near this host, and get those to search for next.

    Answered with a dictionary, whose `search` lists them: when there are any, or after some seconds.
    """

    near: tuple[Cidr, ...] = ()
    """The networks in which the daemon can search."""
    bridged: tuple[tuple[Cidr, ...], ...] = ()
    """Those of each bridge to which perhaps only containers of this host are connected."""
    needs: Mapping[int, str] = {}
    """The addresses that this host needs itself, and what for."""
    answers: Mapping[int, str] = {}
    """Each address that was searched for → who answered, or "" if nobody did. Also addresses that others claim."""
    named: Mapping[Cidr, str] = {}
    """As in the last answer that the daemon got: networks of groups, with the interfaces that it has looked for."""


class UseSpare(Struct, frozen=True, gc=False):
    """Mark a spare address as used, or end that. Answered with None."""

    address: int
    on: bool = True


class PutMachine(Struct, frozen=True, gc=False):
    """Add a machine, or change the MAC address of its first interface. Answered with None."""

    name: str
    mac: str


class AddressMachine(Struct, frozen=True, gc=False):
    """Allocate an address of a pool for an interface of a machine. Answered with `Leased`."""

    name: str
    pool: str
    timeout_ms: int
    mac: str = ""
    """Another interface than the first one. It need not be known."""


class AssociateMachine(Struct, frozen=True, gc=False):
    """Note that a machine uses a floating address, or end that. Answered with None."""

    name: str
    address: int
    on: bool = True


class RemoveMachine(Struct, frozen=True, gc=False):
    """Release the addresses of a machine, and forget it. Answered with None."""

    name: str


class MoveGroup(Struct, frozen=True, gc=False):
    """Move a group of virtual addresses to a host, or let it go where it belongs. Answered with None."""

    group: str
    host: str = ""


class Drain(Struct, frozen=True, gc=False):
    """Move all groups away from this host, and keep them away until it is ended. Answered with None."""

    on: bool = True


class Farewell(Struct, frozen=True, gc=False):
    """This process ends. Answered with None, once the other hosts are told how far its history goes (S12)."""


class Why(Struct, frozen=True, gc=False):
    """Explain an address. Answered with a dictionary (docs/http.md)."""

    address: int
    timeout_ms: int = 2_000


class CheckGateway(Struct, frozen=True, gc=False):
    """Ask whether this host may put an address on its own interface, as the gateway of containers.

    Answered with a dictionary: `is_certain` is false if it may, although a host that could know better is silent.
    """

    address: int
    timeout_ms: int = 2_000


class Prime(Struct, frozen=True, gc=False):
    """Form the ring if there is none, and wait for it. Answered with None."""

    timeout_ms: int


class Connect(Struct, frozen=True, gc=False):
    """Connect to this address, and again whenever the connection is lost. Answered with None."""

    address: str


class Forget(Struct, frozen=True, gc=False):
    """Stop connecting to this peer or address. It stays a member (safety.md S4). Answered with None."""

    peer: str


class Leave(Struct, frozen=True, gc=False):
    """Give all ranges to other hosts and leave the ring. Answered with a dictionary: `heirs`.

    It continues after `timeout_ms`, and after a restart.
    """

    timeout_ms: int
    drop_leases: bool = False


class RemovePeers(Struct, frozen=True, gc=False):
    """Remove peers for good, and take over their addresses. Answered with a dictionary (docs/http.md)."""

    peers: tuple[str, ...]
    timeout_ms: int
    off: bool = False
    """The operator confirms that their machines are switched off or destroyed. Required for any change."""
    force: bool = False
    dry_run: bool = False


class AddRange(Struct, frozen=True, gc=False):
    """Add a range to the cluster, for good. Answered with a dictionary: `added`, `ranges`."""

    range: Cidr
    timeout_ms: int


class Apply(Struct, frozen=True, gc=False):
    """Replace the address plan of all hosts. Answered with a dictionary: `changes`, `version`."""

    plan: Plan
    based_on: str = ""
    """The `version` of the plan that the operator has seen. If it is no longer the latest one, nothing is changed."""
    dry_run: bool = False
    routed: frozenset[int] = frozenset()
    """The virtual addresses of the plan that are taken according to the routing table. The daemon adds them."""


class Resolve(Struct, frozen=True, gc=False):
    """Resolve the conflicts over `[start, end)`, once only the owner uses these addresses.

    Answered with a dictionary: `resolved`.
    """

    start: int
    end: int
    take: bool = False
    """Make this host the owner."""


class Rejoin(Struct, frozen=True, gc=False):
    """Become a new peer, and claim the addresses of the leases again. Answered with a dictionary (docs/http.md)."""

    dry_run: bool = False
    drop_leases: bool = False


class History(Struct, frozen=True, gc=False):
    """Show the changes of ownership of an address. Answered by the store, with a dictionary."""

    address: int


Verb = (
    Allocate
    | AllocateAll
    | AllocateBlock
    | ClaimAddress
    | Release
    | Reconcile
    | Leases
    | Show
    | FindRoutes
    | KeepGroups
    | KeepSpares
    | RecordLease
    | ServeDhcp
    | NoteUse
    | LookAround
    | PutMachine
    | AddressMachine
    | AssociateMachine
    | RemoveMachine
    | UseSpare
    | ShareNeighbours
    | MoveGroup
    | Drain
    | Farewell
    | Why
    | CheckGateway
    | Prime
    | Connect
    | Forget
    | Leave
    | RemovePeers
    | AddRange
    | Apply
    | Resolve
    | Rejoin
)
"""Requests that the core answers."""
Question = Verb | History
"""All requests that a node answers."""


class Leased(Struct, frozen=True, gc=False):
    """A stored lease. `new` is False if it existed before the request."""

    lease: Lease
    new: bool
    unreached: tuple[str, ...] = ()
    """Hosts whose DHCP server does not know the address yet, as they cannot be reached."""


class AllLeased(Struct, frozen=True, gc=False):
    """The leases of an `AllocateAll`."""

    leased: tuple[Leased, ...]


class Copied(NamedTuple):
    """A host that cannot be reached, and how old the replica of its leases is."""

    host: str
    age_s: int


class LeaseList(Struct, frozen=True, gc=False):
    leases: tuple[Lease, ...]
    unreachable: tuple[str, ...] = ()
    """Hosts whose leases are missing, as neither they nor a host with a replica can be reached."""
    copied: tuple[Copied, ...] = ()
    """Hosts whose leases come from a replica."""
    recovering: bool = False
    """This host may have had more leases, or other ones: it still has to hear that from other hosts (safety.md S27).
    Only said of a list of all its leases."""

    def as_json(self) -> dict[str, object]:
        return {
            "leases": [lease.as_json() for lease in self.leases],
            "unreachable": list(self.unreachable),
            "copied": [copied._asdict() for copied in self.copied],
        }


class PrefixOwner(NamedTuple):
    """Which host has the containers in a prefix."""

    prefix: Cidr
    host: str
    next_hops: tuple[int, ...]
    """Its addresses on its networks, where it takes packets for them."""


class FoundRoutes(Struct, frozen=True, gc=False):
    """The answer to `FindRoutes`."""

    ranges: tuple[Cidr, ...] = ()
    peers: tuple[str, ...] = ()
    """The addresses of the other hosts, as `HOST:PORT`."""
    own: tuple[Cidr, ...] = ()
    """The prefixes of this host."""
    others: tuple[PrefixOwner, ...] = ()


Answer = Leased | AllLeased | LeaseList | FoundRoutes | dict[str, object] | RingIpamError | None
