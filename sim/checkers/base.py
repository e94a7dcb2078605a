"""The base class of all checkers."""

from typing import NoReturn

from ringipam.api.leases import AllLeased, Leased
from ringipam.api.request import Verb
from ringipam.core import keys
from ringipam.core.durable import Change, DropLease, DropMeta, PutLease, PutMeta, PutRegistration
from ringipam.model.lease import LASTING, spare_pool
from sim.world.cluster import BareWorld
from sim.world.listener import WorldListener
from sim.world.requests import Request, parts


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


def handed_over(changes: tuple[Change, ...]) -> set[str]:
    """The numbers of the claims that a leaving host turns into adopted leases in this record.

    From then on, they belong to no host, and `LeaversKeepClaims` watches them.
    """
    dropped = {change.lease for change in changes if type(change) is DropLease}
    lasting = (change.registration.lease for change in changes if type(change) is PutRegistration)
    return {lease.lease for lease in lasting if lease.adopted_from and lease.lease in dropped}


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


class Checker(WorldListener):
    """Overrides the methods for the moments that it needs, and calls `fail` when its property is broken."""

    def __init__(self, world: BareWorld) -> None:
        self.world = world

    def fail(self, text: str) -> NoReturn:
        raise Violation(type(self).__name__, f"at {self.world.elapsed_ms} ms: {text}")
