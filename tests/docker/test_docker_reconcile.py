"""Tests of the comparison with Docker's API: what is released, kept and claimed.

A fake API replays the answers of a real engine. A real one would need a swarm, a failing disk, or an exact moment. The
tests with a real dockerd are in the other files of this folder.
"""

import logging
from pathlib import Path

import pytest
import trio
from support.docker_api import BUILT_IN, GATEWAY, NET, NETWORK, endpoint, hosting, http

from ringipam.errors import NoSpaceError
from ringipam.runtimes.apiclient import ApiError
from ringipam.runtimes.docker import reconciler as reconciler_module
from ringipam.runtimes.docker.driver import OFFERS_MAX
from ringipam.runtimes.docker.pools import PoolRequest
from ringipam.runtimes.engine import Snapshot

# ── what is released, kept and claimed ────────────────────────────────────────────────────────────


@pytest.mark.usefixtures("no_grace")
async def test_what_docker_has_forgotten_is_freed_and_what_it_has_is_kept(tmp_path: Path) -> None:
    async with hosting(tmp_path) as host:
        await host.gateway()
        listed, stopped, lost, named = (
            await host.give(),
            await host.give(),
            await host.give(),
            await host.give("10.32.5.99"),
        )
        await host.node.allocate("c1", "10.32.5.0/24")
        await host.node.allocate("c2", labels={"ringipam.via": "cni"})
        host.api.networks[1]["Containers"] = {"a": endpoint(f"{listed}/24"), "ep-b": endpoint(f"{stopped}/24")}

        await host.look()

        assert await host.held() == {"gateway:10.32.5.0/24", listed, stopped}
        assert {lost, named}.isdisjoint(lease.id for lease in await host.node.leases())
        assert len(await host.node.leases()) == 5


