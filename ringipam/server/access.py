"""Controls access to the API over TCP: clients need a token or a certificate, and other web pages are refused.

A web page can make a browser send requests to 127.0.0.1, directly or by DNS rebinding. Such requests contain the page's
host in `Host` or `Origin`. If the API is not limited to loopback, the browser may even have a valid certificate, but it
still sends `Origin`. The daemon's own page signs in with a token, and then has a session (sessions.py).
"""

import hmac
import ssl
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path

from msgspec import json
from msgspec.structs import replace

from ringipam.errors import ForbiddenError, NotReadyError, RequestError
from ringipam.model.config import Config
from ringipam.model.hostport import is_loopback, parse_endpoint
from ringipam.node import tls
from ringipam.server.api import refuse_path
from ringipam.server.callers import STRANGER, TRUSTED, Caller, Hooks
from ringipam.server.connection import Handler
from ringipam.server.http import TEXT, Request, Response
from ringipam.server.sessions import Sessions

TOKEN_LENGTH_MIN = 16
TOKENS_MAX = 4
SESSION = "/session"
UNKNOWN_TOKEN = "the daemon does not know this token: it is wrong, or was revoked"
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
    handler: Callable[[Request, Caller], Awaitable[Response]],
    access: Callable[[], Access],
    *,
    on_loopback: bool,
    hooks: Hooks | None = None,
) -> Handler:
    """Wrap `handler` to answer 400 to other web pages, and to tell it who the client is."""
    return _Guard(handler, access, on_loopback, hooks or Hooks()).respond


class _Guard:
    def __init__(
        self,
        handler: Callable[[Request, Caller], Awaitable[Response]],
        access: Callable[[], Access],
        on_loopback: bool,
        hooks: Hooks,
    ) -> None:
        self._handler = handler
        self._access = access
        self._on_loopback = on_loopback
        self._hooks = hooks
        self._sessions = Sessions()

    async def respond(self, request: Request) -> Response:
        access = self._access()
        is_own = _is_own_page(request)
        if page := _of_page(request, self._on_loopback, is_own):
            return Response(HTTPStatus.BAD_REQUEST, page, TEXT)
        self._sessions.keep(access.tokens + access.read_tokens)
        try:
            if request.path == SESSION:
                response = self._session(request, access) if is_own else OTHER_PAGE
            else:
                response = await self._handler(request, self._caller(request, access, is_own))
        except (ForbiddenError, NotReadyError) as error:
            return refuse_path(request.path, error)
        if response.status == HTTPStatus.UNAUTHORIZED:
            self._hooks.count_unauthorized()
        return response

    def _needs_token(self, access: Access) -> bool:
        return bool(access.tokens or access.read_tokens or self._hooks.find_caller)

    def _caller(self, request: Request, access: Access, is_own: bool) -> Caller:
        caller = self._owner(_bearer(request), access) if self._needs_token(access) else TRUSTED
        if caller is None:
            return (self._signed_in(request, access) if is_own else None) or STRANGER
        # Beyond loopback, a browser with a certificate gets here. No page may change anything with it.
        # An image or a link of another page sends no Origin, and some GETs form a ring.
        may_change = self._on_loopback if b"origin" in request.headers else is_own
        return caller if may_change else replace(caller, permission="read")

    def _owner(self, token: bytes, access: Access) -> Caller | None:
        """Return the caller that has a token; None if the token is not valid. Raises NotReadyError."""
        # Compare with all tokens, in constant time.
        matches = [hmac.compare_digest(token, known) for known in access.tokens + access.read_tokens]
        if True not in matches:
            return self._hooks.find_caller(token) if self._hooks.find_caller else None
        number = matches.index(True) + 1
        first = len(access.tokens)
        if number <= first:
            return Caller("admin", f"token-file:{number}")
        return Caller("read", f"read-token-file:{number - first}")

    def _signed_in(self, request: Request, access: Access) -> Caller | None:
        """Return the caller of a session, if the token that began it is still valid."""
        caller = self._owner(self._sessions.token_of(request), access)
        return None if caller is None else replace(caller, permission="read")

    def _session(self, request: Request, access: Access) -> Response:
        """Show the session of a browser, begin one, or end it."""
        token = _bearer(request)
        caller = self._owner(token, access)
        if caller is not None and caller.scope is not None:
            raise ForbiddenError(f"a token of {caller.scope.name} cannot have a session, as that reads everything")
        headers = ["Cache-Control: no-store"]
        if request.method == "POST":
            if caller is None:
                reason = self._hooks.why_invalid(token) or UNKNOWN_TOKEN
                return Response(HTTPStatus.UNAUTHORIZED, f"{reason}\n".encode(), TEXT)
            headers.append(self._sessions.begin(request, token, secure=access.context is not None))
        elif request.method == "DELETE":
            headers.append(self._sessions.end(request))
        elif request.method != "GET":
            return Response(HTTPStatus.METHOD_NOT_ALLOWED, b"", TEXT, allow="DELETE, GET, POST")
        is_signed_in = request.method == "POST" or self._signed_in(request, access) is not None
        shown = {"needs_token": self._needs_token(access), "signed_in": is_signed_in}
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


def _bearer(request: Request) -> bytes:
    """Return the token that a request shows, or b""."""
    scheme, _, token = request.headers.get(b"authorization", b"").partition(b" ")
    return token.strip() if scheme.lower() == b"bearer" else b""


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
