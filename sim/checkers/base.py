"""The base class of all checkers."""

from __future__ import annotations

from typing import TYPE_CHECKING, NoReturn

from ringipam.api.cluster import Leave, Rejoin
from ringipam.api.leases import AllLeased, AllocateAll, Leased, Reconcile, Release
from ringipam.api.request import Verb
from ringipam.core import keys
from ringipam.core.durable import Change, DropLease, DropMeta, PutLease, PutMeta
from ringipam.core.events import Effect, Event
from ringipam.model.lease import LASTING, spare_pool

if TYPE_CHECKING:
    from ringipam.model.lease import Lease
    from sim.world.cluster import Request, World
    from sim.world.host import Host


def releases(verb: Verb) -> bool:
    """Whether this request can release leases."""
    match verb:
        case Release():
            return True
        case Reconcile():
            return not verb.dry_run
        case Leave() | Rejoin():
            return verb.drop_leases
        case _:
            return False


def frees(verb: Verb, lease: Lease) -> bool:
    """Whether this request can release a lease of the host that it is sent to."""
    if isinstance(verb, Release):
        return verb.id == lease.id and verb.lease in (None, lease.lease)
    if isinstance(verb, Reconcile):
        listed = lease.id in verb.live or lease.class_ != "container"
        return not verb.dry_run and not listed and verb.labels.items() <= lease.labels.items()
    return releases(verb)


def parts(verb: Verb) -> tuple[Verb, ...]:
    """The requests for single addresses that a request consists of."""
    return verb.requests if isinstance(verb, AllocateAll) else (verb,)


def containers(request: Request) -> list[tuple[Verb, Leased]]:
    """Like `answers`, without the leases of users and machines. Those are not bound to the host that answers.

    Spare addresses are left out too, as their host ends them without a release (`ReleasesFreeTheirOwn`).
    """
    found = answers(request)
    return [
        (verb, leased)
        for verb, leased in found
        if leased.lease.class_ not in LASTING and not spare_pool(leased.lease.id)
    ]


def answers(request: Request) -> list[tuple[Verb, Leased]]:
    """The leases of an answer, each with the part of the request that it belongs to."""
    match request.answer:
        case Leased():
            return [(request.verb, request.answer)]
        case AllLeased(leased):
            return list(zip(parts(request.verb), leased, strict=True))
        case _:
            return []


def restores(changes: tuple[Change, ...]) -> bool:
    """Whether a host replaces its leases by those of a replica in this record."""
    return any(type(change) is PutMeta and change.key == "former" for change in changes)


def restored(changes: tuple[Change, ...]) -> set[str]:
    """The numbers of the leases that a host gets back from a replica in this record.

    One whose address was issued again comes back later, when that lease ends.
    """
    rivals = {change.key.removeprefix(keys.DISPLACED.name) for change in changes if type(change) is DropMeta}
    put = [change.lease for change in changes if type(change) is PutLease]
    ends = any(type(change) is DropLease for change in changes)
    return {lease.lease for lease in put if restores(changes) or (ends and lease.lease in rivals)}


class Violation(Exception):  # noqa: N818  the word of the field
    """A property was broken."""

    def __init__(self, checker: str, text: str) -> None:
        super().__init__(f"{checker}: {text}")
        self.checker = checker
        self.text = text


class Checker:
    """The world calls the methods that a subclass overrides."""

    def __init__(self, world: World) -> None:
        self.world = world

    def fail(self, text: str) -> NoReturn:
        raise Violation(type(self).__name__, f"at {self.world.elapsed_ms} ms: {text}")

    def stepped(self, host: Host, event: Event | None, effects: list[Effect]) -> None:
        """After every step of a peer; `event` is None for its start."""

    def acted(self, host: Host, event: Event | None, effects: list[Effect]) -> None:
        """After a step that has effects, or in which a user asked or cancelled."""

    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        """After a step with `changes` for the disk."""

    def committed(self, host: Host, changes: tuple[Change, ...]) -> None: ...

    def restarted(self, host: Host) -> None:
        """A new process has its peer, which has done nothing yet."""

    def crashed(self, host: Host) -> None: ...

    def rebooted(self, host: Host) -> None:
        """The machine of a host that has just crashed has lost power."""

    def wiped(self, host: Host) -> None:
        """The disk of a host that is down was emptied or put back to an earlier state."""

    def asked(self, request: Request) -> None: ...

    def answered(self, request: Request) -> None: ...

    def healed(self) -> None:
        """All faults have ended."""

    def settled(self) -> None:
        """All rings are equal, all orders are carried out, and every host has noticed its mistakes."""

    def finished(self) -> None: ...
