"""The requests that drain, retire and restore a range, and their answers."""

from collections.abc import Awaitable
from typing import Annotated, Literal, NamedTuple, override

from msgspec import Struct

from ringipam.api.leases import LeaseList, LeaseReport, Leases
from ringipam.api.request import Answer, Ask, Outer, Report, Request, about, served
from ringipam.errors import InUseError, NotReadyError
from ringipam.model.address import Cidr, Network, parse_range
from ringipam.model.closed import DRAINING, RETIRED, Closed
from ringipam.model.lease import Lease, LeaseFilter, holder_text, is_cni_gateway

NAMED_MAX = 3
GATEWAYS_MS = 1_000
"""How often a host looks for CNI gateways to release."""
LISTS_MAX = 4
"""How often `retire` lists the leases while only such gateways are left."""

State = Literal["in use", "draining", "retired"]
RangeField = Annotated[Cidr, Outer("One of the cluster's ranges, as a CIDR.", parse_range, str, also=Network)]


class RangeStateReport(Report):
    range: str
    state: State
    unconfirmed: Annotated[list[str], about("Hosts that have not confirmed the state. They may still use the old one.")]
    reason: Annotated[str, about("Why they have not, and what helps; empty if all have.")]


class LeftReport(Report):
    range: str
    state: State
    leases: Annotated[list[LeaseReport], about("With blocks and gateways, by host.")]
    plan: Annotated[list[str], about("The pools, groups and sets of names with addresses there, such as `pool web`.")]
    unreachable: Annotated[list[str], about("Hosts that may have more leases there.")]


class Planned(Struct, frozen=True):
    state: State
    entries: tuple[str, ...]
    """As in `LeftReport.plan`."""


class ShowRange(Request[Planned], frozen=True):
    """Return what this host knows of a range. It is refused for anything but a range of the cluster."""

    range: Cidr
    after_ms: int = 0

    is_routine = True


class MarkRange(Request[RangeStateReport], frozen=True):
    """Store the state of a range, and ask all members to store it too. None restores the range."""

    range: Cidr
    state: Closed | None
    dry_run: bool = False
    """Only find out whether the state would be stored, and which members could confirm it."""


class Surveyed(Struct, frozen=True):
    leases: tuple[Lease, ...]
    unsure: tuple[str, ...]


class SurveyRange(Request[Surveyed], frozen=True):
    """Ask all members whether they know a lease in a range (core/leases/surveys.py)."""

    range: Cidr


class Left(NamedTuple):
    """What still uses a range."""

    planned: Planned
    leases: list[Lease]
    unreachable: list[str]


async def find_left(ask: Ask, whole: Cidr, after_ms: int = 0) -> Left:
    planned = await ask(ShowRange(whole, after_ms))
    listed = await ask(Leases(cluster=True, where=LeaseFilter(start=whole.start, end=whole.range.end)))
    assert isinstance(planned, Planned)
    assert isinstance(listed, LeaseList)
    unreachable = {*listed.unreachable, *listed.incomplete, *(copy.host for copy in listed.copied)}
    return Left(planned, sorted(listed.leases, key=lambda lease: (lease.host, lease.at)), sorted(unreachable))


@served("GET /v1/ranges/left", "left_in_range", "read")
class ShowLeft(Request[LeftReport], frozen=True):
    """Return the leases of all hosts, and the pools, groups and sets of names that lie in a range."""

    range: RangeField

    @override
    async def send(self, ask: Ask) -> LeftReport:
        planned, leases, unreachable = await find_left(ask, self.range)
        shown = list(map(LeaseReport.of, leases))
        return LeftReport(str(self.range), planned.state, shown, list(planned.entries), unreachable)


@served("POST /v1/ranges/drain", "drain_range", "admin")
class DrainRange(Request[RangeStateReport], frozen=True):
    """Let requests that name no subnet get their addresses from other ranges. Leases and routes stay.

    Claims, and requests for a smaller subnet or pool inside the range, are still served.
    """

    range: RangeField

    @override
    def send(self, ask: Ask) -> Awaitable[Answer]:
        return ask(MarkRange(self.range, DRAINING))


@served("POST /v1/ranges/restore", "restore_range", "admin")
class RestoreRange(Request[RangeStateReport], frozen=True):
    """Issue and route a draining or retired range again."""

    range: RangeField

    @override
    def send(self, ask: Ask) -> Awaitable[Answer]:
        return ask(MarkRange(self.range, None))


@served("POST /v1/ranges/retire", "retire_range", "admin")
class RetireRange(Request[RangeStateReport], frozen=True):
    """Stop issuing and routing a range, so that another network can have its addresses.

    It raises InUseError while a lease, pool, group or set of names lies there, and NotReadyError unless every member
    confirms. That error names the hosts in `unconfirmed`. The addresses are free only once it has succeeded. It can be
    repeated.
    """

    range: RangeField

    @override
    async def send(self, ask: Ask) -> RangeStateReport:
        """A member confirms after its commit, and issues nothing there afterwards. So the last check is complete."""
        await self._mark(ask, "was not retired", dry_run=True)
        await self._check_empty(ask, "was not retired")
        not_free = "is retired, but not free for other use yet"
        done = await self._mark(ask, not_free)
        await self._check_empty(ask, not_free)
        return done

    async def _mark(self, ask: Ask, outcome: str, *, dry_run: bool = False) -> RangeStateReport:
        done = await ask(MarkRange(self.range, RETIRED, dry_run))
        assert isinstance(done, RangeStateReport)
        if done.unconfirmed:
            text = f"{self.range} {outcome}: {done.reason}; then repeat the command"
            raise NotReadyError(text, unconfirmed=done.unconfirmed)
        return done

    async def _check_empty(self, ask: Ask, outcome: str) -> None:
        left = await find_left(ask, self.range)
        for _ in range(LISTS_MAX - 1):
            if left.planned.state != "in use" and left.leases and all(map(is_cni_gateway, left.leases)):
                left = await find_left(ask, self.range, GATEWAYS_MS)
        if not (left.leases or left.unreachable):  # a list cannot prove that a range is empty
            surveyed = await ask(SurveyRange(self.range))
            assert isinstance(surveyed, Surveyed)
            left = Left(left.planned, list(surveyed.leases), list(surveyed.unsure))
        users = [f"{lease.address} of {holder_text(lease)} on {lease.host}" for lease in left.leases[:NAMED_MAX]]
        users += [f"the {entry}" for entry in left.planned.entries[:NAMED_MAX]]
        if users:
            more = len(left.leases) + len(left.planned.entries) - len(users)
            named = ", ".join(users)
            if more:
                named += f" and {more} more"
            step = f"see `ringipam range list {self.range}`"
            if left.planned.state == "in use":
                step = f"begin with `ringipam range drain {self.range}`"
            raise InUseError(f"{self.range} {outcome}, as it still has {named}: {step}")
        if left.unreachable:
            text = f"{self.range} {outcome}: {', '.join(left.unreachable)} may have leases there; see `ringipam peers`"
            raise NotReadyError(text, unconfirmed=left.unreachable)
