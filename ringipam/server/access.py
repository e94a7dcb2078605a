"""Controls access to the API over TCP: clients need a token or a certificate, and other web pages are refused.

A web page can make a browser send requests to 127.0.0.1, directly or by DNS rebinding. Such requests contain the page's
host in `Host` or `Origin`. If the API is not limited to loopback, the browser may even have a valid certificate, but it
still sends `Origin`. The daemon's own page signs in with a token, and then has a session (sessions.py).
"""

from __future__ import annotations

import hmac
import ssl
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path

from msgspec import json

from ringipam.api.request import Permission
from ringipam.errors import RequestError
from ringipam.model.config import Config, is_loopback, parse_endpoint
from ringipam.node import tls
from ringipam.server.api import UNAUTHORIZED
from ringipam.server.connection import Handler
from ringipam.server.http import TEXT, Request, Response
from ringipam.server.sessions import Sessions

TOKEN_LENGTH_MIN = 16
TOKENS_MAX = 4
SESSION = "/session"
OTHER_PAGE = Response(HTTPStatus.BAD_REQUEST, b"other web pages are not served\n", TEXT)


@dataclass(frozen=True, slots=True)
class Access:
    context: ssl.SSLContext | None
    """The TLS context. With --http-ca it requires a client certificate."""
    tokens: tuple[bytes, ...]
    read_tokens: tuple[bytes, ...] = ()
    """If there are tokens of either kind, a request needs one, or a session."""


def files(config: Config) -> list[Path]:
    """Return the files that `read_access` reads."""
    named = (config.http_token_file, config.http_read_token_file, config.http_cert, config.http_key, config.http_ca)
    return [path for path in named if path is not None]


def read_access(config: Config) -> Access:
    """Read the configured credentials. Raises RequestError if they are unusable."""
    tokens = _tokens(config.http_token_file, "--http-token-file")
    read_tokens = _tokens(config.http_read_token_file, "--http-read-token-file")
    if set(tokens) & set(read_tokens):
        raise RequestError("a token of --http-read-token-file is in --http-token-file too, so it could do everything")
    return Access(_context(config), tokens, read_tokens)


def notice(config: Config) -> list[str]:
    """Return a warning for `status` if the API is served without TLS on a non-loopback address."""
    if config.http is None or config.http_cert is not None or is_loopback(parse_endpoint(config.http, None)[0]):
        return []
    return [f"--http {config.http}: tokens and answers cross the network unencrypted: give --http-cert and --http-key"]


def guarded(
    handler: Callable[[Request, Permission], Awaitable[Response]], access: Callable[[], Access], *, on_loopback: bool
) -> Handler:
    """Wrap `handler` to answer 400 to other web pages, and to tell it what the client may do."""
    sessions = Sessions()

    async def respond(request: Request) -> Response:
        current = access()
        is_own = _is_own_page(request)
        if page := _of_page(request, on_loopback, is_own):
            return Response(HTTPStatus.BAD_REQUEST, page, TEXT)
        sessions.keep(tokens := current.tokens + current.read_tokens)
        token = _token_of(request, tokens)
        if request.path == SESSION:
            return _session(request, sessions, current, token) if is_own else OTHER_PAGE
        if not tokens or token in current.tokens:
            # Beyond loopback, a browser with a certificate gets here. No page may change anything with it.
            # An image or a link of another page sends no Origin, and some GETs form a ring.
            may_change = on_loopback if b"origin" in request.headers else is_own
            return await handler(request, "admin" if may_change else "read")
        return await handler(request, "read" if token or (is_own and sessions.has(request)) else "public")

    return respond


def _session(request: Request, sessions: Sessions, access: Access, token: bytes) -> Response:
    """Show the session of a browser, begin one, or end it."""
    headers = ["Cache-Control: no-store"]
    if request.method == "POST":
        if not token:
            return UNAUTHORIZED
        headers.append(sessions.begin(request, token, secure=access.context is not None))
    elif request.method == "DELETE":
        headers.append(sessions.end(request))
    elif request.method != "GET":
        return Response(HTTPStatus.METHOD_NOT_ALLOWED, b"", TEXT, allow="DELETE, GET, POST")
    signed_in = request.method == "POST" or sessions.has(request)
    shown = {"needs_token": bool(access.tokens or access.read_tokens), "signed_in": signed_in}
    return Response(HTTPStatus.OK, json.encode(shown) + b"\n", headers=tuple(headers))


def _is_own_page(request: Request) -> bool:
    """Return False if a browser says that another page has caused a request, also one on another port of this host."""
    headers = request.headers
    origin = headers.get(b"origin")
    is_same = origin is None or (b"host" in headers and origin.partition(b"://")[2] == headers[b"host"])
    return is_same and headers.get(b"sec-fetch-site", b"none") in (b"none", b"same-origin")


def _of_page(request: Request, on_loopback: bool, is_own: bool) -> bytes:
    """Return the reason to refuse a request that may come from another web page; b"" for other requests."""
    if not on_loopback:
        return OTHER_PAGE.body if b"origin" in request.headers and not is_own else b""
    for name in (b"host", b"origin"):
        value = request.headers.get(name)
        if value is not None and not _names_loopback(value.decode("latin-1")):
            return b"%b is not a loopback address of this host\n" % name.title()
    return b""


def _names_loopback(value: str) -> bool:
    """Return whether the host in `HOST`, `HOST:PORT` or `http://HOST:PORT` is a loopback address."""
    try:
        return is_loopback(parse_endpoint(value.rpartition("//")[2])[0])
    except RequestError:
        return False


def _token_of(request: Request, tokens: tuple[bytes, ...]) -> bytes:
    """Return the token of a request, or b"" if it has none of these."""
    scheme, _, found = request.headers.get(b"authorization", b"").partition(b" ")
    # Compare with all tokens, in constant time.
    matches = [token for token in tokens if hmac.compare_digest(found.strip(), token)]
    return matches[0] if matches and scheme.lower() == b"bearer" else b""


def _tokens(path: Path | None, option: str) -> tuple[bytes, ...]:
    if path is None:
        return ()
    text = tls.read_text(path, option)
    if not text.isascii():
        raise RequestError(f"cannot read {option} {path}: it is not ASCII text")
    try:
        mode = path.stat().st_mode
    except OSError as error:
        raise RequestError(f"cannot read {option} {path}: {error.strerror}") from None
    if mode & 0o077:
        raise RequestError(f"{option} {path} can be accessed by other users (mode {mode & 0o777:04o}): chmod 600 it")
    tokens = tuple(line.strip().encode() for line in text.split("\n") if line.strip())
    if not tokens or len(tokens) > TOKENS_MAX or any(len(token) < TOKEN_LENGTH_MIN for token in tokens):
        raise RequestError(
            f"{option} {path} needs 1 to {TOKENS_MAX} tokens of at least {TOKEN_LENGTH_MIN} characters, one per line"
        )
    return tokens


def _context(config: Config) -> ssl.SSLContext | None:
    if config.http_cert is None or config.http_key is None:
        return None
    for path, option in ((config.http_cert, "--http-cert"), (config.http_key, "--http-key")):
        tls.read_text(path, option)
    ca = None if config.http_ca is None else tls.read_text(config.http_ca, "--http-ca")
    return tls.context(ssl.PROTOCOL_TLS_SERVER, ca, f"--http-ca {config.http_ca}", config.http_cert, config.http_key)