@pytest.mark.usefixtures("no_grace")
async def test_an_address_that_docker_has_forgotten_stays_while_a_veth_leads_to_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a loss of its data, Docker does not remove the namespace of a container that ends."""
    async with hosting(tmp_path) as host:
        address = await host.give()
        behind = {lease.at for lease in await host.node.leases()}
        monkeypatch.setattr("ringipam.runtimes.leases.addresses_behind_veths", behind.copy)

        await host.look()
        assert address in await host.held()

        behind.clear()
        await host.look()
        assert address not in await host.held()


@pytest.mark.usefixtures("no_grace")
@pytest.mark.parametrize(("iprange", "asked"), [("10.32.0.0/12", "0.0.0.0/26"), ("fd00:10::/48", "::/80")])
async def test_a_block_stays_although_docker_shows_only_its_size(tmp_path: Path, iprange: str, asked: str) -> None:
    """Before version 29, Docker passes such a subnet on, and shows it as it was written."""
    async with hosting(tmp_path, iprange=iprange) as host:
        pool = await host.driver.request_pool(PoolRequest("local", asked, "", None, ":" in asked))
        await host.gateway(str(pool), "")
        host.api.networks[1]["IPAM"]["Config"] = [{"Subnet": asked}]

        await host.look()
        assert len(await host.held()) == 2

        host.api.networks[1] = NETWORK
        await host.look()
        assert await host.held() <= {"gateway:10.32.5.0/24"}


async def test_a_gateway_that_was_given_back_is_not_claimed_again_before_the_next_look(tmp_path: Path) -> None:
    async with hosting(tmp_path) as host:
        await host.gateway()
        await host.look()
        (gateway,) = await host.node.lookup("gateway:10.32.5.0/24")
        await host.driver.release_address(NET, str(gateway.address))
        await host.node.release(gateway.id)

        await host.reconciler._hold_again()

        assert await host.held() == set()


async def test_a_gateway_that_another_host_leases_is_not_taken_over_for_a_network_that_is_gone(tmp_path: Path) -> None:
    async with hosting(tmp_path) as host:
        await host.gateway()
        await host.look()
        await host.node.release("gateway:10.32.5.0/24")  # as if another host had leased it and released it now

        await host.driver.release_address(NET, "10.32.5.1")
        await host.reconciler._hold_again()

        assert await host.held() == set()


async def test_a_gateway_that_is_given_back_during_a_look_is_not_claimed_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with hosting(tmp_path) as host:
        await host.gateway()
        engine = host.reconciler._engine
        seen = await engine.snapshot()

        async def late() -> Snapshot:
            await host.driver.release_address(NET, "10.32.5.1")
            await host.node.release("gateway:10.32.5.0/24")
            return seen

        monkeypatch.setattr(engine, "snapshot", late)
        await host.look()

        assert await host.held() == set()


async def test_a_gateway_is_claimed_again_between_two_looks_when_its_holder_has_let_go(tmp_path: Path) -> None:
    async with hosting(tmp_path) as host:
        await host.gateway()
        await host.look()
        await host.node.release("gateway:10.32.5.0/24")

        await host.reconciler._hold_again()

        assert await host.held() == {"gateway:10.32.5.0/24"}


@pytest.mark.usefixtures("no_grace")
async def test_what_another_engine_does_not_know_is_kept(tmp_path: Path) -> None:
    async with hosting(tmp_path) as host:
        address = await host.give()
        host.api.networks[1]["Containers"] = {"a": endpoint(f"{address}/24")}
        await host.look()
        ours, host.api.engine, host.api.networks = host.api.engine, "/srv/docker", [BUILT_IN]

        await host.look()
        await host.look()

        assert address in await host.held()
        assert "another Docker engine answers" in host.reconciler.other_engine_notice
        host.api.engine = ours
        await host.look()
        assert host.reconciler.other_engine_notice == ""
        assert address not in await host.held(), "its own engine has forgotten it"


@pytest.mark.usefixtures("no_grace")
async def test_an_engine_whose_data_is_not_mounted_keeps_the_gateways(tmp_path: Path) -> None:
    async with hosting(tmp_path) as host:
        await host.look()
        networks, host.api.networks = host.api.networks, [BUILT_IN | {"Id": "07c4"}]

        await host.look()
        await host.look()

        assert await host.held() == {"gateway:10.32.5.0/24"}
        assert host.reconciler.notices()
        host.api.networks = networks
        await host.look()
        assert not host.reconciler.notices()


@pytest.mark.usefixtures("no_grace")
async def test_an_engine_that_an_earlier_release_has_noted_is_recognised(tmp_path: Path) -> None:
    async with hosting(tmp_path) as host:
        await host.look()
        file = host.reconciler._engine_file
        assert file.read_text() == f"{host.api.engine}\n", "that release can be put back"
        file.with_suffix(".id").unlink()

        await host.look()

        assert not host.reconciler.notices()
        assert file.with_suffix(".id").read_text().strip() == BUILT_IN["Id"]


@pytest.mark.usefixtures("no_grace")
async def test_another_engine_keeps_the_gateway_of_a_network_without_containers(tmp_path: Path) -> None:
    async with hosting(tmp_path) as host:
        await host.look()
        host.api.engine, host.api.networks = "/srv/docker", [BUILT_IN]

        await host.look()
        await host.look()

        assert await host.held() == {"gateway:10.32.5.0/24"}


@pytest.mark.usefixtures("no_grace")
async def test_an_engine_that_was_there_before_the_first_container_frees_no_address(tmp_path: Path) -> None:
    """An engine that answered before Docker had networks of this driver causes no release when it answers again."""
    async with hosting(tmp_path) as host:
        docker, networks = host.api.engine, host.api.networks
        host.api.engine, host.api.networks = "/srv/docker", [BUILT_IN]
        await host.look()
        host.api.engine, host.api.networks = docker, networks
        address = await host.give()
        networks[1]["Containers"] = {"a": endpoint(f"{address}/24")}
        await host.look()
        host.api.engine, host.api.networks = "/srv/docker", [BUILT_IN]

        await host.look()
        await host.look()

        assert address in await host.held()


@pytest.mark.usefixtures("no_grace")
async def test_another_engine_is_taken_for_docker_when_nothing_is_held_for_the_one_before(tmp_path: Path) -> None:
    """Another engine replaces the known one if no lease is left for the known one's containers."""
    async with hosting(tmp_path) as host:
        networks, host.api.networks = host.api.networks, [BUILT_IN]
        await host.look()
        host.api.engine, host.api.networks = "/srv/docker", networks
        await host.look()
        lost = await host.give()

        await host.look()

        assert host.reconciler.other_engine_notice == ""
        assert lost not in await host.held()


