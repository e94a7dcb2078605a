"""The DNS server on the loopback interface, in front of an upstream server that answers when the test lets it."""

from __future__ import annotations

import socket
from collections.abc import AsyncIterator
from types import SimpleNamespace

import dns.message
import dns.rcode
import dns.rrset
import pytest
import trio

from ringipam.features.dns import connection
from ringipam.features.dns.askers import Asker
from ringipam.features.dns.precedence import Precedence
from ringipam.features.dns.resolvers import NameServer
from ringipam.features.dns.server import Server
from ringipam.features.dns.upstream import receive_message, send_message
from ringipam.model.address import parse_address

LOOPBACK = "127.0.0.1"
DAY_S = 86_400


class Site:
    """Stands for `Askers`, with the one name `web`. It also plays the upstream server, which knows no name."""

    def __init__(self, port: int, upstream_port: int) -> None:
        self.port = port
        self.may_answer = trio.Event()
        self.lookups = SimpleNamespace(is_complete=True)
        self._servers = [NameServer(LOOPBACK, upstream_port)]

    def __len__(self) -> int:
        return 1

    def forget(self, ranges) -> None:
        pass

    def at(self, sender: str) -> Asker:
        names = SimpleNamespace(is_complete=True, addresses=self._addresses)
        return Asker(parse_address(sender), False, (), names, 0)

    def _addresses(self, name: str) -> list[int]:
        return [parse_address("10.32.0.7")] if name == "web" else []

    def servers_for(self, asker: Asker) -> list[NameServer]:
        return self._servers

    def in_use(self) -> list[NameServer]:
        return self._servers

    async def deny(self, stream: trio.SocketStream) -> None:
        async with stream:
            answer = dns.message.make_response(dns.message.from_wire(await receive_message(stream)))
            answer.set_rcode(dns.rcode.NXDOMAIN)
            answer.authority.append(dns.rrset.from_text(".", DAY_S, "IN", "SOA", f"a. b. 1 1800 900 604800 {DAY_S}"))
            await self.may_answer.wait()
            await send_message(stream, answer.to_wire())


@pytest.fixture
async def site(nursery: trio.Nursery) -> AsyncIterator[Site]:
    (upstream,) = await trio.open_tcp_listeners(0, host=LOOPBACK)
    with socket.create_server((LOOPBACK, 0)) as listener:
        listener.setblocking(False)
        site = Site(listener.getsockname()[1], upstream.socket.getsockname()[1])
        server = Server("ringipam.internal", site, Precedence(None), list)
        nursery.start_soon(trio.serve_listeners, site.deny, [upstream])
        nursery.start_soon(server.serve_tcp, listener)
        yield site


async def ask(stream: trio.SocketStream, *names: str) -> None:
    for name in names:
        await send_message(stream, dns.message.make_query(name, "A").to_wire())


async def next_answer(stream: trio.SocketStream) -> dns.message.Message:
    with trio.fail_after(20):
        return dns.message.from_wire(await receive_message(stream))


async def next_name(stream: trio.SocketStream) -> str:
    return (await next_answer(stream)).question[0].name.to_text(omit_final_dot=True)


async def test_our_names_pass_forwarded_questions_on_one_connection(site: Site) -> None:
    async with await trio.open_tcp_stream(LOOPBACK, site.port) as stream:
        await ask(stream, "a.example", "b.example", "web")
        await stream.send_eof()

        assert await next_name(stream) == "web"
        site.may_answer.set()
        assert {await next_name(stream), await next_name(stream)} == {"a.example", "b.example"}
        assert await stream.receive_some() == b""


async def test_a_connection_is_idle_only_while_no_question_is_open(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection, "IDLE_S", 0.3)
    async with await trio.open_tcp_stream(LOOPBACK, site.port) as stream:
        await ask(stream, "a.example")
        await trio.sleep(2 * connection.IDLE_S)
        await ask(stream, "web")

        assert await next_name(stream) == "web"
        site.may_answer.set()
        assert await next_name(stream) == "a.example"
        with trio.fail_after(20):
            assert await stream.receive_some() == b""


@pytest.mark.parametrize(("name", "lifetime_s"), [("db", 1), ("db.example", DAY_S), (".", DAY_S)])
async def test_only_the_denial_of_a_name_without_a_dot_is_shortened(site: Site, name: str, lifetime_s: int) -> None:
    site.may_answer.set()
    async with await trio.open_tcp_stream(LOOPBACK, site.port) as stream:
        await ask(stream, name)
        answer = await next_answer(stream)

    assert (answer.rcode(), answer.authority[0].ttl) == (dns.rcode.NXDOMAIN, lifetime_s)
