"""What the daemon asks the core about the guests of users and machines, which move between hosts."""

from msgspec import Struct

from ringipam.api.request import Request
from ringipam.model.lease import Lease


class Callers(Struct, frozen=True):
    marks: tuple[str, ...]
    """Of the callers of `connect_guest` that were admitted here, and may still be making a link."""


class ListCallers(Request[Callers], frozen=True):
    lease: Lease

    is_routine = True


class PlaceGuest(Request[None], frozen=True):
    """Make this host the only one on which the guest of a lasting lease may be connected."""

    lease: Lease
    caller: str
    ended: tuple[str, ...] = ()
    """Earlier callers that have ended."""
    timeout_ms: int = 10_000


class Question(Struct, frozen=True):
    """Another host wants to connect the guest of a lease."""

    asker: str
    number: int
    lease: Lease
    callers: tuple[str, ...]


class Questions(Struct, frozen=True):
    questions: tuple[Question, ...]


class TakeQuestions(Request[Questions], frozen=True):
    """Return the questions that have come since the last request."""

    is_routine = True


class AnswerQuestion(Request[None], frozen=True):
    question: Question
    is_connected: bool
    """Whether one of the callers was still at work, or the lease had a link after that."""
