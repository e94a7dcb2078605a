"""The requests about leased names, and their answers."""

from collections.abc import Awaitable, Mapping
from typing import Annotated, override

from msgspec import Struct
from msgspec.structs import asdict

from ringipam.api.fields import Labels, Timeout
from ringipam.api.leases import (
    Allocate,
    ClaimAddress,
    CopyReport,
    Leased,
    LeaseList,
    LeaseReport,
    Leases,
    NewHolder,
    Unreachable,
)
from ringipam.api.request import Answer, Ask, Outer, Report, Request, about, served
from ringipam.errors import InUseError, NoSpaceError, RequestError
from ringipam.features.names.pattern import NAME_LENGTH_MAX, Pattern, parse_pattern
from ringipam.features.names.sets import NameSet, SetState
from ringipam.model.lease import Lease, LeaseFilter
from ringipam.model.names import check_name, is_dns_name
from ringipam.model.text import typed


def check_set(text: str) -> str:
    return check_name("the name of a set", typed(text))


def check_leased_name(text: str) -> str:
    """Return a name in lower case, or raise RequestError."""
    name = typed(text).lower()
    if "." in name or not is_dns_name(name):
        raise RequestError(f"a name has 1 to {NAME_LENGTH_MAX} letters, digits and '-', and no domain: {text[:80]!r}")
    return name


SetName = Annotated[str, Outer("The name of the set.", check_set)]


class NameSetReport(Report):
    set: str
    pattern: str
    cidr: Annotated[str, about("The first address has the first name. It stays if the pool changes.")]
    pool: Annotated[str | None, about("The pool that has these addresses now; null if there is none.")]
    state: Annotated[SetState, about("Names are leased only from an `active` set.")]
    names: Annotated[int, about("How many names can be leased, including those that are held.")]


class CountedSetReport(NameSetReport):
    held: int


class LeasedNameReport(Report):
    name: str
    set: str
    lease: LeaseReport


class LeasedNamesReport(Report):
    sets: Annotated[list[CountedSetReport], about("Sorted by name.")]
    names: Annotated[list[LeasedNameReport], about("The names that are held, sorted.")]
    unreachable: Unreachable
    copied: list[CopyReport]


# ── steps of the requests below ───────────────────────────────────────────────────────────────────


class Choice(Struct, frozen=True):
    set: NameSet
    verb: Allocate | ClaimAddress


class ChooseAddress(Request[Choice], frozen=True):
    """Turn a request for a name into the request for its address."""

    set: str
    """Empty for the set that has the name."""
    name: str
    """Empty for any name."""
    id: str
    labels: Mapping[str, str]
    timeout_ms: int


class NameLease(Request[LeasedNameReport], frozen=True):
    """Return the name of a lease that a `Choice` has got."""

    set: NameSet
    lease: Lease


class KnownSets(Struct, frozen=True):
    sets: tuple[tuple[NameSet, NameSetReport], ...]


class ReadSets(Request[KnownSets], frozen=True):
    set: str
    """Empty for all sets."""

    is_routine = True


async def _lease(ask: Ask, wanted: ChooseAddress) -> Answer:
    choice = await ask(wanted)
    assert isinstance(choice, Choice)
    try:
        leased = await ask(choice.verb)
    except InUseError as error:
        raise InUseError(f"{wanted.name or 'the name'} is taken: {error.message}", **error.details) from None
    except NoSpaceError as error:
        text = f"the set {choice.set.name} has no free name: {error.message.partition(': ')[2] or error.message}"
        raise NoSpaceError(text, **error.details) from None
    assert isinstance(leased, Leased)
    return await ask(NameLease(choice.set, leased.lease))


# ── requests of users ─────────────────────────────────────────────────────────────────────────────


@served("PUT /v1/names/{set}", "add_names", "admin")
class AddNames(Request[NameSetReport], frozen=True):
    """Give the addresses of a pool the names of a pattern. All members must answer. It may be repeated.

    It raises NotReadyError if a member does not answer.
    """

    set_: SetName
    pattern: Annotated[
        Pattern, Outer("Such as `web-[0-9]{3}`: characters, classes and fixed counts.", parse_pattern, str)
    ]
    pool: Annotated[str, Outer("The name of a pool of the address plan.", typed)]
    timeout_ms: Timeout


@served("DELETE /v1/names/{set}", "remove_names", "admin", once=True)
class RemoveNames(Request[NameSetReport], frozen=True):
    """Remove a set of which no name is held, and return it. All members must answer.

    It raises InUseError while a name of the set is held.
    """

    set_: SetName
    timeout_ms: Timeout


@served("POST /v1/names/{set}/leases", "lease_name", "allocate")
class LeaseName(Request[LeasedNameReport], frozen=True, kw_only=True):
    """Lease a name of a set with its address. The same id gets the same name. `release` ends the lease.

    It raises InUseError if another id has the name, and NoSpaceError if no name is free.
    """

    set_: SetName
    holder: NewHolder
    name: Annotated[str, Outer("Exactly this name.", lambda text: text and check_leased_name(text))] = ""
    labels: Labels
    timeout_ms: Timeout

    @override
    def send(self, ask: Ask) -> Awaitable[Answer]:
        return _lease(ask, ChooseAddress(self.set_, self.name, self.holder, self.labels, self.timeout_ms))


@served("POST /v1/names", "claim_name", "allocate")
class ClaimName(Request[LeasedNameReport], frozen=True):
    """Lease exactly this name with its address, from the set that has the name.

    It raises InUseError if another id has the name.
    """

    name: Annotated[str, Outer("Such as `web-042`.", check_leased_name)]
    holder: NewHolder
    labels: Labels
    timeout_ms: Timeout

    @override
    def send(self, ask: Ask) -> Awaitable[Answer]:
        return _lease(ask, ChooseAddress("", self.name, self.holder, self.labels, self.timeout_ms))


@served("GET /v1/names", "leased_names", "read")
class ShowLeasedNames(Request[LeasedNamesReport], frozen=True):
    """List the sets of names, and who holds their names on all hosts."""

    set_: Annotated[str, Outer("Only this set.", lambda text: text and check_set(text))] = ""
    own: Annotated[bool, Outer("List and count only the leases of this host, and ask no other host.")] = False
    name: Annotated[str, Outer("List and count only this name.", lambda text: text.strip().lower())] = ""

    @override
    async def send(self, ask: Ask) -> LeasedNamesReport:
        known = await ask(ReadSets(self.set_))
        assert isinstance(known, KnownSets)
        listed: Answer = LeaseList(())
        if spans := [
            span for name_set, _ in known.sets if name_set.was_active and (span := name_set.span_of(self.name))
        ]:
            where = LeaseFilter(start=min(span.start for span in spans), end=max(span.end for span in spans))
            listed = await ask(Leases(cluster=not self.own, where=where))
        assert isinstance(listed, LeaseList)
        sets = []
        names = []
        for name_set, shown in known.sets:
            named = ((name_set.name_of(lease), lease) for lease in listed.leases)
            held = [
                LeasedNameReport(name, name_set.name, LeaseReport.of(lease))
                for name, lease in named
                if self._is_wanted(name)
            ]
            sets.append(CountedSetReport(**asdict(shown), held=len({leased.name for leased in held})))
            names += held
        copied = [CopyReport(*copy) for copy in listed.copied]
        return LeasedNamesReport(sets, sorted(names, key=lambda leased: leased.name), list(listed.unreachable), copied)

    is_routine = True

    def _is_wanted(self, name: str) -> bool:
        return bool(name) and self.name in ("", name)
