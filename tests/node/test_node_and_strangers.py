"""A node searches for other devices also when its peer begins anew: after a reload, a rejoin or a failed commit."""

from dataclasses import replace
from pathlib import Path

import trio
import trio.testing

from ringipam import Config
from ringipam.api.host import LookAround, ToSearch
from ringipam.model.address import parse_address, parse_cidr
from ringipam.node.node import open_node

NEAR = (parse_cidr("10.32.0.0/24"),)
PRINTER = {parse_address("10.32.0.1"): "02:00:5e:00:00:01 on eth0"}


async def test_a_request_that_waits_for_a_search_goes_on_waiting_after_a_reload(tmp_path: Path) -> None:
    config = Config("10.32.0.0/24", name="host1", listen="127.0.0.1:0", data_dir=tmp_path)
    async with open_node(config) as node, trio.open_nursery() as nursery:
        await node.prime()
        wanted = await node.ask(LookAround(NEAR))
        assert isinstance(wanted, ToSearch)
        nursery.start_soon(node.allocate, "c1")
        await trio.testing.wait_all_tasks_blocked()

        await node.reconfigure(replace(config, tags=("edge",)))
        await node.prime()
        await trio.testing.wait_all_tasks_blocked()
        nursery.start_soon(node.ask, LookAround(NEAR, answers=dict.fromkeys(wanted.search, "") | PRINTER))

        assert str((await node.allocate("c1")).address) == "10.32.0.2"
        nursery.cancel_scope.cancel()
