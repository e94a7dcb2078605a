"""Answers the HTTP requests to a node, and counts them for the metrics."""

from collections.abc import Sequence
from contextlib import suppress
from functools import cached_property
from http import HTTPStatus
from time import perf_counter
from typing import get_args

import trio
from msgspec.structs import replace

from ringipam.api.cluster import Prime
from ringipam.api.request import Answer, Permission, Report, Verb, as_json
from ringipam.api.views import ShowUsage
from ringipam.errors import ForbiddenError, RequestError, RingIpamError
from ringipam.kernel.shortage import SHORTAGES, refusal
from ringipam.log import get_logger
from ringipam.server import openapi, v1, weave
from ringipam.server.callers import TRUSTED, Call, Caller, Hooks
from ringipam.server.http import TEXT, Request, Response
from ringipam.server.metrics import CONTENT_TYPE, Metrics
from ringipam.server.questions import status_of
from ringipam.server.routes import Arguments, Asker, NoRouteError, Respond, Route, Router

READY_S = 2.0
"""The time limit of /readyz. A node that has not answered by then is not ready."""
PRIME_MS = 500
"""How long /readyz waits for a ring."""

UNAUTHORIZED = Response(
    HTTPStatus.UNAUTHORIZED,
    b"this daemon requires a token: Authorization: Bearer TOKEN. If you sent one, it is wrong, expired or revoked\n",
    TEXT,
)
ONLY_READS = "this token or session can only read: use a token of --http-token-file, or the daemon's unix socket"
RANKS = {permission: rank for rank, permission in enumerate(get_args(Permission))}

_log = get_logger(__name__)


class ReadyReport(Report):
    state: str
    reason: str | None


class _Reader:
    """Passes on only what reads, as some routes do more on the way: /readyz would form a ring."""

    def __init__(self, asker: Asker) -> None:
        self._asker = asker

    async def ask(self, verb: Verb) -> Answer:
        if hasattr(verb, "operation") and verb.operation.permission != "read":
            raise RequestError(ONLY_READS)
        return await self._asker.ask(verb)


class Api:
    """The API with all its routes. `handle` never raises an error."""

    def __init__(self, asker: Asker, version: str, more: Sequence[Route] = (), hooks: Hooks | None = None) -> None:
        self._asker = asker
        self._record, self._further_metrics = (hooks.record, hooks.metrics) if hooks else (None, [])
        self._metrics = Metrics()
        self.routes = (*v1.routes(), *weave.ROUTES, *self._own_routes(), *more)
        self._router = Router(self.routes)
        self._version = version

    @cached_property
    def _document(self) -> Response:
        """Made on first use, as it costs time at the start and memory."""
        return v1.json_response(HTTPStatus.OK, openapi.document(self.routes, self._version))

    async def handle(self, request: Request, caller: Caller = TRUSTED) -> Response:
        arrived = perf_counter()
        try:
            route, path = self._router.find(request.method, request.path)
        except (NoRouteError, RequestError) as wrong:
            return UNAUTHORIZED if caller.permission == "public" else _no_route(request, wrong)
        if caller.permission == "public" and route.permission != "public":
            return UNAUTHORIZED
        response: Response | None = None
        error: RingIpamError | None = None
        try:
            asker = self._asker if caller is TRUSTED else self._asker_for(caller, route)
            response, error = await self._respond(asker, route, path, request)
            self._metrics.count(route.verb, error.code if error else "ok", perf_counter() - arrived)
        except ForbiddenError as refused:
            response = refuse_path(request.path, refused)
            error = refused
        finally:  # also if the caller has gone, as its request may have taken effect
            if self._record is not None:
                self._record(Call(caller, route, path, request, response, error))
        return response

    def _asker_for(self, caller: Caller, route: Route) -> Asker:
        """Return the asker that serves a route for a caller. Raises ForbiddenError."""
        asker = self._asker if caller.scope is None else caller.scope.confine(route, self._asker)
        if RANKS[caller.permission] < RANKS[route.permission]:
            needs = f"this request needs the role {route.permission}, and this token or session has {caller.permission}"
            raise ForbiddenError(needs if caller.name else ONLY_READS)
        return _Reader(asker) if caller.permission == "read" else asker

    async def _respond(
        self, asker: Asker, route: Route, path: dict[str, str], request: Request
    ) -> tuple[Response, RingIpamError | None]:
        """Return the response, and the error that it shows."""
        try:
            return await route.respond(asker, Arguments(path, request.query, request.body)), None
        except RingIpamError as error:
            return route.refuse(error), error
        except Exception as error:
            if isinstance(error, OSError) and error.errno in SHORTAGES:
                short = refusal(error)
                return route.refuse(short), short
            _log.exception("%s %s failed", request.method, route.path)
            broken = RingIpamError("internal error: see the daemon's log")
            return route.refuse(broken), broken

    def _own_routes(self) -> tuple[Route, ...]:
        def get(path: str, name: str, about: str, respond: Respond, answers: dict[int, type | str]) -> Route:
            return Route("GET", path, name, about, respond, v1.refusal, answers, "read")

        ready = (
            "Whether an allocation would succeed now. It answers within 2 s."
            " On a host without a ring it starts to form one, except for a read token."
        )
        return (
            get("/healthz", "health", "The process is running.", _alive, {200: "text/plain"}),
            get("/readyz", "health", ready, _ready, {200: ReadyReport, 503: ReadyReport}),
            get("/metrics", "metrics", "Metrics for Prometheus.", self._scrape, {200: "text/plain"}),
            get("/v1/openapi.json", "openapi", "This document.", self._describe, {200: "application/json"}),
        )

    async def _scrape(self, asker: Asker, arguments: Arguments) -> Response:
        status = await status_of(asker)
        usage = as_json(await asker.ask(ShowUsage(is_local=True)))
        more = (metric for collect in self._further_metrics for metric in collect())
        return Response(HTTPStatus.OK, self._metrics.render(status, usage, more), CONTENT_TYPE)

    async def _describe(self, asker: Asker, arguments: Arguments) -> Response:
        return self._document


