"""The task that accepts a client serves it, and a lone request skips the loop's turns. Hang-ups and stops count."""

import socket
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from ringipam import Config, open_node
from ringipam.node.node import Node
from ringipam.node.turns import LONE_S
from ringipam.server.connection import Endpoint, Handler, Server
from ringipam.server.http import Request, Response
from ringipam.server.listener import unix_listener
from ringipam.server.surface import serve_api

GET = b"GET / HTTP/1.0\r\n\r\n"
POST = b"POST /ip/%b HTTP/1.0\r\n\r\n"


@pytest.fixture
async def node(tmp_path: Path, mock_clock: MockClock) -> AsyncIterator[Node]:
    async with open_node(Config("240.0.0.0/24", data_dir=tmp_path / "data", listen="127.0.0.1:0")) as opened:
        await opened.prime()
        await wait_all_tasks_blocked()
        await opened.leases()  # which waits for all commits
        yield opened


@asynccontextmanager
async def serving(path: Path, handler: Handler) -> AsyncIterator[tuple[Server, trio.Nursery]]:
    """Yield a server, and the nursery of its tasks."""
    server = Server()
    with unix_listener(path) as listener:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(server.serve, [Endpoint(listener, handler)])
            await wait_all_tasks_blocked()
            (task,) = nursery.child_tasks
            yield server, task.child_nurseries[0]
            nursery.cancel_scope.cancel()


def sent(path: Path, request: bytes) -> socket.socket:
    """Connect and send without letting the server run."""
    client = socket.socket(socket.AF_UNIX)
    client.connect(str(path))
    client.sendall(request)
    return client


async def answer_to(path: Path, request: bytes) -> bytes:
    with sent(path, request) as client:
        await trio.lowlevel.wait_readable(client)
        return client.recv(1000)


async def takes_a_turn(node: Node) -> bool:
    """Return whether the current task lets others run while it asks the node for its leases."""
    yields = []

    class Noting(trio.abc.Instrument):
        def after_task_step(self, task: trio.lowlevel.Task) -> None:
            yields.append(task)

    noting = Noting()
    trio.lowlevel.add_instrument(noting)
    await node.leases()
    trio.lowlevel.remove_instrument(noting)
    return bool(yields)


async def test_only_a_request_after_a_pause_skips_turns(node: Node, tmp_path: Path, mock_clock: MockClock) -> None:
    turns = []

    async def handler(request: Request) -> Response:
        turns.append(await takes_a_turn(node))
        return Response(200)

    async with serving(tmp_path / "s", handler):
        for pause_s in (2 * LONE_S, LONE_S / 2, LONE_S / 2, 2 * LONE_S):
            mock_clock.jump(pause_s)
            await answer_to(tmp_path / "s", GET)

    assert turns == [False, True, True, False]


async def test_a_lone_request_that_takes_long_lets_others_run(
    node: Node, tmp_path: Path, mock_clock: MockClock
) -> None:
    turns = []

    async def handler(request: Request) -> Response:
        turns.append(await takes_a_turn(node))
        mock_clock.jump(LONE_S)
        turns.append(await takes_a_turn(node))
        return Response(200)

    async with serving(tmp_path / "s", handler):
        await answer_to(tmp_path / "s", GET)

    assert turns == [False, True]


async def test_a_caller_of_the_library_always_lets_others_run(node: Node, mock_clock: MockClock) -> None:
    mock_clock.jump(1)

    assert await takes_a_turn(node)


async def test_a_lone_client_that_has_hung_up_gets_no_lease_and_the_next_one_does(
    node: Node, tmp_path: Path, mock_clock: MockClock
) -> None:
    """S18. The same task serves several of these clients."""
    path = tmp_path / "s"
    async with serve_api(node, path, None, "0"):
        for number in range(6):
            mock_clock.jump(2 * LONE_S)
            sent(path, POST % b"gone%d" % number).close()
            await wait_all_tasks_blocked()
            mock_clock.jump(2 * LONE_S)
            assert (await answer_to(path, POST % b"c%d" % number)).startswith(b"HTTP/1.1 200")

    assert [lease.id for lease in await node.leases()] == [f"c{number}" for number in range(6)]


async def test_waiting_requests_keep_nobody_out_and_leave_no_tasks_behind(tmp_path: Path) -> None:
    waiting, may_answer = [], trio.Event()

    async def handler(request: Request) -> Response:
        waiting.append(request)
        await may_answer.wait()
        return Response(200)

    async with serving(tmp_path / "s", handler) as (_, tasks):
        at_rest = len(tasks.child_tasks)
        with ExitStack() as clients:
            for _ in range(20):
                clients.enter_context(sent(tmp_path / "s", GET))
            await wait_all_tasks_blocked()
            assert len(waiting) == 20

            may_answer.set()
            await wait_all_tasks_blocked()

        assert len(tasks.child_tasks) == at_rest + 1, "one task stays parked"


@pytest.mark.parametrize("served_before", [0, 1, 2])
@pytest.mark.parametrize("turns", range(4))
async def test_a_server_that_has_drained_takes_no_request(tmp_path: Path, served_before: int, turns: int) -> None:
    """A client connects as the server begins to drain, while the tasks are in each state of handing over."""
    handled = []

    async def handler(request: Request) -> Response:
        handled.append(request)
        return Response(200)

    async with serving(tmp_path / "s", handler) as (server, _):
        for _ in range(served_before):
            await answer_to(tmp_path / "s", GET)
        with sent(tmp_path / "s", GET):
            for _ in range(turns):
                await trio.lowlevel.checkpoint()
            await server.drain(1)
            handled.clear()
            with sent(tmp_path / "s", GET):
                await wait_all_tasks_blocked()

    assert handled == []


async def test_a_server_stops_although_clients_keep_coming(tmp_path: Path) -> None:
    handled = []

    async def handler(request: Request) -> Response:
        handled.append(request)
        if len(handled) < 100:
            clients.enter_context(sent(tmp_path / "s", GET))
        return Response(200)

    with ExitStack() as clients:
        async with serving(tmp_path / "s", handler):
            await answer_to(tmp_path / "s", GET)

    assert len(handled) < 10
