"""The DNS server: its sockets, who may ask, the cache, and the limits."""

from __future__ import annotations

import errno
import socket
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from enum import Enum
from typing import Any, NamedTuple

import trio
from dns.rcode import Rcode

from ringipam.errors import RequestError
from ringipam.features.dns.answers import QUERY_BYTES_MAX, TTL_S, Answers, NoAnswer, failure
from ringipam.features.dns.requests import Lookups
from ringipam.features.dns.upstream import Upstream, receive_message, send_message
from ringipam.host.upkeep import logger
from ringipam.kernel.addresses import IP_FREEBIND, AddressTable, put_on_loopback
from ringipam.model.address import Cidr, parse_address, parse_cidr, to_address
from ringipam.model.config import format_endpoint

ADDED = parse_cidr("169.254.0.0/16").range
"""The daemon puts such an address on `lo` by itself. It stays there, so that clients fail at once while it is down."""
TURN_S = 0.0002
"""After this time other tasks get their turn. An allocation needs several turns."""
CACHED_MAX = 20_000
FORWARDS_MAX = 256
CONNECTIONS_MAX = 64
IDLE_S = 3.0
RETRY_S = 0.1


class Source(Enum):
    CONTAINER = "in the ranges, or on a network of this host"
    THIS_HOST = "its resolver may send our own queries back"
    STRANGER = "gets no answer"


class Asker(NamedTuple):
    source: Source
    seen: Lookups | None
    sight: int
    """The same number for all askers that find the same names."""


@contextmanager
def listening(host: str, port: int, table: AddressTable) -> Iterator[tuple[socket.socket, socket.socket]]:
    """Yield the sockets for UDP and TCP. Raises RequestError."""
    address, family = parse_address(host), socket.AF_INET6 if ":" in host else socket.AF_INET
    with socket.socket(family, socket.SOCK_DGRAM) as udp, socket.socket(family, socket.SOCK_STREAM) as tcp:
        try:
            tcp.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            for one in udp, tcp:
                one.setblocking(False)
                one.setsockopt(socket.IPPROTO_IP, IP_FREEBIND, address in ADDED)
                one.bind((host, port))
            tcp.listen(CONNECTIONS_MAX * 2)
            if address in ADDED and all(one.interface.address != address for one in table.read()):
                put_on_loopback(table.netlink, address)
        except OSError as error:
            advice = {
                errno.EADDRINUSE: f"`ss -lntup sport = :{port}` shows the program: let it listen elsewhere",
                errno.EADDRNOTAVAIL: "give --dns-listen an address of this host, or one in 169.254.0.0/16",
            }.get(error.errno or 0, "run it as root, or with the capabilities CAP_NET_ADMIN and CAP_NET_BIND_SERVICE")
            where = format_endpoint(host, port)
            raise RequestError(f"cannot serve DNS at {where}: {error.strerror}; {advice}") from None
        yield udp, tcp


