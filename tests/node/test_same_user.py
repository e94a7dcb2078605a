"""Without credentials, only processes of the same user or of root get a link."""

import logging
import socket
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from math import inf

import pytest
import trio

from ringipam.core.events import DialFailed, LinkUp
from ringipam.core.wire.codec import frame
from ringipam.core.wire.links import Hello
from ringipam.kernel.sockets import Owner, owner_of
from ringipam.model.address import parse_cidr
from ringipam.model.hostport import format_endpoint
from ringipam.node.ratelimit import RateLimitedLog
from ringipam.node.transport import Transport, bound_to, open_listeners

NOBODY = 65534
FIRST_FRAME = frame(Hello(6, 7, "other.77c1", (parse_cidr("10.0.0.0/8"),), "", ":6783", 1, False, 1)).hex()
PROCESS = """
import encodings.idna, os, socket, sys  # another user may not be able to read this Python
os.setuid(int(sys.argv[1]))
if len(sys.argv) > 2:
    connection = socket.create_connection((sys.argv[2], int(sys.argv[3])))
    connection.sendall(bytes.fromhex(sys.argv[4]))
    print(flush=True)
else:
    server = socket.create_server(("127.0.0.1", 0))
    print(server.getsockname()[1], flush=True)
    connection, _ = server.accept()
sys.stdin.read()
"""
CHECK_AS_NOBODY = """
import os, sys, trio
from ringipam.node.same_user import check_user
async def check():
    os.setuid(65534)
    sock = trio.socket.socket()
    await sock.connect(("127.0.0.1", int(sys.argv[1])))
    await check_user(sock, server=False)
trio.run(check)
"""


@contextmanager
def process_of(user: int, *target: object) -> Iterator[str]:
    """It sends bytes to a host and port, or listens on the port that is yielded."""
    command = [sys.executable, "-c", PROCESS, str(user), *map(str, target)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process.stdout.readline().strip()
        finally:
            process.kill()


class Node:
    def __init__(self, listener: trio.SocketListener, *, insecure: bool) -> None:
        self.at = bound_to(listener)
        log = RateLimitedLog(logging.getLogger("ringipam"))
        self.transport = Transport([listener], lambda: None, log, insecure=insecure)
        self.sender, self.events = trio.open_memory_channel[object](inf)


@asynccontextmanager
async def node(host: str = "127.0.0.1", *, insecure: bool = False) -> AsyncIterator[Node]:
    (listener,) = await open_listeners(format_endpoint(host, 0))
    with trio.fail_after(30):
        async with listener, trio.open_nursery() as nursery:
            started = Node(listener, insecure=insecure)
            await nursery.start(started.transport.run, started.sender.send_nowait)
            yield started
            nursery.cancel_scope.cancel()


@pytest.mark.root
@pytest.mark.parametrize("host", ["127.0.0.1", "::1"])
async def test_a_caller_of_another_user_gets_no_link(host: str, caplog: pytest.LogCaptureFixture) -> None:
    async with node(host) as ours:
        with process_of(NOBODY, *ours.at, FIRST_FRAME):
            while "a process of another user (65534)" not in caplog.text:
                await trio.sleep(0.01)
        assert ours.events.statistics().current_buffer_used == 0

        with process_of(0, *ours.at, FIRST_FRAME):
            assert isinstance(await ours.events.receive(), LinkUp)


@pytest.mark.root
@pytest.mark.parametrize("insecure", [False, True])
async def test_another_user_on_the_port_of_a_peer_gets_a_link_only_if_insecure(insecure: bool) -> None:
    async with node(insecure=insecure) as ours:
        with process_of(NOBODY) as port:
            ours.transport.dial(f"127.0.0.1:{port}")
            event = await ours.events.receive()

    assert isinstance(event, LinkUp if insecure else DialFailed)
    assert insecure or "give both the same --password-file" in event.reason


@pytest.mark.root
def test_a_node_of_another_user_takes_root() -> None:
    with process_of(0) as port:
        subprocess.run([sys.executable, "-c", CHECK_AS_NOBODY, port], check=True, timeout=60)


def test_a_socket_without_a_process_has_no_user_and_a_listener_is_no_connection() -> None:
    """The kernel would name root for the first."""
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
        ends = client.getsockname(), server.getsockname()
        assert owner_of(socket.AF_INET, *reversed(ends)) == Owner(None)
        assert owner_of(socket.AF_INET, ends[1], ("198.51.100.7", ends[0][1])) is None

        assert owner_of(socket.AF_INET, *ends).user is not None
        client.close()
        assert owner_of(socket.AF_INET, *ends) == Owner(None)
