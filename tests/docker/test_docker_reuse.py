"""A restarted or recreated container gets its address back, unless that could make a duplicate."""

import errno
from pathlib import Path

import pytest
import trio
from calls import Docker, plugin
from support.docker_api import hosting

from ringipam.model.address import parse_address
from ringipam.model.lease import Lease
from ringipam.runtimes import leases as runtime_leases
from ringipam.runtimes.docker import reuse
from ringipam.runtimes.docker.driver import Driver
from ringipam.runtimes.docker.parents import DockerParents
from ringipam.runtimes.docker.pools import PoolRequest
from ringipam.runtimes.engine import Engine
from ringipam.runtimes.leases import RuntimeLeases
from ringipam.runtimes.parents import search_nowhere

NET = "local:10.32.5.0/24"
FIRST, SECOND, THIRD, FOURTH = (f"10.32.5.{number}/24" for number in range(1, 5))


async def start_and_stop(docker: Docker, *names: str) -> None:
    """The containers get the first addresses, and release them from the last to the first. "" is no name."""
    addresses = [await (docker.address_for(name, NET) if name else docker.address(NET)) for name in names]
    for address in reversed(addresses):
        await docker.give_back(NET, address)


# ── who gets what ─────────────────────────────────────────────────────────────────────────────────


async def test_without_names_containers_get_the_resting_addresses_from_the_lowest(tmp_path: Path) -> None:
    async with plugin(tmp_path) as docker:
        await start_and_stop(docker, "", "")

        assert [await docker.address(NET) for _ in range(3)] == [FIRST, SECOND, THIRD]
        assert not any(lease.is_named for lease in await docker.leases())


@pytest.mark.parametrize("quarantine_s", [30.0, 0.0], ids=["resting", "free"])
async def test_each_name_gets_its_own_address(tmp_path: Path, quarantine_s: float) -> None:
    async with plugin(tmp_path, quarantine_s=quarantine_s) as docker:
        await start_and_stop(docker, "web", "app", "db")

        assert [await docker.address_for(name, NET) for name in ("db", "app", "web")] == [THIRD, SECOND, FIRST]


async def test_a_new_name_gets_no_resting_address_of_another_name(tmp_path: Path) -> None:
    async with plugin(tmp_path) as docker:
        await start_and_stop(docker, "app")

        assert await docker.address_for("job", NET) == SECOND
        assert await docker.address_for("app", NET) == FIRST


async def test_a_name_loses_an_address_that_another_container_has_had_since(tmp_path: Path) -> None:
    async with plugin(tmp_path) as docker:
        await start_and_stop(docker, "app")
        assert await docker.address(NET, "10.32.5.1") == FIRST
        await docker.give_back(NET, FIRST)

        assert await docker.address_for("app", NET) == SECOND


async def test_a_container_that_is_older_than_the_daemon_gets_its_address_back(tmp_path: Path) -> None:
    async with plugin(tmp_path) as docker:
        assert await docker.address_for("app", NET) == FIRST

    async with plugin(tmp_path) as docker:
        await docker.give_back(NET, FIRST)
        assert await docker.address_for("app", NET) == FIRST

        await docker.give_back(NET, FIRST)
        assert await docker.leases() == []


async def test_containers_that_start_together_get_one_resting_address_each(tmp_path: Path) -> None:
    given = []

    async def start() -> None:
        given.append(await docker.address(NET))

    async with plugin(tmp_path) as docker:
        await start_and_stop(docker, "", "", "")
        async with trio.open_nursery() as nursery:
            for _ in range(4):
                nursery.start_soon(start)

    assert sorted(given) == [FIRST, SECOND, THIRD, FOURTH]


async def test_only_the_latest_addresses_are_remembered(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reuse, "REMEMBERED_MAX", 2)
    async with plugin(tmp_path) as docker:
        await start_and_stop(docker, "web", "app", "db")

        assert [await docker.address_for(name, NET) for name in ("web", "app", "db")] == [FIRST, SECOND, FOURTH]


# ── what does not count ───────────────────────────────────────────────────────────────────────────


async def test_fixed_addresses_and_gateways_are_not_reused(tmp_path: Path) -> None:
    async with plugin(tmp_path) as docker:
        pool_id = await docker.pool_id()
        gateway = await docker.gateway(pool_id)
        fixed = await docker.address(pool_id, gateway.replace(".1/24", ".2"))
        for address in gateway, fixed:
            await docker.give_back(pool_id, address)

        assert (await docker.address(pool_id)).endswith(".3/24")


