"""Controls access to the API over TCP: clients need a token or a certificate, and web pages are refused.

A web page can make a browser send requests to 127.0.0.1, directly or by DNS rebinding. Such requests contain the page's
host in `Host` or `Origin`. If the API is not limited to loopback, the browser may even have a valid certificate, but it
still sends `Origin`.
"""

from __future__ import annotations

import hmac
import ssl
from collections.abc import Callable
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path

from ringipam.errors import RequestError
from ringipam.model.config import Config, is_loopback, parse_endpoint
from ringipam.node import tls
from ringipam.server.connection import Handler
from ringipam.server.http import TEXT, Request, Response

TOKEN_LENGTH_MIN = 16
TOKENS_MAX = 4


@dataclass(frozen=True, slots=True)
class Access:
    context: ssl.SSLContext | None
    """The TLS context. With --http-ca it requires a client certificate."""
    tokens: tuple[bytes, ...]
    """If there are any, a request must carry one of them."""


def files(config: Config) -> list[Path]:
    """Return the files that `read_access` reads."""
    named = (config.http_token_file, config.http_cert, config.http_key, config.http_ca)
    return [path for path in named if path is not None]


def read_access(config: Config) -> Access:
    """Read the configured credentials. Raises RequestError if they are unusable."""
    tokens = () if config.http_token_file is None else _tokens(config.http_token_file)
    return Access(_context(config), tokens)


def notice(config: Config) -> list[str]:
    """Return a warning for `status` if the API is served without TLS on a non-loopback address."""
    if config.http is None or config.http_cert is not None or is_loopback(parse_endpoint(config.http, None)[0]):
        return []
    return [f"--http {config.http}: tokens and answers cross the network unencrypted: give --http-cert and --http-key"]


def guarded(handler: Handler, access: Callable[[], Access], *, on_loopback: bool) -> Handler:
    """Wrap `handler` to answer 400 to web pages, and 401 to requests without a required token."""

    async def respond(request: Request) -> Response:
        if page := _of_page(request, on_loopback):
            return Response(HTTPStatus.BAD_REQUEST, page, TEXT)
        tokens = access().tokens
        if tokens and not _has_token(request, tokens):
            body = b"this daemon requires a token: Authorization: Bearer TOKEN\n"
            return Response(HTTPStatus.UNAUTHORIZED, body, TEXT)
        return await handler(request)

    return respond


def _of_page(request: Request, on_loopback: bool) -> bytes:
    """Return the reason to refuse a request that may come from a web page; b"" for other requests."""
    if not on_loopback:
        return b"web pages are not served\n" if b"origin" in request.headers else b""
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


def _has_token(request: Request, tokens: tuple[bytes, ...]) -> bool:
    scheme, _, found = request.headers.get(b"authorization", b"").partition(b" ")
    # Compare with all tokens, in constant time.
    matches = [hmac.compare_digest(found.strip(), token) for token in tokens]
    return scheme.lower() == b"bearer" and any(matches)


def _tokens(path: Path) -> tuple[bytes, ...]:
    option = "--http-token-file"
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
