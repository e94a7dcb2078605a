"""Who has sent a request, and the hooks by which a feature admits further callers and records what they do."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Protocol

from msgspec import Struct
from prometheus_client import Metric

from ringipam.api.request import Permission
from ringipam.errors import RingIpamError
from ringipam.server.http import Request, Response
from ringipam.server.routes import Asker, Route


class Scope(Protocol):
    """The part of the API and of the addresses to which a caller is confined."""

    name: str

    def confine(self, route: Route, asker: Asker) -> Asker:
        """Return the asker that serves a route within the scope. Raises ForbiddenError if the route lies outside."""
        ...


class Caller(Struct, frozen=True):
    permission: Permission
    id: str = ""
    """Names its token, and is no secret. Empty if it needed none."""
    name: str = ""
    """What an operator has called the token. Tokens of files have no name."""
    scope: Scope | None = None


TRUSTED = Caller("admin")
STRANGER = Caller("public")


class Call(Struct, frozen=True):
    """A request that has ended."""

    caller: Caller
    route: Route
    path: Mapping[str, str]
    """The parameters from the path, decoded."""
    request: Request
    response: Response | None
    """None if the request was cancelled. It may have taken effect."""
    error: RingIpamError | None = None


@dataclass(slots=True)
class Hooks:
    """A feature sets these before the API is served."""

    find_caller: Callable[[bytes], Caller | None] | None = None
    """Returns the caller for a token that is in no file, or None. Raises NotReadyError if it cannot tell.

    With this hook, every request over TCP needs a token.
    """
    why_invalid: Callable[[bytes], str] = lambda _token: ""
    """Says why `find_caller` has refused a token, or returns "" if the token is not known."""
    record: Callable[[Call], None] | None = None
    """Called for each request of a known caller to a route, also if it was refused."""
    count_unauthorized: Callable[[], None] = lambda: None
    """Called for each answer 401."""
    metrics: list[Callable[[], Iterable[Metric]]] = field(default_factory=list)
    """Functions that return further metrics."""
