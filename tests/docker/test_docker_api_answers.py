"""How the answers of Docker's API are read."""

from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
import trio
from support.docker_api import NET, chunked, endpoint, hosting, http, playing

from ringipam.errors import StoreError
from ringipam.model.address import address_text, parse_address
from ringipam.runtimes import engine as engine_module
from ringipam.runtimes.apiclient import ApiError
from ringipam.runtimes.docker import reconciler as reconciler_module
from ringipam.runtimes.docker.plugin import Plugin
from ringipam.runtimes.docker.pools import PoolRequest
from ringipam.runtimes.engine import Engine
from ringipam.server.http import Request


@pytest.mark.parametrize("form", [lambda answer: answer, chunked])
async def test_every_address_that_docker_shows_anywhere_is_seen(tmp_path: Path, form: Callable[[bytes], bytes]) -> None:
    async with playing(tmp_path) as api:
        api.spoil = lambda target, answer: form(answer)
        shown = api.networks[1]
        shown["Containers"] = {"4f8b": endpoint("10.32.5.2/24", "fd00::2/64"), "ep-8e82": endpoint("10.32.5.3/24")}
        aux = {"printer": "10.32.5.9"}
        shown["IPAM"]["Config"] = [
            {"Subnet": "10.32.5.0/24", "Gateway": "10.32.5.254", "AuxiliaryAddresses": aux},
            {"Subnet": "fd00::1/64"},
        ]
        settings = {"n1": {"IPAddress": "10.32.5.4", "GlobalIPv6Address": "fd00::4"}, "n2": {"IPAddress": ""}}
        api.containers = [
            {"Id": "4f8b", "NetworkSettings": {"Networks": settings}},
            {"NetworkSettings": {"Networks": None}},
        ]

        seen = await Engine(api.path).snapshot()

    v4 = {f"10.32.5.{last}" for last in (2, 3, 4, 9)}
    assert set(map(address_text, seen.addresses)) == v4 | {"fd00::2", "fd00::4"}
    gateways = {str(subnet): gateway for network in seen.networks for subnet, gateway in network.gateways.items()}
    assert gateways == {"10.32.5.0/24": parse_address("10.32.5.254"), "fd00::/64": None}


FORGETFUL = {"Id": "4f8b", "NetworkSettings": {"Networks": {"n1": {"IPAddress": "", "GlobalIPv6Address": ""}}}}
"""A running container without an address in Docker's list, as Docker was killed while it started the container."""


def on_the_cable(monkeypatch: pytest.MonkeyPatch, proc: Path, address: str) -> None:
    """Make the kernel show this address in the network namespace of process 4514."""
    directory = proc / "4514/net"
    directory.mkdir(parents=True)
    (directory / "fib_trie").write_text(f"     |-- {address}\n        /32 host LOCAL\n")
    monkeypatch.setattr(engine_module, "PROC", proc)


async def test_the_address_of_a_running_container_that_docker_gave_back_is_leased_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with hosting(tmp_path) as host:
        address = await host.give("10.32.5.7")
        on_the_cable(monkeypatch, tmp_path / "proc", address)
        host.api.containers = [FORGETFUL]
        await host.driver.release_address(NET, address)
        assert await host.held() == set()

        await host.look()

        assert await host.held() == {"gateway:10.32.5.0/24", address}


@pytest.mark.parametrize("is_released", [False, True])
async def test_a_container_that_docker_has_lost_keeps_its_address_while_it_runs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_released: bool
) -> None:
    """Its data was deleted while it was down. If it still has the network, it releases the address when it starts."""
    monkeypatch.setattr(reconciler_module, "GRACE_S", -1.0)
    async with hosting(tmp_path) as host:
        address = await host.give("10.32.5.7")
        on_the_cable(monkeypatch, tmp_path / "proc", address)
        if is_released:
            await host.driver.release_address(NET, address)

        await host.look()
        await host.look()
        assert address in await host.held()

        (tmp_path / "proc/4514/net/fib_trie").unlink()
        await host.look()
        assert address not in await host.held()


