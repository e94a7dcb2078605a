"""The JSON API, version 1. Its routes follow from the requests that are served (ringipam.api.request)."""

from collections.abc import Awaitable, Callable, Mapping
from functools import cache
from http import HTTPStatus
from typing import Any
from urllib.parse import parse_qsl

from msgspec import DecodeError, Struct, ValidationError, convert, json
from msgspec.structs import asdict, fields

from ringipam.api.leases import AllLeased, Leased, LeaseList, Leases
from ringipam.api.request import OPERATIONS, Operation, Verb, as_json
from ringipam.errors import RequestError, RingIpamError
from ringipam.server.http import Response
from ringipam.server.routes import Arguments, Asker, Route

STATUS_OF_ERROR = {
    "bad_request": HTTPStatus.BAD_REQUEST,
    "forbidden": HTTPStatus.FORBIDDEN,
    "not_found": HTTPStatus.NOT_FOUND,
    "in_use": HTTPStatus.CONFLICT,
    "out_of_range": HTTPStatus.UNPROCESSABLE_ENTITY,
    "not_ready": HTTPStatus.SERVICE_UNAVAILABLE,
    "fenced": HTTPStatus.SERVICE_UNAVAILABLE,
    "disk": HTTPStatus.SERVICE_UNAVAILABLE,
    "timeout": HTTPStatus.GATEWAY_TIMEOUT,
    "no_space": HTTPStatus.INSUFFICIENT_STORAGE,
}

OK, CREATED = HTTPStatus.OK, HTTPStatus.CREATED

_encode = json.Encoder(enc_hook=str).encode


def json_response(status: int, data: object) -> Response:
    return Response(status, _encode(data) + b"\n")


def refusal(error: RingIpamError) -> Response:
    """Return the response for an error."""
    status = STATUS_OF_ERROR.get(error.code, HTTPStatus.INTERNAL_SERVER_ERROR)
    return error_response(status, error.code, error.message, error.details)


def error_response(status: int, code: str, message: str, details: Mapping[str, object] | None = None) -> Response:
    return json_response(status, {"error": {**(details or {}), "code": code, "message": message}})


def _read(form: type[Struct], arguments: Arguments) -> Struct:
    """Decode the arguments of a request from its path, query and body. Raises RequestError."""
    texts = arguments.path
    if arguments.query:
        texts = {**texts, **_read_query(arguments.query)}
    try:
        if not texts:
            return json.decode(arguments.body or b"{}", type=form)
        types = _types(form)
        values = {name: convert(text, types.get(name, str), strict=False) for name, text in texts.items()}
        body = json.decode(arguments.body, type=dict[str, Any]) if arguments.body else {}
        return convert({**body, **values}, form)
    except ValidationError as error:
        raise invalid(error) from None
    except DecodeError, RecursionError, UnicodeDecodeError:
        raise RequestError("the body is not JSON") from None


def invalid(error: ValidationError) -> RequestError:
    """Return an error that names the invalid field first."""
    wrong, _, where = str(error).partition(" - at `$")
    return RequestError(f"{where.strip('.`')}: {wrong}" if where else wrong)


def _read_query(query: str) -> dict[str, str]:
    try:
        pairs = parse_qsl(query, keep_blank_values=True, strict_parsing=True, errors="strict", max_num_fields=16)
    except ValueError:
        raise RequestError(f"malformed query: {query[:60]!r}") from None
    values = dict(pairs)
    if len(values) < len(pairs):
        raise RequestError(f"a query parameter is repeated: {query[:60]!r}")
    return values


@cache
def _types(form: type[Struct]) -> dict[str, Any]:
    return {field.encode_name: field.type for field in fields(form)}


def _response(request: Verb, answer: object) -> Response:
    match answer:
        case Leased(lease, new, unreached):
            shown = lease.as_json() | ({"unreached": unreached} if unreached else {})
            return json_response(CREATED if new else OK, shown)
        case AllLeased(leased):
            status = CREATED if any(part.new for part in leased) else OK
            return json_response(status, {"leases": [lease.as_json() for lease in answer.leases]})
        case LeaseList() if isinstance(request, Leases) and request.cluster:
            shown = answer.as_json()
        case LeaseList(leases):
            shown = {"leases": [lease.as_json() for lease in leases]}
        case _:
            shown = as_json(answer) or {}
    return json_response(OK, shown)


def _route(operation: Operation, path: str, show: Callable[[Any], Awaitable[object]] | None = None) -> Route:
    form = operation.form(path)
    name = operation.name

    async def respond(asker: Asker, arguments: Arguments) -> Response:
        request = operation.parse(asdict(_read(form, arguments)))
        return _response(request, await (show(request) if show else request.send(asker.ask)))

    codes = (OK, CREATED) if operation.answer in (Leased, AllLeased) else (OK,)
    answers = dict.fromkeys(map(int, codes), operation.answer)
    summary, _, description = (operation.kind.__doc__ or "").partition("\n")
    return Route(
        operation.method,
        path,
        name,
        summary,
        respond,
        refusal,
        answers,
        operation.permission,
        form,
        once=operation.once,
        description=description,
    )


def daemon_view(kind: type[Verb], show: Callable[[Any], Awaitable[object]]) -> Route:
    """Return the route that shows what only a daemon knows, not a node."""
    return _route(kind.operation, kind.operation.paths[0], show)


@cache
def _routes(operation: Operation) -> list[Route]:
    return [_route(operation, path) for path in operation.paths]


def routes() -> list[Route]:
    """Return the routes of all requests that a node answers, including those of the features that were loaded."""
    return [route for operation in OPERATIONS if not operation.daemon for route in _routes(operation)]
