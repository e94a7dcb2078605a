"""The requests about groups of virtual addresses, and their answers."""

from collections.abc import Mapping, Sequence
from typing import Annotated, Literal, NamedTuple

from msgspec import Struct, field

from ringipam.api.fields import Switch, Text
from ringipam.api.request import Outer, Report, Request, about, served
from ringipam.model.plan import Group

NEIGHBOURS_MAX = 256


class GroupReport(Report):
    group: str
    addresses: list[str]
    mode: Literal["majority", "available"]
    host: Annotated[str, about("Empty if it is on no host.")]
    since: str | None
    why: str
    others: Annotated[list[str], about("Hosts that could take it over.")]
    problems: Annotated[dict[str, str], about("Hosts that cannot have it now, or not all of it, and why.")]
    description: str = ""
    moved_to: Annotated[str, about("The host that `ringipam move` has named; empty if none.")] = ""


class VoterReport(Report):
    host: str
    reachable: bool


class GroupsReport(Report):
    groups: list[GroupReport]
    voters: list[VoterReport]
    drained: Annotated[list[str], about("Hosts that have no groups until `ringipam drain --off`.")]


@served("GET /v1/groups", "groups", "read")
class ShowGroups(Request[GroupsReport], frozen=True):
    """Return where the groups of virtual addresses are, as in `ringipam groups --json`."""

    is_routine = True


@served("POST /v1/groups/{group}/move", "move", "admin")
class MoveGroup(Request[None], frozen=True):
    """Move a group to a host, where it stays as long as that can have it; "" lets it go where it belongs."""

    group: Text
    host: Annotated[str, Outer("It stays there while that host can have it.")] = ""


class DrainedReport(Report):
    nowhere: Annotated[list[str], about("Groups that no other host can have now.")]


@served("POST /v1/drain", "drain", "admin")
class Drain(Request[DrainedReport], frozen=True):
    """Move all groups away from this host, and keep them away until `drain(False)`.

    Returns `nowhere`: the groups that no other host can have.
    """

    on: Switch = True


class GroupsOfPlan(Struct, frozen=True):
    version: bytes
    """Changes with the groups."""
    groups: Mapping[str, Group]


class ReadGroups(Request[GroupsOfPlan], frozen=True):
    """Ask for the groups of the address plan. The daemon sends this when the plan has changed."""

    is_routine = True


class GroupsToKeep(Struct, frozen=True):
    up: Sequence[tuple[str, int, int, int]]
    """Group, address, prefix length and remaining milliseconds."""
    repeats: int
    """Changes when the addresses should be announced again: a host has returned, or has given them up."""
    unleased: Sequence[tuple[str, int, int]]
    """Holder, address and prefix length of leases to claim."""


class KeepGroups(Request[GroupsToKeep], frozen=True):
    """Ask which virtual addresses may be up on this host. The daemon repeats this all the time."""

    present: frozenset[int]
    """The virtual addresses that are configured here, also by an earlier process."""
    unfit: tuple[str, ...] = ()
    """The groups that this host cannot have now."""
    why: Mapping[str, str] = field(default_factory=dict)
    """The reasons, also for groups of which it can have only a part, as an interface is missing or down."""
    near: frozenset[int] | None = None
    """The addresses for which this host has a running interface; None for all. It can search for no others."""

    is_routine = True


class Neighbour(NamedTuple):
    """A host on the network of another one, with its MAC address."""

    address: int
    mac: bytes


class KnownNeighbours(Struct, frozen=True):
    known: Sequence[Neighbour]
    """Those of the other hosts."""


class ShareNeighbours(Request[KnownNeighbours], frozen=True):
    """Tell the other hosts of neighbours of this one."""

    news: tuple[Neighbour, ...]
    """At most `NEIGHBOURS_MAX`."""

    is_routine = True