class Server:
    def __init__(self, answers: Answers, own: str, table: AddressTable, ranges: Callable[[], Sequence[Cidr]]) -> None:
        self._answers = answers
        self._upstream = Upstream(own)
        self._table = table
        self._ranges = ranges
        self._own = parse_address(own)
        self._cache: dict[tuple[bytes, bool, int], bytes | NoAnswer] = {}
        """A query without its id, whether it came over TCP, and its asker's sight → the answer without its id."""
        self._sources: dict[str, Asker] = {}
        self._sights: dict[Lookups | None, int] = {}
        self._expires_s = 0.0
        """All three are emptied then."""
        self._forwards = 0
        self._connections: dict[trio.CancelScope, None] = {}
        """The one that has been idle for longest comes first."""

    def _expire(self) -> None:
        if trio.current_time() >= self._expires_s or len(self._cache) + len(self._sources) > CACHED_MAX:
            self._cache, self._sources, self._sights, self._expires_s = {}, {}, {}, trio.current_time() + TTL_S
            self._answers.ranges = self._ranges()

    def _asker(self, sender: str) -> Asker:
        if sender not in self._sources:
            address, there = parse_address(sender.partition("%")[0]), []
            with suppress(OSError):  # in a shortage
                there = [one.interface for one in self._table.read()]
            is_managed = any(address in whole.range for whole in self._answers.ranges)
            beside = [one.address for one in there if address in one.network[0].range]
            if to_address(address).is_loopback or address in beside:
                source = Source.THIS_HOST
            else:
                source = Source.CONTAINER if is_managed or beside else Source.STRANGER
            # The machines on the network of --dns-listen find what the host finds.
            is_host = source is Source.THIS_HOST or (self._own in beside and not is_managed)
            seen = self._answers.lookups and self._answers.lookups.seen_from(address, is_host=is_host)
            self._sources[sender] = Asker(source, seen, self._sights.setdefault(seen, len(self._sights)))
        return self._sources[sender]

    def _answer(self, query: bytes, sender: str, *, over_tcp: bool) -> bytes | NoAnswer:
        source, seen, sight = self._asker(sender)
        if source is Source.STRANGER or len(query) > QUERY_BYTES_MAX:
            return NoAnswer.DROP
        key = query[2:], over_tcp, sight
        if (answer := self._cache.get(key)) is None:
            try:
                answer = self._answers.to(query, over_tcp=over_tcp, seen=seen)
            except Exception:  # no packet may end the daemon
                logger.exception("cannot answer a DNS query of %s", sender, extra={"kind": "dns"})
                answer = NoAnswer.DROP
            answer = self._cache[key] = answer if isinstance(answer, NoAnswer) else answer[2:]
        if answer is NoAnswer.FORWARD and (source is Source.THIS_HOST or self._forwards >= FORWARDS_MAX):
            return failure(query, Rcode.REFUSED if source is Source.THIS_HOST else Rcode.SERVFAIL)
        self._forwards += answer is NoAnswer.FORWARD
        return answer if isinstance(answer, NoAnswer) else query[:2] + answer

    async def _forwarded(self, query: bytes, *, over_tcp: bool) -> bytes:
        """Call it once for each FORWARD of `_answer`."""
        try:
            return await self._upstream.ask(query, over_tcp=over_tcp) or failure(query, Rcode.SERVFAIL)
        finally:
            self._forwards -= 1

    async def serve_udp(self, udp: socket.socket) -> None:
        def send(answer: bytes, client: Any) -> None:
            with suppress(OSError):  # the client asks again
                udp.sendto(answer, client)

        async def forward(query: bytes, client: Any) -> None:
            send(await self._forwarded(query, over_tcp=False), client)

        async with trio.open_nursery() as nursery:
            while True:
                await trio.lowlevel.wait_readable(udp)
                self._expire()
                until_s = time.monotonic() + TURN_S
                while time.monotonic() < until_s:
                    try:
                        query, client = udp.recvfrom(QUERY_BYTES_MAX + 1)
                    except OSError:
                        break
                    answer = self._answer(query, client[0], over_tcp=False)
                    if answer is NoAnswer.FORWARD:
                        nursery.start_soon(forward, query, client)
                    elif answer is not NoAnswer.DROP:
                        send(answer, client)

    async def serve_tcp(self, tcp: socket.socket) -> None:
        """If too many connections are open, the one that has been idle for longest makes room."""
        async with trio.open_nursery() as nursery:
            while True:
                await trio.lowlevel.wait_readable(tcp)
                try:
                    connection, client = tcp.accept()
                except OSError:  # too many open files
                    await trio.sleep(RETRY_S)
                    continue
                self._expire()
                if self._asker(client[0]).source is Source.STRANGER:
                    connection.close()
                    continue
                if len(self._connections) >= CONNECTIONS_MAX:
                    idlest = next(iter(self._connections))
                    del self._connections[idlest]
                    idlest.cancel()
                self._connections[scope := trio.CancelScope()] = None
                nursery.start_soon(self._serve_connection, connection, client[0], scope)

    async def _serve_connection(self, connection: socket.socket, sender: str, scope: trio.CancelScope) -> None:
        with connection, scope, suppress(OSError, trio.BrokenResourceError, trio.TooSlowError):
            async with trio.SocketStream(trio.socket.from_stdlib_socket(connection)) as stream:
                while True:
                    with trio.fail_after(IDLE_S):
                        query = await receive_message(stream)
                    if scope in self._connections:
                        self._connections[scope] = self._connections.pop(scope)
                    self._expire()
                    answer = self._answer(query, sender, over_tcp=True)
                    if answer is NoAnswer.DROP:
                        break
                    if answer is NoAnswer.FORWARD:
                        answer = await self._forwarded(query, over_tcp=True)
                    with trio.fail_after(IDLE_S):
                        await send_message(stream, answer)
        self._connections.pop(scope, None)