async def test_what_may_be_on_its_way_into_dockers_lists_is_not_freed(tmp_path: Path) -> None:
    """A new lease is kept, even if Docker does not list its address or network yet."""
    async with hosting(tmp_path) as host:
        await host.gateway()
        starting = await host.give()
        pool = await host.driver.request_pool(PoolRequest("local", "", "", None, False))
        assert pool.block is not None
        for _ in range(3):
            await host.look()
        assert await host.held() == {"gateway:10.32.5.0/24", starting, pool.block[0]}


@pytest.mark.parametrize("failing", ["/networks", "/networks/fc3a", "/containers/json"])
@pytest.mark.usefixtures("no_grace")
async def test_nothing_is_freed_unless_docker_has_answered_everything(tmp_path: Path, failing: str) -> None:
    async with hosting(tmp_path) as host:
        address = await host.give()
        host.api.spoil = lambda target, answer: answer if target != failing else http(b"", "503 Service Unavailable")
        with pytest.raises(ApiError):
            await host.look()
        assert await host.held() == {address}


@pytest.mark.usefixtures("no_grace")
async def test_addresses_of_a_swarm_are_kept_as_other_hosts_may_run_their_containers(tmp_path: Path) -> None:
    async with hosting(tmp_path) as host:
        await host.gateway("global:10.32.9.0/24", "")
        task = await host.give(pool_id="global:10.32.9.0/24")
        await host.look()
        assert await host.held() == {task, "gateway:10.32.9.0/24", "gateway:10.32.5.0/24"}


@pytest.mark.usefixtures("no_grace")
async def test_a_block_is_kept_with_its_network_and_freed_after_it(tmp_path: Path) -> None:
    async with hosting(tmp_path) as host:
        pool = await host.driver.request_pool(PoolRequest("local", "", "", None, False))
        await host.gateway(str(pool), "")
        assert pool.block is not None
        mine = {pool.block[0], pool.gateway_holder}
        network = {**NETWORK, "Id": "df8f", "IPAM": {"Driver": "ringipam", "Config": [{"Subnet": str(pool.subnet)}]}}

        host.api.networks.append(network)
        await host.look()
        assert await host.held() >= mine

        host.api.networks.remove(network)
        await host.look()
        assert (await host.held()).isdisjoint(mine)


@pytest.mark.usefixtures("no_grace")
async def test_unused_blocks_count_towards_the_limit_only_until_they_are_released(tmp_path: Path) -> None:
    """Unused blocks that Docker never released count towards the limit only until the comparison releases them."""
    async with hosting(tmp_path) as host:
        for _ in range(OFFERS_MAX):  # as if Docker were killed each time before it used the block
            await host.driver.request_pool(PoolRequest("local", "", "", None, False))
        with pytest.raises(NoSpaceError):
            await host.driver.request_pool(PoolRequest("local", "", "", None, False))

        await host.look()
        await host.look()

        assert await host.held() == {"gateway:10.32.5.0/24"}
        assert await host.driver.request_pool(PoolRequest("local", "", "", None, False))


