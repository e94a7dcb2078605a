"""Serves the files of the page, and what only the daemon knows: its log, and its address."""

import logging
import secrets
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime
from functools import partial
from http import HTTPStatus
from pathlib import Path

from msgspec import UNSET

from ringipam.api.events import EventReport, EventsReport, ShowEvents
from ringipam.errors import RingIpamError
from ringipam.features.page.requests import NameRelease, PageReport, ShowPage
from ringipam.host import Host
from ringipam.host.journal import Line
from ringipam.model.config import Config
from ringipam.model.hostport import is_loopback, parse_endpoint
from ringipam.model.times import time_text, timestamp_text
from ringipam.server.http import Response
from ringipam.server.routes import Arguments, Asker, Route
from ringipam.server.v1 import refusal
from ringipam.version import __version__

STATIC = Path(__file__).parent / "static"
TYPES = {".html": "text/html", ".css": "text/css", ".js": "text/javascript", ".svg": "image/svg+xml"}
HEADERS = (
    "Content-Security-Policy: default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self';"
    " connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none';"
    " require-trusted-types-for 'script'; trusted-types 'none'",
    "X-Content-Type-Options: nosniff",
    "Cross-Origin-Opener-Policy: same-origin",
    "Referrer-Policy: same-origin",
    "Cache-Control: no-cache",
)


@asynccontextmanager
async def open_host(host: Host) -> AsyncIterator[None]:
    with suppress(RingIpamError):  # a failing disk is reported elsewhere
        await host.node.ask(NameRelease(__version__))
    host.views[ShowEvents] = partial(_events, host, time_text(datetime.now(UTC)), secrets.token_hex(8))
    host.views[ShowPage] = partial(_page, host.config)
    if host.config.http is not None:
        host.routes += (_file(path) for path in sorted(STATIC.iterdir()) if path.suffix in TYPES)
    yield


def _file(path: Path) -> Route:
    """Read at the start, so that an upgrade of the package does not serve a new page from an old daemon."""
    media_type = TYPES[path.suffix]
    response = Response(HTTPStatus.OK, path.read_bytes(), f"{media_type}; charset=utf-8", headers=HEADERS)

    async def respond(asker: Asker, arguments: Arguments) -> Response:
        return response

    where = "/" if path.name == "index.html" else f"/page/{path.name}"
    return Route("GET", where, "page", "A file of the page.", respond, refusal, {200: media_type}, "public")


async def _events(host: Host, started: str, run: str, request: ShowEvents) -> EventsReport:
    return EventsReport([_event(line) for line in list(host.log) if line.number > request.after], started, run)


def _event(line: Line) -> EventReport:
    at = timestamp_text(line.at_s)
    peer = line.peer or UNSET
    if line.level >= logging.ERROR:
        return EventReport(line.number, at, "error", line.kind, line.text, peer)
    if line.level >= logging.WARNING:
        return EventReport(line.number, at, "warning", line.kind, line.text, peer)
    return EventReport(line.number, at, "info", line.kind, line.text, peer)


async def _page(config: Config, request: ShowPage) -> PageReport:
    if config.http is None:
        return PageReport(url=None, is_local=False, token_file=None)
    name, port = parse_endpoint(config.http, None)
    is_local = is_loopback(name)
    if name in ("", "0.0.0.0", "::"):
        name = socket.gethostname()
    if ":" in name:
        name = f"[{name}]"
    scheme = "https" if config.http_cert else "http"
    url = f"{scheme}://{name}:{port}/"
    token_file = config.http_read_token_file or config.http_token_file
    return PageReport(url, is_local, str(token_file) if token_file else None, config.http_shared_tokens)
