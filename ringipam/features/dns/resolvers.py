"""The name servers and search domains of this host (resolv.conf(5)), also behind systemd-resolved."""

import socket
import sys
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple, override

from ringipam.errors import RequestError
from ringipam.model.address import parse_address, to_address
from ringipam.model.hostport import format_endpoint

RESOLV_CONF = Path("/etc/resolv.conf")
RESOLVED = Path("/run/systemd/resolve/resolv.conf")
"""Has the servers behind systemd-resolved."""
STUB, PROXY = "127.0.0.53", "127.0.0.54"
"""Both of systemd-resolved. The second passes questions and answers on as they are."""
UDP_SOCKETS = Path("/proc/thread-self/net/udp")
PORT = 53
SERVERS_MAX = 3
"""As in the C library."""


class NameServer(NamedTuple):
    host: str
    port: int = PORT

    @override
    def __str__(self) -> str:
        return self.host if self.port == PORT else format_endpoint(*self)

    @property
    def address(self) -> int:
        return parse_address(self.host.partition("%")[0])

    def is_local(self, own: Collection[int]) -> bool:
        """`own` has the addresses of this host."""
        address = to_address(self.address)
        return address.is_loopback or address.is_unspecified or self.address in own


def name_servers(texts: Iterable[str]) -> list[NameServer]:
    """Return those texts that are addresses, each once."""
    found = []
    for server in map(NameServer, dict.fromkeys(texts)):
        with suppress(RequestError):
            _ = server.address
            found.append(server)
    return found


def of_the_host() -> list[NameServer]:
    """Return the host's servers, with those behind systemd-resolved in the place of its stubs."""
    hosts = []
    for host in _listed(RESOLV_CONF):
        if host in (STUB, PROXY):
            hosts += _listed(RESOLVED)
        else:
            hosts.append(host)
    return name_servers(hosts)


def for_containers() -> list[NameServer]:
    """Like `of_the_host`, but with the proxy of systemd-resolved, which knows the server for each domain."""
    listed = _listed(RESOLV_CONF)
    if STUB in listed and _has_proxy():
        return name_servers(PROXY if host == STUB else host for host in listed)
    if STUB in listed and (servers := of_the_host()):
        return servers
    return name_servers(listed)


def search_domains() -> list[str]:
    """Only the last line with `search` or `domain` counts. "." means no domain."""
    found: list[str] = []
    for keyword, *values in _lines(RESOLV_CONF):
        if keyword in ("search", "domain"):
            found = values if keyword == "search" else values[:1]
    return [domain for domain in found if domain != "."]


def all_search_domains() -> list[str]:
    """Return those of all lines, as release 0.4 has copied them."""
    return [value for keyword, *values in _lines(RESOLV_CONF) if keyword in ("search", "domain") for value in values]


def _listed(path: Path) -> list[str]:
    return [words[1] for words in _lines(path) if words[0] == "nameserver"]


def _lines(path: Path) -> Iterator[list[str]]:
    """Yield the words of each line that has a keyword and a value."""
    with suppress(OSError):
        for line in path.read_text(encoding="utf-8-sig", errors="replace").splitlines():
            words = line.partition("#")[0].partition(";")[0].split()
            if len(words) > 1:
                yield words


def _has_proxy() -> bool:
    """Older releases of systemd lack it."""
    with suppress(OSError):
        return f": {int.from_bytes(socket.inet_aton(PROXY), sys.byteorder):08X}:{PORT:04X} " in UDP_SOCKETS.read_text()
    return False
