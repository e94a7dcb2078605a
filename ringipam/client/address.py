"""The address of a daemon, and the credentials to use there."""

__lazy_modules__ = ["ssl"]

import os
import ssl
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import urlsplit

from ringipam.errors import RequestError
from ringipam.model.arguments import as_path, wrong_type
from ringipam.model.locations import SOCKET_VARIABLE, default_socket, socket_path
from ringipam.model.text import read_text

TOKEN_VARIABLE = "RINGIPAM_TOKEN_FILE"

type TlsContext = ssl.SSLContext
"""For the field of a class, which would load ssl. That takes longer than most calls, and few callers need it."""


@dataclass(frozen=True, slots=True)
class DaemonAddress:
    name: str
    """The address for messages."""
    path: Path | None
    """The path of a unix socket; None for TCP."""
    host: str = ""
    port: int = 0
    context: TlsContext | None = None
    token: str | None = field(default=None, repr=False)


def daemon_address(
    socket: str | Path | None,
    token_file: str | Path | None = None,
    ca: str | Path | None = None,
    cert: str | Path | None = None,
    key: str | Path | None = None,
    token: str | None = None,
) -> DaemonAddress:
    """Return the address and credentials for `socket`, which is a path, `unix://PATH` or `http[s]://HOST:PORT`.

    The default is the socket that `ringipam launch` creates. Without `token`, `token_file` (or RINGIPAM_TOKEN_FILE)
    contains the token. `ca` certifies the daemon; if it is None, the system's authorities do. `cert` and `key` identify
    the caller. Raises RequestError.
    """
    if socket is not None:
        as_path("socket", socket)
    if token is not None and token_file is not None:
        raise RequestError("give token or token_file, not both")
    token = None if token is None else _checked(token)
    name = str(socket or os.environ.get(SOCKET_VARIABLE) or default_socket())
    if not name.startswith(("http://", "https://")):
        path = socket_path(name)
        return DaemonAddress(str(path) if name.startswith("unix:") else name, path)
    host, port = _endpoint(name)
    context = _context(ca, cert, key) if name.startswith("https:") else None
    token = token or _token(token_file or os.environ.get(TOKEN_VARIABLE))
    return DaemonAddress(name, None, host, port, context, token)


def _endpoint(name: str) -> tuple[str, int]:
    try:
        url = urlsplit(name)
        if url.hostname and url.port and not (url.path.strip("/") or url.query or url.username):
            return url.hostname, url.port
    except ValueError:
        pass
    raise RequestError(f"a daemon's address is a socket's path or http[s]://HOST:PORT, not {name!r}")


def _checked(token: object) -> str:
    """Return a token that fits into a header. No message shows it, as it is a secret."""
    if not isinstance(token, str):
        raise wrong_type("token", "text", token)
    if not (word := token.strip()):
        raise RequestError("the token is empty")
    if not (word.isascii() and word.isprintable()) or " " in word:
        raise RequestError("a token is one word of printable ASCII characters, without `Bearer`")
    return word


def _token(path: str | Path | None) -> str | None:
    """Return the first word of the file."""
    if path is None:
        return None
    text = read_text(path, f"the token file {path}")
    if not text.isascii():
        raise RequestError(f"cannot read the token file {path}: it is not ASCII text")
    lines = text.split()
    if not lines:
        raise RequestError(f"the token file {path} is empty")
    return lines[0]


def _context(ca: str | Path | None, cert: str | Path | None, key: str | Path | None) -> ssl.SSLContext:
    try:
        context = ssl.create_default_context(cafile=ca)
        if ca is not None:
            context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # it refuses an authority from a plain `openssl req -x509`
        if cert is not None:
            context.load_cert_chain(cert, key, password=lambda: "")
    except (ssl.SSLError, OSError) as error:
        why = getattr(error, "strerror", None) or str(error)
        raise RequestError(f"cannot use the certificates of {ca or cert} with {key or 'no key'}: {why}") from None
    return context
