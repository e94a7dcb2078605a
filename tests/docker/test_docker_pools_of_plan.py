"""A network of Docker gets its subnet from a pool of the address plan (`--ipam-opt pool=NAME`)."""

from pathlib import Path
from typing import Any

import pytest
from calls import Docker, plugin

from ringipam.api.leases import LeaseList, Leases
from ringipam.model.address import parse_cidr

PLAN = {"pool": {"pods": {"cidr": "10.32.4.0/24", "gateway": "10.32.4.254"}}}


async def pool(docker: Docker, cidr: str = "", **options: str) -> dict[str, Any]:
    fields = {"AddressSpace": "local", "Pool": cidr, "SubPool": "", "Options": options, "V6": False}
    return await docker.call("RequestPool", fields)


async def test_a_network_gets_the_subnet_and_the_gateway_of_its_pool(tmp_path: Path) -> None:
    async with plugin(tmp_path) as docker:
        await docker.node.apply(PLAN)

        found = await pool(docker, pool="pods")

        assert found["Pool"] == "10.32.4.0/24"
        assert await docker.gateway(found["PoolID"]) == "10.32.4.254/24"
        assert await docker.address(found["PoolID"]) == "10.32.4.1/24"


async def test_an_unknown_pool_or_one_beside_a_subnet_is_refused(tmp_path: Path) -> None:
    async with plugin(tmp_path) as docker:
        await docker.node.apply(PLAN)

        assert "there is no pool 'pots'" in (await pool(docker, pool="pots"))["Err"]
        assert "not both" in (await pool(docker, "10.32.5.0/24", pool="pods"))["Err"]
        assert await docker.leases() == []


async def test_a_pool_that_is_leased_as_a_block_is_refused(tmp_path: Path) -> None:
    async with plugin(tmp_path) as docker:
        await docker.node.apply({"pool": {"pods": {"cidr": "10.32.4.0/24"}}})
        await docker.node.allocate("net", pool="pods", block=24)

        assert "lies in the block" in (await pool(docker, pool="pods"))["Err"]


async def test_a_pool_is_refused_while_its_lease_as_a_block_is_still_being_restored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with plugin(tmp_path) as docker:
        await docker.node.apply({"pool": {"pods": {"cidr": "10.32.4.0/24"}}})
        await docker.node.allocate("net", pool="pods", block=24)
        ask, early = docker.node.ask, [LeaseList((), recovering=True)] * 2

        async def recovering(verb):
            return early.pop() if early and isinstance(verb, Leases) else await ask(verb)

        monkeypatch.setattr(docker.node, "ask", recovering)

        assert "lies in the block" in (await pool(docker, pool="pods"))["Err"]


async def test_a_block_is_wholly_free_even_if_it_is_as_large_as_the_range(tmp_path: Path) -> None:
    async with plugin(tmp_path, "10.32.0.0/24", exclude=("10.32.0.9/32",)) as docker:
        assert "no free block" in (await docker.pool("0.0.0.0/24"))["Err"]


async def test_docker_gets_an_end_where_it_asks_for_a_pool_again_and_again(tmp_path: Path) -> None:
    """It does so if a route overlaps the subnet. Those that it has taken or released do not count."""
    async with plugin(tmp_path) as docker:
        await docker.node.apply(PLAN)
        for _ in range(40):
            await docker.give_back_pool((await pool(docker, pool="pods"))["PoolID"])
        for _ in range(40):
            await docker.gateway((await pool(docker, pool="pods"))["PoolID"])

        answers = [await pool(docker, pool="pods") for _ in range(33)]

        assert ["Err" in one for one in answers] == [False] * 32 + [True]
        assert "name it with --subnet 10.32.4.0/24 instead" in answers[-1]["Err"]


async def test_a_block_comes_from_the_next_range_if_the_first_is_for_devices(tmp_path: Path) -> None:
    async with plugin(tmp_path, ("10.32.0.0/24", "10.33.0.0/16")) as docker:
        await docker.node.apply({"pool": {"devices": {"cidr": "10.32.0.0/24", "managed": False}}})

        assert (await pool(docker))["Pool"].startswith("10.33.")


@pytest.mark.parametrize(("low", "high"), [("10.1.0.0/16", "10.2.0.0/16"), ("fd00:1::/48", "fd00:2::/48")])
async def test_a_network_without_a_subnet_avoids_a_range_that_a_pool_covers(
    tmp_path: Path, low: str, high: str
) -> None:
    async with plugin(tmp_path, (low, high, "10.3.0.0/16")) as docker:
        await docker.node.apply({"pool": {"storage": {"cidr": low}}})

        fields = {"AddressSpace": "local", "Pool": "", "SubPool": "", "Options": {}, "V6": ":" in low}
        found = await docker.call("RequestPool", fields)

        assert parse_cidr(high).range.covers(parse_cidr(found["Pool"]).range)
