"""Passes queries on to other name servers, unchanged.

A server that lets a query wait, and answers no other meanwhile, is silent. It is asked last until it answers a probe.
"""

import os
import socket
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress

import trio

from ringipam.features.dns.resolvers import NameServer
from ringipam.features.dns.wire import HEADER_BYTES, NOTIMP, REFUSED, ROOT_SERVERS, SERVFAIL, TCP_BYTES

WAIT_S = 1.5
"""After this time the next server is asked, too."""
TOTAL_S = 4.5
"""Clients give up after 5 s."""
PROBE_S = 1.0
FAILURES = SERVFAIL, NOTIMP, REFUSED
"""Another server may know more."""


class Upstream:
    def __init__(self, in_use: Callable[[], Collection[NameServer]]) -> None:
        self._in_use = in_use
        self._silent: set[NameServer] = set()
        self._heard_s: dict[NameServer, float] = {}
        self._has_silent = trio.Event()

    def warnings(self) -> list[str]:
        silent = sorted(self._silent.intersection(self._in_use()))
        if silent and self._silent.issuperset(self._in_use()):
            return [f"no name server answers ({', '.join(map(str, silent))}), so containers find no outside name"]
        return [f"the name server {server} does not answer, so DNS asks it last" for server in silent]

    async def ask(self, query: bytes, servers: Sequence[NameServer], *, over_tcp: bool) -> bytes | None:
        """Return the first answer that is no failure, or None."""
        found: list[bytes] = []

        async def ask_one(server: NameServer, failed: trio.Event) -> None:
            answer = await self._answer_of(server, query, over_tcp=over_tcp)
            if len(answer) >= HEADER_BYTES and answer[3] & 0x0F not in FAILURES:
                found.append(answer)
                nursery.cancel_scope.cancel()
            failed.set()

        with trio.move_on_after(TOTAL_S):
            async with trio.open_nursery() as nursery:
                for server in sorted(servers, key=self._silent.__contains__):
                    asked_s = trio.current_time()
                    failed = trio.Event()
                    nursery.start_soon(ask_one, server, failed)
                    with trio.move_on_after(WAIT_S):
                        await failed.wait()
                    if not (found or over_tcp) and self._heard_s.get(server, 0.0) < asked_s:
                        self._silent.add(server)
                        self._has_silent.set()
        return found[0] if found else None

    async def keep_probing(self) -> None:
        while True:
            await self._has_silent.wait()
            with trio.move_on_after(WAIT_S):
                async with trio.open_nursery() as nursery:
                    for server in self._silent:
                        nursery.start_soon(self._answer_of, server, os.urandom(2) + ROOT_SERVERS)
            await trio.sleep(PROBE_S)
            self._silent.intersection_update(self._in_use())
            if not self._silent:
                self._has_silent = trio.Event()

    async def _answer_of(self, server: NameServer, query: bytes, over_tcp: bool = False) -> bytes:
        """Return nothing if the server cannot be reached."""
        with suppress(OSError, trio.BrokenResourceError):
            answer = await (_by_tcp if over_tcp else _by_udp)(server, query)
            self._heard_s[server] = trio.current_time()
            self._silent.discard(server)
            return answer
        return b""


async def _connected(server: NameServer, kind: socket.SocketKind) -> trio.socket.SocketType:
    """Each query has a socket of its own, so that nobody can guess its port."""
    family, *_, address = socket.getaddrinfo(*server, type=kind, flags=socket.AI_NUMERICHOST)[0]
    opened = trio.socket.socket(family, kind)
    try:
        await opened.connect(address)
    except BaseException:
        opened.close()
        raise
    return opened


async def _by_udp(server: NameServer, query: bytes) -> bytes:
    with await _connected(server, socket.SOCK_DGRAM) as opened:
        await opened.send(query)
        while True:
            answer = await opened.recv(TCP_BYTES)
            if answer[:2] == query[:2]:  # the same id
                return answer


async def _by_tcp(server: NameServer, query: bytes) -> bytes:
    async with trio.SocketStream(await _connected(server, socket.SOCK_STREAM)) as stream:
        await send_message(stream, query)
        return await receive_message(stream)


async def send_message(stream: trio.SocketStream, message: bytes) -> None:
    await stream.send_all(len(message).to_bytes(2) + message)


async def receive_message(stream: trio.SocketStream) -> bytes:
    """Raises BrokenResourceError, also if the stream ends."""
    return await _receive(stream, int.from_bytes(await _receive(stream, 2)))


async def _receive(stream: trio.SocketStream, size: int) -> bytes:
    data = bytearray()
    while len(data) < size:
        if not (more := await stream.receive_some(size - len(data))):
            raise trio.BrokenResourceError
        data += more
    return bytes(data)
