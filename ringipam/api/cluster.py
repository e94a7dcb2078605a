"""The requests about the members, ranges and address plan of the cluster, and their reports."""

from typing import Annotated, Self, override

from msgspec import UNSET, UnsetType, field

from ringipam.api.fields import DryRun, Text, Timeout
from ringipam.api.leases import LeaseReport
from ringipam.api.request import Answer, Ask, Json, Outer, Report, Request, Verb, about, served
from ringipam.errors import NotReadyError
from ringipam.model.address import Address, Cidr, Network, parse_prefix, parse_range, parse_span
from ringipam.model.hostport import peer_endpoint
from ringipam.model.plan import Plan, read_plan
from ringipam.model.prefixes import Reason

FORMING_MS = 15_000
"""How long a change waits for the first ring. Clients wait longer than that for any answer."""

DropLeases = Annotated[bool, Outer("Release all leases of this host, as their containers are gone.")]
Documents = Annotated[Json, about("The tables of the address plan, as in its file.")]


@served("POST /v1/prime", "prime", "allocate")
class Prime(Request[None], frozen=True):
    """Form the ring now if there is none, and wait for it.

    It raises NotReadyError if no ring forms in time.
    """

    timeout_ms: Timeout


class AwaitLearned(Request[None], frozen=True):
    """Wait for the moment in which a host learns a ring that has just formed (core/learning.py)."""

    is_routine = True


async def with_a_ring(ask: Ask, change: Verb, timeout_ms: int = FORMING_MS) -> Answer:
    """Send a change that all hosts share. If there is no ring yet, form it first, as an allocation does."""
    try:
        return await ask(change)
    except NotReadyError as error:
        if not error.details.get("needs_ring"):
            raise
    await ask(Prime(min(timeout_ms, FORMING_MS)))
    await ask(AwaitLearned())
    return await ask(change)


@served("POST /v1/peers", "connect", "admin")
class Connect(Request[None], frozen=True):
    """Connect to the host at `HOST:PORT`, and again whenever the connection is lost."""

    address: Annotated[str, Outer("HOST or HOST:PORT.", peer_endpoint, also=Address)]


@served("POST /v1/peers/{peer}/forget", "forget", "admin")
class Forget(Request[None], frozen=True):
    """Stop connecting to a host. It stays a member (safety.md S4)."""

    peer: Text


class HeirsReport(Report):
    heirs: dict[str, int]
    adopted: (
        Annotated[list[LeaseReport], about("Leases that stay, as the holders may be elsewhere. Absent if none do.")]
        | UnsetType
    ) = UNSET


@served("POST /v1/leave", "leave", "admin")
class Leave(Request[HeirsReport], frozen=True):
    """Give all ranges to other hosts and leave the ring. Returns `heirs`: how many addresses each host got.

    Claims keep their addresses, even with `drop_leases`, as their holders may be elsewhere. `adopted` lists them.

    It raises RequestError with the reason if the host cannot leave. If it takes longer, it raises RequestTimeoutError,
    which names the missing hosts, and continues by itself, even after a restart.
    """

    timeout_ms: Timeout
    drop_leases: DropLeases = False


class TargetReport(Report):
    peer: str
    last_heard_s: Annotated[int | None, about("null if the host can be reached.")]
    leases: Annotated[int | None, about("null if nobody has a copy of them.")]


class RemovalReport(Report):
    """The first five fields tell what was done, the others what a dry run would do."""

    removed: list[str] | UnsetType = UNSET
    taken: Annotated[int, about("Addresses that were taken over.")] | UnsetType = UNSET
    without: Annotated[list[str], about("With `force`: hosts that did not answer.")] | UnsetType = UNSET
    also: Annotated[list[str], about("Hosts that coordinated a removal at the same time.")] | UnsetType = UNSET
    adopted: (
        Annotated[list[LeaseReport], about("Their leases that stay, as the holders may be elsewhere.")] | UnsetType
    ) = UNSET
    would_remove: list[str] | UnsetType = UNSET
    would_take: int | UnsetType = UNSET
    would_adopt: Annotated[bool, about("Always true: copied claims would stay.")] | UnsetType = UNSET
    in_use: int | UnsetType = UNSET
    hosts: list[TargetReport] | UnsetType = UNSET
    must_answer: list[str] | UnsetType = UNSET
    unreachable: list[str] | UnsetType = UNSET


@served("DELETE /v1/peers/{peer}", "remove", "admin", once=True, method=False)
class RemovePeers(Request[RemovalReport], frozen=True):
    """Remove hosts that are switched off for good, and take over their addresses. Separate names with commas.

    It raises RequestError without `off` or if a host is alive, and RequestTimeoutError with the members that did not
    answer.
    """

    peers: Annotated[tuple[str, ...], Outer(check=lambda names: tuple(names.split(",")), type=str, name="peer")]
    timeout_ms: Timeout
    off: Annotated[bool, Outer("Confirms that the machines are off for good. Required for any change.")] = False
    force: Annotated[bool, Outer("Continue without members that do not answer.")] = False
    dry_run: DryRun = False


