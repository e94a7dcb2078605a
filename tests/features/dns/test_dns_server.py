"""The DNS server on the loopback interface, in front of an upstream server that answers when the test lets it."""

import socket
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from types import SimpleNamespace

import dns.message
import dns.rcode
import dns.rrset
import pytest
import trio
import trio.testing

from ringipam.features.dns import connection
from ringipam.features.dns.askers import Asker
from ringipam.features.dns.precedence import Precedence
from ringipam.features.dns.resolvers import NameServer
from ringipam.features.dns.server import Server
from ringipam.features.dns.shares import Turns
from ringipam.features.dns.upstream import receive_message, send_message
from ringipam.model.address import parse_address

LOOPBACK = "127.0.0.1"
DAY_S = 86_400


class Site:
    """Stands for `Askers`, with the one name `web`. It also plays the upstream server, which knows no name.

    It never answers for names under `dead`.
    """

    def __init__(self, port: int, upstream_port: int) -> None:
        self.port = port
        self.may_answer = trio.Event()
        self.dead = 0
        self.lookups = SimpleNamespace(is_complete=True)
        self._servers = [NameServer(LOOPBACK, upstream_port)]

    def __len__(self) -> int:
        return 1

    def forget(self, ranges) -> None:
        pass

    def follow_containers(self) -> None:
        pass

    def at(self, sender: str) -> Asker:
        names = SimpleNamespace(is_complete=True, addresses=self._addresses, is_hidden=lambda name: False)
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
            if answer.question[0].name.to_text().endswith(".dead."):
                self.dead += 1
                await trio.sleep_forever()
            answer.set_rcode(dns.rcode.NXDOMAIN)
            answer.authority.append(dns.rrset.from_text(".", DAY_S, "IN", "SOA", f"a. b. 1 1800 900 604800 {DAY_S}"))
            await self.may_answer.wait()
            await send_message(stream, answer.to_wire())


@pytest.fixture
async def site(nursery: trio.Nursery, request, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Site]:
    for limit, value in getattr(request, "param", {}).items():
        monkeypatch.setattr(f"ringipam.features.dns.server.{limit}", value)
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


async def connect_from(source: str, site: Site) -> trio.SocketStream:
    return await trio.open_tcp_stream(LOOPBACK, site.port, local_address=source)


@pytest.mark.parametrize("site", [{"FORWARDS_MAX": 8, "WAITING_MAX": 32}], indirect=True)
async def test_unanswered_questions_of_some_askers_leave_room_for_another(site: Site) -> None:
    site.may_answer.set()
    async with AsyncExitStack() as stack:
        for source in ("127.0.0.2", "127.0.0.3"):
            crawler = await stack.enter_async_context(await connect_from(source, site))
            await ask(crawler, *(f"{number}.dead" for number in range(40)), "web")
            while await next_name(crawler) != "web":
                pass
        shop = await stack.enter_async_context(await connect_from(LOOPBACK, site))
        await ask(shop, *(f"{number}.example" for number in range(3)))

        assert [(await next_answer(shop)).rcode() for _ in range(3)] == [dns.rcode.NXDOMAIN] * 3
        assert site.dead <= 6


@pytest.mark.parametrize("site", [{"CONNECTIONS_MAX": 4}], indirect=True)
async def test_an_asker_with_many_connections_loses_its_own(site: Site) -> None:
    async with AsyncExitStack() as stack:
        shop = await stack.enter_async_context(await connect_from(LOOPBACK, site))
        await ask(shop, "a.example")
        for _ in range(8):
            crawler = await stack.enter_async_context(await connect_from("127.0.0.2", site))
            await ask(crawler, "web")
            assert await next_name(crawler) == "web"
        site.may_answer.set()

        assert await next_name(shop) == "a.example"


async def test_greedy_askers_get_equal_shares_and_give_all_back(autojump_clock: trio.testing.MockClock) -> None:
    turns, held = Turns(256), Counter()

    async def forward(asker: int) -> None:
        with trio.move_on_after(4.5):
            async with turns.place(asker):
                held[asker] += 1
                with trio.CancelScope(shield=True):
                    await trio.sleep(1)
                held[asker] -= 1

    async with trio.open_nursery() as nursery:
        for asker in range(3):
            for _ in range(600):
                nursery.start_soon(forward, asker)
            await trio.sleep(0.1)
        await trio.sleep(3)
        assert all(60 <= count <= 68 for count in held.values()), held

    async with trio.open_nursery() as nursery:
        for _ in range(200):
            nursery.start_soon(forward, 9)
        await trio.sleep(0.5)
        assert held[9] == 128
