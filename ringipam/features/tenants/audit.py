"""Makes a line of the audit log for each request that could change something.

A line is one JSON object in ASCII. So nothing that a caller sends can begin another line, or reach a terminal as a
control character. Of an answer only some fields are copied, and never the secret of a new token.
"""

import time
from contextlib import suppress
from json import JSONEncoder
from pathlib import Path
from typing import Any, override
from urllib.parse import parse_qsl

from msgspec import DecodeError, Struct, json
from msgspec.structs import asdict

from ringipam.errors import StoreError
from ringipam.features.tenants.logfiles import LogFiles, Position
from ringipam.features.tenants.requests import AuditLineReport, AuditReport, ShowAudit
from ringipam.features.tenants.tokens import without_secrets
from ringipam.model.names import names_text
from ringipam.model.times import timestamp_text
from ringipam.server.callers import Call
from ringipam.server.connection import caller_origin, came_over_tcp
from ringipam.server.http import JSON

TEXT_MAX = 1_024
"""Of the path, the query and the body each, in bytes. Otherwise few requests would push all other lines out."""
ADMIN_BODY_MAX = 64 * 1_024
"""An administrator's body can be a whole plan."""
BRACKETS_MAX = 64
"""A body with more brackets is kept as text, as it may be nested too deeply to be read again."""

_encode = JSONEncoder(separators=(",", ":")).encode


class _Answer(Struct):
    """What is copied of an answer: a lease, a list of leases, a leased name, or a token."""

    id: str = ""
    address: str = ""
    prefix_len: int | None = None
    leases: list[_Answer] = []
    name: str = ""
    lease: _Answer | str = ""

    @override
    def __str__(self) -> str:
        if isinstance(self.lease, _Answer):
            return f"{self.name} with {self.lease}"
        if self.leases:
            return names_text([str(lease) for lease in self.leases], 64)
        return self.id if self.prefix_len is None else f"{self.address}/{self.prefix_len} of {self.id}"


class Audit:
    def __init__(self, data_dir: Path) -> None:
        self.files = LogFiles(data_dir)
        self._unauthorized = 0

    def count_unauthorized(self) -> None:
        """Strangers get no lines, or anybody could fill the log."""
        self._unauthorized += 1

    def record(self, call: Call) -> None:
        caller = call.caller
        route = call.route
        request = call.request
        response = call.response
        if route.method == "GET" and route.permission != "allocate":  # a GET with that permission forms a ring
            return
        if route.raw and not came_over_tcp():  # a call of a container runtime
            return
        at = timestamp_text(int(time.time()))
        line = AuditLineReport(
            at,
            caller.id,
            caller.name,
            caller.scope.name if caller.scope else "",
            caller_origin(),
            route.verb,
            f"{request.method} {request.path[:TEXT_MAX]}",
            {} if route.raw else _arguments(call),
            None if response is None else int(response.status),
            *_outcome(call),
        )
        self.files.add(at[:10], without_secrets(_encode(asdict(line))))

    async def show(self, verb: ShowAudit) -> AuditReport:
        since = "" if verb.since is None else timestamp_text(int(time.time() - verb.since))
        try:
            page = await self.files.read(Position(*map(int, (verb.after or "0:0").split(":"))), since)
        except OSError as error:
            raise StoreError(f"cannot read the audit log: {error.strerror}") from None
        lines = []
        for line in page.lines:
            with suppress(DecodeError, UnicodeDecodeError):  # the file is damaged
                lines.append(json.decode(line, type=AuditLineReport))
        return AuditReport(lines, f"{page.end.number}:{page.end.offset}", page.is_full, self._unauthorized)


def _arguments(call: Call) -> dict[str, Any]:
    """Return the arguments of a request. Where a name occurs twice, the value counts that the route has used."""
    request = call.request
    path = {name: value[:TEXT_MAX] for name, value in call.path.items()}
    query = dict(parse_qsl(request.query[:TEXT_MAX], keep_blank_values=True)) if request.query else {}
    body = _body(request.body, ADMIN_BODY_MAX if call.caller.permission == "admin" else TEXT_MAX)
    if call.route.form is None:
        return body | query | path
    return body | path | query


def _body(body: bytes, most: int) -> dict[str, Any]:
    if not body:
        return {}
    if len(body) <= most and body.count(b"[") + body.count(b"{") <= BRACKETS_MAX:
        with suppress(DecodeError, UnicodeDecodeError):
            return json.decode(body, type=dict[str, Any])
    return {"body": body[:most].decode(errors="replace"), "body_bytes": len(body)}


def _outcome(call: Call) -> tuple[str, str]:
    """Return the result of a request, and its detail."""
    response, error = call.response, call.error
    if response is None:
        return "cancelled", ""
    if error is not None:  # a tenant is not told the cause
        return error.code, getattr(error.__cause__, "message", error.message)[:TEXT_MAX]
    if response.content_type != JSON:
        return "ok", response.body[:TEXT_MAX].decode(errors="replace").strip()
    try:
        return "ok", str(json.decode(response.body, type=_Answer))
    except DecodeError:
        return "ok", ""