async def _alive(asker: Asker, arguments: Arguments) -> Response:
    return weave.text_response(HTTPStatus.OK, "ok\n")


async def _ready(asker: Asker, arguments: Arguments) -> Response:
    """Answer 200 if an allocation would succeed now. If there is no ring, start to form one."""
    try:
        with trio.fail_after(READY_S):
            status = await status_of(asker)
            if status["cluster"] is None and not status["serving"]:
                with suppress(RingIpamError):
                    await asker.ask(Prime(PRIME_MS))
                status = await status_of(asker)
    except trio.TooSlowError:  # answers wait for earlier commits (S15)
        status = {"serving": False, "state": "slow", "reason": f"the disk has not answered for {READY_S:.0f} s"}
    except RingIpamError as error:
        status = {"serving": False, "state": error.code, "reason": error.message}
    code = HTTPStatus.OK if status["serving"] else HTTPStatus.SERVICE_UNAVAILABLE
    return v1.json_response(code, ReadyReport(status["state"], status["reason"]))


def _no_route(request: Request, error: NoRouteError | RequestError) -> Response:
    if isinstance(error, RequestError):
        return _refuse_path(request.path, HTTPStatus.BAD_REQUEST, error.code, error.message)
    if not error.allow:
        return _refuse_path(request.path, HTTPStatus.NOT_FOUND, "not_found", f"there is no {request.path[:80]}")
    text = f"{request.method} is not allowed here, only {error.allow}"
    return replace(_refuse_path(request.path, HTTPStatus.METHOD_NOT_ALLOWED, "bad_request", text), allow=error.allow)


def refuse_path(path: str, error: RingIpamError) -> Response:
    """Return the response for a request that does not reach its route."""
    return _refuse_path(path, v1.STATUS_OF_ERROR[error.code], error.code, error.message)


def _refuse_path(path: str, status: int, code: str, message: str) -> Response:
    """Return an error in the format of this path: JSON for ringipam's own API, text for Weave's."""
    if path.startswith("/v1/"):
        return v1.error_response(status, code, message)
    return weave.text_response(status, f"{message}\n")