class RejoinReport(Report):
    from_: str = field(name="from")
    to: Annotated[str | None, about("null for a dry run.")]
    leases: list[LeaseReport]
    becomes: str
    next: Annotated[str, about("The command that removes the old peer. Empty if it must not, or need not, be removed.")]
    once: Annotated[str, about("What must hold before `next` is run, or right now if `next` is empty.")]


@served("POST /v1/rejoin", "rejoin", "admin", once=True)
class Rejoin(Request[RejoinReport], frozen=True):
    """Make a host that is fenced, or belongs to another ring, a new peer. Returns what becomes of its leases.

    It raises RequestError if the host has no reason to rejoin.
    """

    dry_run: DryRun = False
    drop_leases: DropLeases = False


class AddedReport(Report):
    added: str
    ranges: list[str]


@served("POST /v1/ranges", "add_range", "admin", once=True)
class AddRange(Request[AddedReport], frozen=True):
    """Add a range to the cluster. It can be retired, but never replaced. Returns `added` and all `ranges`.

    It raises RequestError if the range overlaps another range. If members do not agree it adds nothing, and raises
    RequestTimeoutError, which names them.
    """

    range: Annotated[Cidr, Outer("As a CIDR.", parse_range, str, parameter="new", also=Network)]
    timeout_ms: Timeout

    @override
    async def send(self, ask: Ask) -> Answer:
        return await with_a_ring(ask, self, self.timeout_ms)


class UsedReport(Report):
    prefix: str
    was: Annotated[Reason | None, about("Why it was foreign. An exclusion returns while a host still has the option.")]
    foreign: Annotated[list[str], about("The foreign prefixes that overlap it now.")]
    changed: Annotated[bool, about("False if the request was a repetition.")]


@served("POST /v1/ranges/use", "use_prefix", "admin")
class UsePrefix(Request[UsedReport], frozen=True):
    """Declare that a foreign prefix is ours after all. All hosts then issue and route its addresses.

    It lifts an exclusion of exactly this prefix, and overrules what hosts report of it. Other prefixes stay foreign,
    also those inside it. It raises OutOfRangeError if the prefix lies in no range.
    """

    prefix: Annotated[Cidr, Outer("As a CIDR, or one address.", parse_prefix, str, also=Network)]
    undo: Annotated[bool, Outer("Let the reports of the hosts count again. A lifted exclusion stays lifted.")] = False


class ResolvedReport(Report):
    resolved: list[str]
    waits_for: (
        Annotated[list[str], about("Hosts that have to be heard first, as they may have the address.")] | UnsetType
    ) = UNSET


@served("POST /v1/conflicts/resolve", "resolve", "admin", once=True)
class Resolve(Request[ResolvedReport], frozen=True):
    """Resolve a conflict, once only the owner uses these addresses. With `take`, this host gets its leased ones.

    It raises NotFoundError if there is no conflict.
    """

    start: int
    end: int
    """The first address after them."""
    take: bool = False

    @classmethod
    def from_outside(
        cls,
        first: Annotated[str, Outer("The first address, or a CIDR.", also=Address | Network)],
        last: Annotated[str | None, Outer("The last address. Default: the first.", str, str, also=Address)] = None,
        take: Annotated[bool, Outer("Make this host the owner of those that it leases.")] = False,
    ) -> Self:
        return cls(*parse_span(first, last), take)


class PlanReport(Report):
    plan: Documents
    version: str


@served("GET /v1/plan", "plan", "read")
class ShowPlan(Request[PlanReport], frozen=True):
    """Return the address plan that all hosts share, and its `version`."""

    is_routine = True


class ChangeReport(Report):
    name: str
    before: Documents | None
    after: Documents | None


class ChangesReport(Report):
    changes: list[ChangeReport]
    notes: Annotated[list[str], about("What the operator should know about the changes.")]
    version: str
    unheard: Annotated[list[str], about("The hosts that cannot be reached, and may know another plan.")]


@served("PUT /v1/plan", "apply", "admin")
class Apply(Request[ChangesReport], frozen=True):
    """Replace the address plan. Returns the `changes`, and the `version` of the new plan.

    It raises RequestError if the plan is wrong, or if `based_on` is given and is not the current version. It
    raises InUseError if the plan would take leases out of a tenant, and NotReadyError if a silent host may have some.
    """

    plan: Annotated[Plan, Outer("As `GET /v1/plan` shows it.", read_plan, Json)]
    based_on: Annotated[
        str, Outer("The `version` of the plan that you have seen. If it is outdated, nothing is changed.")
    ] = ""
    dry_run: DryRun = False
    routed: frozenset[int] = frozenset()
    """The virtual addresses of the plan that are taken according to the routing table. The daemon adds them."""

    @override
    async def send(self, ask: Ask) -> Answer:
        return await with_a_ring(ask, self)
