"""The DNS server: its loops over the sockets, the cache, and the limits.

Most questions are answered in the turn in which they are read. One that waits, for an upstream server or for the names
after a start, gets a task, also over TCP. Before a stop the server reads no more, and finishes those tasks: what is
still in the sockets is for the next daemon.

Each limit is divided among the askers (shares.py), so one guest cannot take the server from the others.
"""

import socket
import time
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

import trio

from ringipam.features.dns.answers import Answers, NoAnswer
from ringipam.features.dns.askers import Asker, Askers
from ringipam.features.dns.connection import Connection
from ringipam.features.dns.precedence import Precedence
from ringipam.features.dns.resolvers import PROXY, NameServer
from ringipam.features.dns.shares import Shares, Turns
from ringipam.features.dns.upstream import TOTAL_S, Upstream
from ringipam.features.dns.wire import (
    HEADER,
    QR,
    QUERY_BYTES_MAX,
    REFUSED,
    SERVFAIL,
    TTL_S,
    Reply,
    failure,
    has_loopback,
    is_query,
    read_question,
    with_brief_denial,
)
from ringipam.forks import hide_from_children
from ringipam.host.upkeep import logger
from ringipam.model.address import Cidr, address_text

TURN_S = 0.0002
"""After this time other tasks get their turn. An allocation needs several turns."""
CACHED_MAX = 20_000
FORWARDS_MAX = 256
WAITING_MAX = 4_096
"""Of all questions that have a task."""
CONNECTIONS_MAX = 64
RETRY_S = 0.1
NAMES_S = 3.0
"""How long a question waits for the names after a start."""
LOOK_S = 0.05
FINISH_S = 1.0


