"""Parses and formats `HOST:PORT`."""

import re

from ringipam.errors import RequestError
from ringipam.model.address import (
    family_of,
    parse_address,
    to_address,
)
from ringipam.model.text import typed

PORT_DEFAULT = 6783
PORT_MAX = 65535


def parse_endpoint(text: str, port_default: int | None = PORT_DEFAULT) -> tuple[str, int]:
    """Parse `HOST:PORT`, `HOST`, `[V6]:PORT` or an IPv6 address; raises RequestError."""
    match = re.fullmatch(r"\[([^\]\s]+)\](?::(\d{1,5}))?|([^:\s\[\]]*):(\d{1,5})|([^\s\[\]]+)", text)
    host = ""
    port: str | int | None = None
    if match:
        host = match[1] or match[3] or match[5] or ""
        port = match[2] or match[4] or port_default
    if port is None or not text.isprintable() or (":" in host and not _is_ipv6(host)):
        raise RequestError(f"not of the form HOST:PORT: {text!r}")
    if int(port) > PORT_MAX:
        raise RequestError(f"no such port: {text!r}")
    return host, int(port)


def format_endpoint(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def peer_endpoint(text: str) -> str:
    """Return the `HOST:PORT` of a peer, with the default port if there is none; raises RequestError."""
    host, port = parse_endpoint(typed(text)) if isinstance(text, str) else ("", 0)
    if not host or not port:
        raise RequestError(f"not a peer's address, HOST or HOST:PORT: {text!r}")
    return format_endpoint(host, port)


def _is_ipv6(host: str) -> bool:
    try:
        return family_of(parse_address(host.partition("%")[0])) == 6
    except RequestError:
        return False


def is_loopback(host: str) -> bool:
    try:
        return host == "localhost" or to_address(parse_address(host)).is_loopback
    except RequestError:
        return False
