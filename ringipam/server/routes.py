"""Finds the route for a method and path."""

__lazy_modules__ = ["ringipam.server.http"]  # `open_node` needs no HTTP, and a server loads it at its start

import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol
from urllib.parse import unquote

from msgspec import Struct

from ringipam.api.request import Answer, Permission, Verb, in_path
from ringipam.errors import RequestError, RingIpamError
from ringipam.server.http import Response


class Asker(Protocol):
    """A node, as seen by the HTTP API."""

    async def ask(self, verb: Verb) -> Answer:
        """Return the answer once it is stored. Raises RingIpamError. Cancelling the call cancels the request (S18)."""
        ...


class Arguments(Struct, frozen=True):
    """The parameters of a request."""

    path: Mapping[str, str]
    """Parameters from the path, decoded."""
    query: str = ""
    body: bytes = b""


type Respond = Callable[[Asker, Arguments], Awaitable[Response]]
type Refuse = Callable[[RingIpamError], Response]


@dataclass(frozen=True, slots=True)
class Route:
    """One operation of the API."""

    method: str
    path: str
    """Segments in braces are parameters: `/v1/leases/{id}`."""
    verb: str
    """The name of the operation in metrics."""
    summary: str
    respond: Respond
    refuse: Refuse
    """Formats an error as a response."""
    answers: Mapping[int, type | str]
    """The status codes of success, each with the type of its answer or a media type."""
    permission: Permission = "admin"
    """Who may send it."""
    form: type[Struct] | None = None
    """Declares the fields of the request. If it is None, there are only those in the path."""
    raw: bool = False
    """Whether the body and the errors have their own format."""
    once: bool = False
    """Whether a client must not repeat it after a lost answer."""
    description: str = ""
    """What the OpenAPI document says beside the summary."""


class NoRouteError(Exception):
    """No route matches the path, or none with this method. `allow` lists the methods of the path."""

    def __init__(self, allow: str) -> None:
        super().__init__(allow)
        self.allow = allow


READS = "/healthz", "/readyz", "/metrics", "/v1/", "/page/"
"""Paths whose GET changes nothing. A GET of Weave's API can form a ring."""


class Router:
    def __init__(self, routes: Sequence[Route]) -> None:
        self._literal = {(route.method, route.path): route for route in routes if "{" not in route.path}
        self._parameters = {route.path: in_path(route.path) for route in routes}
        self._shapes: dict[str, dict[re.Pattern[str], dict[str, Route]]] = {}
        """First segment → the shapes of the paths that begin with it → method → route."""
        for route in sorted(routes, key=lambda route: "{" not in route.path):  # `_literal` finds the others
            shape = re.compile(re.sub(r"{\w+}", "([^/]+)", route.path))
            first = _first_segment(route.path)
            assert "{" not in first, f"{route.path} begins with a parameter"
            by_method = self._shapes.setdefault(first, {}).setdefault(shape, {})
            assert route.method not in by_method, f"two routes for {route.method} {route.path}"
            by_method[route.method] = route

    def find(self, method: str, path: str) -> tuple[Route, dict[str, str]]:
        """Return the route and its decoded path parameters.

        Raises NoRouteError, or RequestError if a parameter is not UTF-8.
        """
        if method == "HEAD" and (path.startswith(READS) or path == "/"):
            method = "GET"  # the answer has no body (RFC 9110, 9.3.2)
        if (route := self._literal.get((method, path))) is not None:
            return route, {}
        allowed: set[str] = set()
        for shape, routes in self._shapes.get(_first_segment(path), {}).items():
            if (match := shape.fullmatch(path)) is None:
                continue
            if (route := routes.get(method)) is not None:
                return route, dict(zip(self._parameters[route.path], map(_decode, match.groups()), strict=True))
            allowed |= routes.keys()
        raise NoRouteError(", ".join(sorted(allowed)))


def _first_segment(path: str) -> str:
    return path[1:].partition("/")[0]


def _decode(segment: str) -> str:
    if "%" not in segment:
        return segment
    try:
        return unquote(segment, errors="strict")
    except UnicodeDecodeError:
        raise RequestError(f"not UTF-8 in the path: {segment!r}") from None