class Server:
    def __init__(
        self, domain: str, askers: Askers, precedence: Precedence, ranges: Callable[[], Sequence[Cidr]]
    ) -> None:
        self.upstream = Upstream(askers.in_use)
        self._answers = Answers(domain)
        self._askers = askers
        self._precedence = precedence
        self._ranges = ranges
        self._cache: dict[tuple[bytes, bool, int], Reply | NoAnswer] = {}
        """A query without its id, whether it came over TCP, and its asker's sight → the answer."""
        self._expires_s = 0.0
        self._was_complete = False
        self._waiting = Shares(WAITING_MAX)
        self._reading = trio.CancelScope(), trio.CancelScope()
        self._forwarding = Turns(FORWARDS_MAX)
        self._connections: dict[trio.CancelScope, str] = {}
        """Each with its sender. The one that has been idle for longest comes first."""

    async def finish(self) -> None:
        """Take no more questions, and answer those that were taken."""
        for scope in self._reading:
            scope.cancel()
        with trio.move_on_after(FINISH_S):
            while self._waiting.taken:
                await trio.sleep(LOOK_S)

    def _expire(self) -> None:
        """What was found while names were missing lasts only for a moment."""
        now_s = time.monotonic()
        lookups = self._askers.lookups
        is_complete = lookups is not None and lookups.is_complete
        is_full = len(self._cache) + len(self._askers) > CACHED_MAX
        if now_s >= self._expires_s or is_full or is_complete != self._was_complete:
            self._cache, self._was_complete = {}, is_complete
            self._expires_s = now_s + (TTL_S if is_complete else LOOK_S)
            self._answers.ranges = self._ranges()
            self._askers.forget(self._answers.ranges)
        self._askers.follow_containers()

    def _at_once(self, query: bytes, asker: Asker, *, over_tcp: bool) -> bytes | NoAnswer:
        key = query[2:], over_tcp, asker.sight
        if (answer := self._cache.get(key)) is None:
            try:
                found = self._answers.to(query, asker.seen, over_tcp=over_tcp)
            except Exception:  # no packet may end the daemon
                logger.exception("cannot answer a DNS query of %s", address_text(asker.address), extra={"kind": "dns"})
                return query[:2] + HEADER.pack(QR | SERVFAIL, 0, 0, 0, 0)
            if isinstance(found, bytes):
                return found
            answer = self._cache[key] = found
        return answer if isinstance(answer, NoAnswer) else answer.to(query)

    async def _at_last(self, query: bytes, sender: str, asker: Asker, why: NoAnswer, *, over_tcp: bool) -> bytes:
        answer: bytes | NoAnswer = why
        with trio.move_on_after(NAMES_S):
            while answer is NoAnswer.LATER:
                await trio.sleep(LOOK_S)
                self._expire()
                if (known := self._askers.at(sender)) is None:  # what it saw before may be another's by now
                    break
                asker = known
                answer = self._at_once(query, asker, over_tcp=over_tcp)
        if isinstance(answer, bytes):
            return answer
        if answer is NoAnswer.LATER:  # programs try again after a failure, but believe that there is no such name
            return failure(query, SERVFAIL)
        if not (servers := self._askers.servers_for(asker)):
            return failure(query, REFUSED if asker.is_this_host else SERVFAIL)
        with trio.move_on_after(TOTAL_S):
            async with self._forwarding.place(asker.address):
                if forwarded := await self._forwarded(query, servers, over_tcp=over_tcp):
                    return with_brief_denial(forwarded) if _is_short_name(query) else forwarded
        return failure(query, SERVFAIL)

    async def _forwarded(self, query: bytes, servers: list[NameServer], *, over_tcp: bool) -> bytes | None:
        """systemd-resolved answers from /etc/hosts, where the host's name may be 127.0.1.1. It also keeps names
        without a dot from its servers. Containers get the answers of those servers instead."""
        ask = partial(self.upstream.ask, query, over_tcp=over_tcp)
        if NameServer(PROXY) not in servers:
            return await ask(servers)
        if (question := read_question(query)) and "." in question.name:
            answer = await ask(servers)
            if answer is None or not has_loopback(answer):
                return answer
        return await ask(self._askers.for_the_host())

    async def serve_udp(self, udp: socket.socket) -> None:
        def send(answer: bytes, client: Any) -> None:
            with suppress(OSError):  # the client asks again
                udp.sendto(answer, client)

        async def answer_later(query: bytes, client: Any, asker: Asker, why: NoAnswer) -> None:
            try:
                send(await self._at_last(query, client[0], asker, why, over_tcp=False), client)
            finally:
                self._waiting.give_back(asker.address)

        def take_turn() -> None:
            self._expire()
            until_s = time.monotonic() + TURN_S
            while True:
                try:
                    query, client = udp.recvfrom(QUERY_BYTES_MAX + 1)
                except OSError:
                    return
                if is_query(query) and (asker := self._askers.at(client[0])) is not None:
                    answer = self._at_once(query, asker, over_tcp=False)
                    if isinstance(answer, bytes):
                        send(answer, client)
                    elif not self._waiting.has_room(asker.address):
                        send(failure(query, SERVFAIL), client)
                    else:
                        self._waiting.take(asker.address)
                        nursery.start_soon(answer_later, query, client, asker, answer)
                if time.monotonic() >= until_s:
                    return

        async with trio.open_nursery() as nursery:
            with self._reading[0]:
                while True:
                    await trio.lowlevel.wait_readable(udp)
                    await self._precedence.let_pass()
                    take_turn()

    async def serve_tcp(self, tcp: socket.socket) -> None:
        async with trio.open_nursery() as nursery:
            with self._reading[1]:
                while True:
                    await trio.lowlevel.wait_readable(tcp)
                    try:
                        connection, client = tcp.accept()
                    except OSError:  # too many open files
                        await trio.sleep(RETRY_S)
                    else:
                        self._admit(hide_from_children(connection), client[0], nursery)

    def _admit(self, connection: socket.socket, sender: str, nursery: trio.Nursery) -> None:
        """If too many connections are open, the sender that has the most loses its idlest one."""
        self._expire()
        if self._askers.at(sender) is None:
            connection.close()
            return
        if len(self._connections) >= CONNECTIONS_MAX:
            counts = Counter(self._connections.values())
            idlest = max(self._connections, key=lambda scope: counts[self._connections[scope]])
            del self._connections[idlest]
            idlest.cancel()
        scope = trio.CancelScope()
        self._connections[scope] = sender
        nursery.start_soon(self._serve_connection, connection, sender, scope)

    async def _serve_connection(self, accepted: socket.socket, sender: str, scope: trio.CancelScope) -> None:
        with accepted, scope, suppress(OSError):
            async with trio.SocketStream(trio.socket.from_stdlib_socket(accepted)) as stream:
                await self._answer_all(Connection(stream, scope), sender, scope)
        self._connections.pop(scope, None)

    async def _answer_all(self, connection: Connection, sender: str, scope: trio.CancelScope) -> None:
        async def answer_later(query: bytes, asker: Asker, why: NoAnswer) -> None:
            try:
                await connection.send(await self._at_last(query, sender, asker, why, over_tcp=True))
            finally:
                self._waiting.give_back(asker.address)

        async with trio.open_nursery() as nursery:
            while True:
                query = await connection.receive()
                if not is_query(query):
                    break
                if scope in self._connections:
                    self._connections[scope] = self._connections.pop(scope)
                self._expire()
                if (asker := self._askers.at(sender)) is None:
                    break
                answer = self._at_once(query, asker, over_tcp=True)
                if isinstance(answer, bytes):
                    await self._send_at_once(connection, asker, answer)
                elif not self._waiting.has_room(asker.address):
                    await self._send_at_once(connection, asker, failure(query, SERVFAIL))
                else:
                    self._waiting.take(asker.address)
                    nursery.start_soon(answer_later, query, asker, answer)

    async def _send_at_once(self, connection: Connection, asker: Asker, answer: bytes) -> None:
        """A stop waits for this answer, too."""
        self._waiting.take(asker.address)
        try:
            await connection.send(answer)
        finally:
            self._waiting.give_back(asker.address)


def _is_short_name(query: bytes) -> bool:
    """Whether the name has no dot, so that a container may get it at any moment."""
    question = read_question(query)
    return question is not None and question.name != "" and "." not in question.name
