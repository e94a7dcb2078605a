"""What programs of release 0.1 say of two ranges, an IPv4 one and an IPv6 one, means the same with one ring."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio

from ringipam import Config, Node, OutOfRangeError, RequestError, open_dual_stack, open_node
from ringipam.api.host import LookAround
from ringipam.cli import views
from ringipam.model.address import parse_cidr

TWO = {"iprange": "10.32.0.0/16", "iprange6": "fd00:32::/48"}


@asynccontextmanager
async def two_hosts(directory: Path) -> AsyncIterator[tuple[Node, Node]]:
    def config(name: str, **settings: Any) -> Config:
        return Config(**TWO, name=name, data_dir=directory / name, listen="127.0.0.1:0", insecure=True, **settings)

    async with open_dual_stack(config("h1")) as first:
        await first.prime()
        async with open_dual_stack(config("h2", peers=(first.listening,))) as second:
            await second.allocate("c2")
            yield first, second


async def test_a_host_leaves_both_ranges_at_once(tmp_path: Path) -> None:
    async with two_hosts(tmp_path) as (_, second):
        done = await second.leave(drop_leases=True)

    assert done["heirs"].keys() == {"h1"}
    assert done["ipv6"] == {"heirs": {}}


async def test_a_host_is_removed_from_both_ranges_at_once(tmp_path: Path) -> None:
    async with two_hosts(tmp_path) as (first, _):
        plan = await first.remove_peers("h2", dry_run=True)
        peers = await first.peers(family=6)

    assert [peer["name"] for peer in peers["peers"]] == ["h2"]
    assert len(plan["would_remove"]) == 1
    assert (plan["ipv6"]["would_remove"], plan["ipv6"]["would_take"], plan["ipv6"]["must_answer"]) == ([], 0, [])


async def test_the_ranges_of_one_family_are_shown_on_any_host(tmp_path: Path) -> None:
    config = Config(iprange=("10.32.0.0/16", "fd00:32::/48"), data_dir=tmp_path, listen="127.0.0.1:0")
    async with open_node(config) as node:
        await node.prime()
        whole, second = await node.ring(), await node.ring(family=6)
        status = await node.status()

    assert (whole["universe"], second["universe"], status["universe"]) == (
        "10.32.0.0/16",
        "fd00:32::/48",
        "10.32.0.0/16",
    )
    assert [token for token in whole["tokens"] if ":" in token["first"]] == second["tokens"]
    assert "ipv6" not in status


async def test_a_family_without_a_range_is_refused(tmp_path: Path) -> None:
    async with open_node(Config(iprange="10.32.0.0/16", data_dir=tmp_path, listen="127.0.0.1:0")) as node:
        with pytest.raises(OutOfRangeError, match="no IPv6 range"):
            await node.ring(family=6)


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"iprange6": "10.48.0.0/16"}, "--iprange6 is an IPv6 range"),
        ({"subnet6": "fd00:32::/64"}, "--subnet6 needs --iprange6"),
        ({"iprange6": "fd00:32::/48", "subnet6": "fd00:33::/64"}, "does not lie inside --iprange6"),
    ],
)
def test_wrong_old_settings_are_refused(tmp_path: Path, settings: dict[str, str], message: str) -> None:
    with pytest.raises(RequestError, match=message):
        Config(iprange="10.32.0.0/16", data_dir=tmp_path, **settings)


async def test_a_program_can_open_a_node_for_each_family(tmp_path: Path) -> None:
    exclude = ("10.32.0.1", "fd00:32::1")
    config = Config(**TWO, subnet6="fd00:32::/64", exclude=exclude, data_dir=tmp_path, listen="127.0.0.1:0")

    async with open_node(config.of_family(4)) as first, open_node(config.of_family(6)) as second:
        with trio.fail_after(20):
            assert (await first.allocate("c1")).interface == "10.32.0.2/16"
            assert (await second.allocate("c1")).interface == "fd00:32::2/64"


async def test_the_tables_of_commands_show_both_ranges(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    async with open_node(Config(**TWO, data_dir=tmp_path, listen="127.0.0.1:0")) as node:
        lease = await node.allocate("c1", TWO["iprange6"])
        await node.ask(LookAround((parse_cidr("fd00:32::/64"),), (), {}, {lease.at + 1: "02:00:5e:10:00:01 on eth0"}))

        views._conflicts(await node.conflicts())
        views._ring(await node.ring())
        views._status(await node.status())

    starts = [line.split()[:2] for line in capsys.readouterr().out.splitlines()]
    assert ["fd00:32::2", "fd00:32::2"] in starts
    assert ["fd00:32::", "fd00:32:0:ffff:ffff:ffff:ffff:ffff"] in starts
    assert ["leases", "1"] in starts
