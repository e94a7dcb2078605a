"""A real node learns of a reboot and of other hardware, and its service is not ready while it waits."""

import select
import socket
from dataclasses import replace
from pathlib import Path

import pytest
import trio
from daemons import until_async

from ringipam import Config, daemon, open_node
from ringipam.node.environment import Environment


def is_readable(manager: trio.socket.SocketType) -> bool:
    return bool(select.select([manager], [], [], 0)[0])


async def test_a_moved_host_says_why_it_waits_and_gets_ready_with_its_first_member(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = Config("10.32.0.0/24", name="host1", listen="127.0.0.1:0", data_dir=tmp_path / "1")
    old = Environment(boot_id=lambda: "first", hardware=lambda: ("old",))
    async with open_node(first, old) as host1:
        await host1.allocate("service")
        second = replace(first, name="host2", data_dir=tmp_path / "2", peers=(host1.listening,), init="observer")
        async with open_node(second) as host2:
            await host2.allocate("probe")

    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
    new = Environment(boot_id=lambda: "second", hardware=lambda: ("new",))
    with trio.socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        await manager.bind(str(tmp_path / "notify"))
        async with open_node(first, new) as host1, trio.open_nursery() as nursery:
            nursery.start_soon(daemon._get_ready, host1)
            assert b"other network cards" in await manager.recv(4096)
            await trio.sleep(0.5)
            assert not is_readable(manager)

            async with open_node(replace(second, peers=(host1.listening,))):
                await until_async(lambda: is_readable(manager), 15)
                assert b"READY=1" in await manager.recv(4096)
                await host1.allocate("new")
            nursery.cancel_scope.cancel()