@pytest.mark.parametrize("name", ["", "app"])
async def test_no_other_network_gets_a_resting_address(tmp_path: Path, name: str) -> None:
    async with plugin(tmp_path) as docker:
        await start_and_stop(docker, name)
        assert await docker.address_for(name, f"{NET},10.32.5.0/25") == SECOND
        assert (await docker.node.allocate("c1", subnet="10.32.5.0/24")).interface == THIRD

        await docker.give_back_pool(NET)
        assert await docker.address_for(name, await docker.pool_id("10.32.5.0/24")) == FOURTH


# ── no duplicates ─────────────────────────────────────────────────────────────────────────────────


async def test_an_address_that_a_process_still_has_is_not_reused(tmp_path: Path, processes: Path) -> None:
    (processes / "4514/net").mkdir(parents=True)
    (processes / "4514/net/fib_trie").write_text("     |-- 10.32.5.1\n        /32 host LOCAL\n")
    async with plugin(tmp_path) as docker:
        await start_and_stop(docker, "", "")

        assert [await docker.address(NET) for _ in range(2)] == [SECOND, THIRD]


async def test_an_address_behind_a_veth_is_not_reused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(runtime_leases, "addresses_behind_veths", lambda: {parse_address("10.32.5.1")})
    async with plugin(tmp_path) as docker:
        await start_and_stop(docker, "app")

        assert await docker.address_for("app", NET) == SECOND


async def test_a_failed_search_counts_as_use(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail() -> set[int]:
        raise OSError(errno.EMFILE, "Too many open files")

    monkeypatch.setattr(runtime_leases, "addresses_behind_veths", fail)
    async with plugin(tmp_path) as docker:
        await start_and_stop(docker, "app")

        assert await docker.address_for("app", NET) == SECOND


@pytest.mark.parametrize("is_block", [False, True], ids=["named subnet", "block"])
@pytest.mark.parametrize(
    ("network_driver", "sees_processes", "is_reused"),
    [("bridge", False, True), ("macvlan", True, True), ("macvlan", False, False), (None, False, False)],
)
async def test_a_daemon_that_sees_no_processes_reuses_an_address_only_on_what_docker_calls_a_bridge(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    processes: Path,
    is_block: bool,
    network_driver: str | None,
    sees_processes: bool,
    is_reused: bool,
) -> None:
    """Without a `network_driver`, Docker's API does not answer, as while Docker starts."""
    (processes / ("1" if sees_processes else "4514")).mkdir(parents=True)
    monkeypatch.setattr(reuse, "PROC", processes)
    async with hosting(tmp_path) as host:
        api = host.api.path if network_driver else tmp_path / "silent.sock"
        driver = Driver(host.node, DockerParents(Engine(api), ("ringipam",), search_nowhere))
        pool = await driver.request_pool(PoolRequest("local", "" if is_block else "10.32.5.0/24", "", None, v6=False))
        host.api.networks[1]["Driver"] = network_driver
        host.api.networks[1]["IPAM"]["Config"] = [{"Subnet": str(pool.subnet)}]
        first = await driver.request_address(str(pool))
        await driver.release_address(str(pool), first.partition("/")[0])

        second = await driver.request_address(str(pool))

    assert (second == first) == is_reused


async def test_an_address_is_not_reused_before_its_release_is_answered(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    released, may_answer, release = trio.Event(), trio.Event(), RuntimeLeases.release

    async def release_slowly(leases: RuntimeLeases, lease: Lease) -> None:
        await release(leases, lease)
        released.set()
        await may_answer.wait()

    monkeypatch.setattr(RuntimeLeases, "release", release_slowly)
    async with plugin(tmp_path) as docker:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(start_and_stop, docker, "")
            await released.wait()
            assert await docker.address(NET) == SECOND
            may_answer.set()

        assert await docker.address(NET) == FIRST


@pytest.mark.parametrize("is_noted", [False, True], ids=["from before the start", "unanswered"])
async def test_an_address_whose_release_docker_may_repeat_is_not_reused(tmp_path: Path, is_noted: bool) -> None:
    async with plugin(tmp_path) as docker:
        assert await docker.address_for("app", NET) == FIRST
        [lease] = await docker.leases()
    if is_noted:
        (tmp_path / f"ringipam.sock.releasing.10.32.5.1@{lease.lease}").touch()

    async with plugin(tmp_path) as docker:
        await docker.node.release("10.32.5.1")  # by an operator, or the reconciler
        assert await docker.address_for("app", NET) == SECOND

        await docker.give_back(NET, FIRST)
        assert [lease.interface for lease in await docker.leases()] == [SECOND]