async def test_an_address_that_docker_leaves_behind_a_veth_is_leased_again_while_it_rests(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It does so if the container has renamed its interface, or has ended while Docker was down."""
    monkeypatch.setattr(reconciler_module, "LOOK_S", 0.05)
    async with hosting(tmp_path) as host, trio.open_nursery() as nursery:
        address = await host.give("10.32.5.7")
        monkeypatch.setattr("ringipam.runtimes.leases.addresses_behind_veths", {parse_address(address)}.copy)
        is_stuck = trio.Event()

        async def wait_for_a_host_that_is_down(*_: object) -> None:
            is_stuck.set()
            await trio.sleep_forever()

        monkeypatch.setattr(host.driver, "hold_gateway", wait_for_a_host_that_is_down)
        nursery.start_soon(host.reconciler.run)
        with trio.fail_after(20):
            await is_stuck.wait()

            await host.driver.release_address(NET, address)

            while address not in await host.held():
                await trio.sleep(0.01)
        nursery.cancel_scope.cancel()


async def test_an_address_that_docker_still_lists_after_its_release_is_looked_for_later(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with hosting(tmp_path) as host:
        address = await host.give("10.32.5.7")
        monkeypatch.setattr("ringipam.runtimes.leases.addresses_behind_veths", {parse_address(address)}.copy)
        host.api.networks[1]["Containers"] = {"c": endpoint(f"{address}/24")}
        host.api.meanwhile = lambda: host.driver.release_address(NET, address)
        await host.look()
        await host.look()  # Docker has not finished its clean-up

        host.api.networks[1]["Containers"] = {}
        await host.look()

        assert address in await host.held()


async def test_an_address_is_looked_for_again_if_the_veths_could_not_be_read(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with hosting(tmp_path) as host:
        address = await host.give("10.32.5.7")
        reads = Mock(side_effect=[OSError("Too many open files"), {parse_address(address)}])
        monkeypatch.setattr("ringipam.runtimes.leases.addresses_behind_veths", reads)
        await host.driver.release_address(NET, address)

        await host.look()
        assert address not in await host.held()
        await host.look()
        assert address in await host.held()


@pytest.mark.parametrize("containers", [[], [FORGETFUL]])
async def test_unreadable_veths_hide_no_address_that_a_process_has(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, containers: list[Any]
) -> None:
    async with hosting(tmp_path) as host:
        address, other = await host.give("10.32.5.7"), await host.give("10.32.5.8")
        on_the_cable(monkeypatch, tmp_path / "proc", address)
        host.api.containers = containers
        monkeypatch.setattr("ringipam.runtimes.leases.addresses_behind_veths", Mock(side_effect=OSError))
        for released in address, other:
            await host.driver.release_address(NET, released)

        await host.look()

        assert await host.held() == {"gateway:10.32.5.0/24", address}


async def test_too_many_open_files_end_no_lease_and_only_delay_the_look(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reconciler_module, "GRACE_S", -1.0)
    async with hosting(tmp_path) as host:
        address, forgotten = await host.give("10.32.5.7"), await host.give("10.32.5.8")
        await host.driver.release_address(NET, address)
        monkeypatch.setattr(
            engine_module, "PROC", Mock(__truediv__=Mock(), iterdir=Mock(side_effect=OSError(24, "many")))
        )
        await host.look()
        assert forgotten in await host.held()

        on_the_cable(monkeypatch, tmp_path / "proc", address)
        await host.look()

        assert address in await host.held()


async def test_an_address_is_leased_again_although_docker_shows_only_the_size_of_its_subnet(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As numbers, all IPv4 addresses lie in `::/64`."""
    async with hosting(tmp_path) as host:
        pool = await host.driver.request_pool(PoolRequest("local", "0.0.0.0/29", "", None, v6=False))
        host.api.networks[1]["IPAM"]["Config"] = [
            {"Subnet": subnet} for subnet in ("0.0.0.0/29", "0.0.0.0/24", "::/64")
        ]
        address = await host.give("", str(pool))
        on_the_cable(monkeypatch, tmp_path / "proc", address)
        await host.driver.release_address(str(pool), address)

        await host.look()
        assert address in await host.held()

        await host.driver.release_address(str(pool), address)
        assert address not in await host.held(), "it is a lease of that pool"


async def test_an_address_is_leased_again_later_if_the_disk_was_full(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with hosting(tmp_path) as host:
        address = await host.give("10.32.5.7")
        monkeypatch.setattr("ringipam.runtimes.leases.addresses_behind_veths", {parse_address(address)}.copy)
        await host.driver.release_address(NET, address)
        with monkeypatch.context() as full:
            full.setattr(host.driver, "claim", Mock(side_effect=StoreError("the disk is full")))
            await host.look()

        await host.look()

        assert address in await host.held()


async def test_an_interface_whose_name_is_not_utf_8_hides_no_address(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The kernel allows such names, and any container on the host can have one."""
    async with hosting(tmp_path) as host:
        address = await host.give("10.32.5.7")
        on_the_cable(monkeypatch, tmp_path / "proc", address)
        (tmp_path / "proc/4514/net/if_inet6").write_bytes(b"0" * 31 + b"1 01 80 10 80     b\xfcro\n")
        await host.driver.release_address(NET, address)

        await host.look()

        assert address in await host.held()


async def test_an_address_on_the_cable_of_a_container_is_in_use_until_the_container_ends(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reconciler_module, "GRACE_S", -1.0)
    async with hosting(tmp_path) as host:
        await host.gateway()
        address = await host.give()
        on_the_cable(monkeypatch, tmp_path / "proc", address)
        host.api.containers = [FORGETFUL]
        await host.look()
        await host.look()
        assert address in await host.held()

        host.api.containers = []
        (tmp_path / "proc/4514/net/fib_trie").unlink()
        await host.look()
        await host.look()

        assert address not in await host.held()


async def test_an_address_that_was_issued_again_stays_with_its_new_holder_and_the_log_says_so(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """If a running container's address was issued to another one, that one keeps it.

    The log says to restart the container.
    """
    async with hosting(tmp_path) as host:
        await host.node.claim("c1", "10.32.5.7/24")
        on_the_cable(monkeypatch, tmp_path / "proc", "10.32.5.7")
        host.api.containers = [FORGETFUL]

        await host.look()

        assert await host.held() == {"gateway:10.32.5.0/24"}
    assert "restart the container: 10.32.5.7 is in use by c1" in caplog.text


async def test_a_docker_that_starts_is_looked_at_soon(tmp_path: Path) -> None:
    async with hosting(tmp_path) as host:
        assert not host.driver.changed.is_set()
        await Plugin(host.driver).handle(Request("POST", "/Plugin.Activate", "", {}, b"", keep_alive=False))
        assert host.driver.changed.is_set()


async def test_a_network_that_goes_while_it_is_looked_at_is_not_there(tmp_path: Path) -> None:
    async with playing(tmp_path) as api:
        api.gone.add("fc3a")
        seen = await Engine(api.path).snapshot()
    assert [network.name for network in seen.networks] == ["none"]


@pytest.mark.parametrize(
    ("answer", "why"),
    [
        (http(b"{}", "500 Internal Server Error"), "it answered 500"),
        (http(b"[", "200 OK"), "cannot read its answer:"),
        (http(b"[" * 100_000), "cannot read its answer:"),
        (http(b"{}"), "cannot read its answer:"),
        (http(b'["x"]'), "cannot read Id:"),
        (http(b'[{"Id": 5}]'), "cannot read Id:"),
        (b"hello\r\n\r\n", "does not speak HTTP"),
        (b"", "it closed the connection"),
        (http(b"[]")[:-1], "it closed the connection"),
    ],
)
async def test_what_is_not_understood_is_no_answer(tmp_path: Path, answer: bytes, why: str) -> None:
    async with playing(tmp_path) as api:
        api.spoil = lambda target, _: answer
        with pytest.raises(ApiError, match=why):
            await Engine(api.path).snapshot()


@pytest.mark.parametrize(
    ("spoil", "why"),
    [
        (lambda shown: shown.update(IPAM=None), "cannot read IPAM:"),
        (lambda shown: shown.update(Containers=[]), "cannot read Containers:"),
        (lambda shown: shown.update(Containers={"a": 5}), "cannot read IPv4Address:"),
        (lambda shown: shown.update(Containers={"a": endpoint("host2")}), "not an IP address: 'host2'"),
        (lambda shown: shown["IPAM"].update(Config=[{"Subnet": "10.32.5.0"}]), "not of the form ADDRESS/LEN"),
        (
            lambda shown: shown["IPAM"].update(Config=[{"Subnet": "10.32.5.0/24", "Gateway": 7}]),
            "cannot read Gateway:",
        ),
        (lambda shown: shown["IPAM"].update(Config=[{"AuxiliaryAddresses": {"a": 1}}]), "cannot read a:"),
    ],
)
async def test_a_network_that_is_not_understood_is_no_answer(
    tmp_path: Path, spoil: Callable[[dict[str, Any]], None], why: str
) -> None:
    async with playing(tmp_path) as api:
        spoil(api.networks[1])
        with pytest.raises(ApiError, match=why):
            await Engine(api.path).snapshot()


async def test_where_nobody_listens_is_no_answer(tmp_path: Path) -> None:
    with pytest.raises(ApiError, match="No such file or directory"):
        await Engine(tmp_path / "nobody").snapshot()