async def test_the_log_tells_when_docker_is_away_and_when_it_is_back(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    caplog.set_level(logging.INFO)
    monkeypatch.setattr(reconciler_module, "RETRY_S", 0.01)

    def logged() -> list[str]:
        return [record.message for record in caplog.records if record.name == reconciler_module.__name__]

    async with hosting(tmp_path) as host, trio.open_nursery() as nursery:
        await host.give("10.32.5.7")
        host.api.spoil = lambda target, answer: http(b"", "500 Internal Server Error")
        nursery.start_soon(host.reconciler.run)
        with trio.fail_after(20):
            while not logged():
                await trio.sleep(0.01)
            host.api.spoil = lambda target, answer: answer
            while len(logged()) < 2:
                await trio.sleep(0.01)
        nursery.cancel_scope.cancel()
    assert logged() == [
        "Docker's API does not answer: it answered 500: nothing; the addresses of its containers are kept",
        "Docker's API answers again",
    ]


async def test_a_host_without_docker_has_nothing_to_say_of_it(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    caplog.set_level(logging.INFO)
    monkeypatch.setattr(reconciler_module, "RETRY_S", 0.01)
    looks = 0
    async with hosting(tmp_path) as host, trio.open_nursery() as nursery:

        def refuse(target: str, answer: bytes) -> bytes:
            nonlocal looks
            looks += 1
            return b""

        host.api.spoil = refuse
        nursery.start_soon(host.reconciler.run)
        with trio.fail_after(20):
            while looks < 5:
                await trio.sleep(0.01)
        nursery.cancel_scope.cancel()
    assert not [record for record in caplog.records if record.name == reconciler_module.__name__]


async def test_a_gateway_given_back_is_looked_at_soon(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reconciler_module, "SOON_S", 0.0)
    async with hosting(tmp_path) as host, trio.open_nursery() as nursery:
        await host.gateway()
        host.api.networks = [BUILT_IN]
        nursery.start_soon(host.reconciler.run)
        await host.driver.release_address(NET, "10.32.5.1")
        with trio.fail_after(20):  # not only after a minute
            while await host.held():
                await trio.sleep(0.01)
        nursery.cancel_scope.cancel()


@pytest.mark.usefixtures("no_grace")
async def test_the_block_and_gateway_of_a_forgotten_network_stay_with_its_last_container(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with hosting(tmp_path) as host:
        pool = await host.driver.request_pool(PoolRequest("local", "", "", None, False))
        await host.gateway(str(pool), "")
        address = await host.give("", str(pool))
        behind = {lease.at for lease in await host.node.leases() if lease.id == address}
        monkeypatch.setattr("ringipam.runtimes.leases.addresses_behind_veths", behind.copy)
        host.api.networks[1]["IPAM"]["Config"] = [{"Subnet": str(pool.subnet)}]
        await host.look()

        host.api.networks = [BUILT_IN]
        await host.look()
        assert len(await host.held()) == 3

        behind.clear()
        await host.look()
        assert not await host.held()


@pytest.mark.parametrize("restarts", ["", "without the API", "with it"])
@pytest.mark.parametrize("is_named", [False, True])
async def test_the_gateway_of_a_block_stays_for_a_network_that_names_its_subnet(
    tmp_path: Path, restarts: str, is_named: bool
) -> None:
    async with hosting(tmp_path) as host:
        block = await host.driver.request_pool(PoolRequest("local", "", "", None, False))
        named = await host.driver.request_pool(PoolRequest("local", str(block.subnet), "", None, False))
        gateway = await host.driver.request_address(str(block), gateway=True)
        wanted = gateway.partition("/")[0] if is_named else ""
        assert await host.driver.request_address(str(named), wanted, gateway=True) == gateway
        host.api.networks[1]["IPAM"]["Config"] = [{"Subnet": str(block.subnet)}]
        if restarts:
            host.driver.named.clear()
        if restarts == "with it":
            host.api.networks.append(host.api.networks[1])
            await host.look()
            host.api.networks.pop()

        await host.driver.release_address(str(block), gateway.partition("/")[0])
        await host.driver.release_pool(str(block))
        await host.look()

        assert await host.held() == {f"gateway:{block.subnet}"}


async def test_status_names_a_gateway_that_somebody_else_has_got(tmp_path: Path) -> None:
    async with hosting(tmp_path) as host:
        await host.node.claim("other", f"{GATEWAY}/24")
        await host.look()
        [notice] = host.reconciler.notices()
        assert f"{GATEWAY} of 10.32.5.0/24 is in use by other" in notice

        await host.node.release("other")
        await host.look()
        assert host.reconciler.notices() == []
