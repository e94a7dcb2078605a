"""The requests of users as the world records them, and what they ask for."""

from dataclasses import dataclass

from ringipam.api.cluster import Leave, Rejoin
from ringipam.api.leases import AllocateAll, Reconcile, Release
from ringipam.api.request import Answer, Verb
from ringipam.model.lease import Lease


@dataclass(slots=True, eq=False)
class Request:
    """A user's request and its outcome."""

    number: int
    host: str
    verb: Verb
    asked_ms: int
    life: int
    answer: Answer = None
    answered_ms: int | None = None
    typed_answer: Answer = None
    """As the core gave it. `answer` has dictionaries in place of reports."""
    waited: bool = False
    """The host could not decide in the step in which it was asked."""
    decided: bool = False
    """The host has decided; its answer waits for the disk."""
    lost: bool = False
    """The host crashed before it answered, so either outcome is correct."""
    cancelled: bool = False

    @property
    def open(self) -> bool:
        return self.answered_ms is None and not self.lost and not self.cancelled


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
