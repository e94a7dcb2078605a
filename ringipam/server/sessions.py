"""The sessions of browsers, which cannot send a token when they open a page.

A browser sends a cookie to every port of a host. So the cookie has a random id instead of the token, and permits only
reading. A session ends with its token, and with the daemon.
"""

import secrets
from hashlib import sha256

from ringipam.server.http import Request

SESSIONS_MAX = 256
"""Beyond that, the one that was not used for the longest time ends."""


class Sessions:
    def __init__(self) -> None:
        self._tokens: dict[bytes, bytes] = {}
        """The hash of an id → the token that began its session. With hashes, a look-up's time reveals no id."""
        self._valid: tuple[bytes, ...] = ()

    def keep(self, tokens: tuple[bytes, ...]) -> None:
        """Note the tokens of the files, and end the sessions of those that were removed."""
        if tokens != self._valid:
            removed, self._valid = {*self._valid} - {*tokens}, tokens
            self._tokens = {key: token for key, token in self._tokens.items() if token not in removed}

    def begin(self, request: Request, token: bytes, *, secure: bool) -> str:
        """Return the header that sets the cookie."""
        self.end(request)
        if len(self._tokens) >= SESSIONS_MAX:
            del self._tokens[next(iter(self._tokens))]
        session = secrets.token_urlsafe(32)
        self._tokens[sha256(session.encode()).digest()] = token
        return f"Set-Cookie: {_name(request)}={session}; Path=/; HttpOnly; SameSite=Strict{'; Secure' * secure}"

    def end(self, request: Request) -> str:
        """Return the header that deletes the cookie."""
        self._tokens.pop(_key(request), None)
        return f"Set-Cookie: {_name(request)}=; Path=/; HttpOnly; SameSite=Strict; Max-Age=0"

    def token_of(self, request: Request) -> bytes:
        """Return the token that began the session of a request, or b"". It may have been revoked since."""
        key = _key(request)
        if key in self._tokens:
            self._tokens[key] = self._tokens.pop(key)
        return self._tokens.get(key, b"")


def _name(request: Request) -> str:
    """A name for each port, as a browser may reach several daemons through tunnels to one host."""
    port = request.headers.get(b"host", b"").rpartition(b":")[2]
    return f"ringipam-{port.decode()}" if port.isdigit() and len(port) <= 5 else "ringipam"


def _key(request: Request) -> bytes:
    cookies = (cookie.strip().partition(b"=") for cookie in request.headers.get(b"cookie", b"").split(b";"))
    wanted = _name(request).encode()
    return next((sha256(value).digest() for name, _, value in cookies if name == wanted), b"")
