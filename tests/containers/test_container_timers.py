"""What a runtime gets before and after a timer: the end of a rest, and the reaper's checks."""

import json
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio
from container_host import Host, in_model
from container_runtimes import CONF, Engine
from trio.testing import MockClock

from ringipam.core.rng import Rng
from ringipam.model.attachment import REAP_INTERVAL_S
from ringipam.runtimes.docker.driver import Driver
from ringipam.server.routes import Arguments

REST_S = 30
REAP_AFTER_S = 300
POOL = "local:10.0.2.0/24"


class PunctualHost(Host):
    """Its disk and its engine take no time."""

    async def pause(self, longest_s: float) -> None:
        await trio.lowlevel.checkpoint()


@pytest.fixture
def host(tmp_path: Path) -> Iterator[Host]:
    host = PunctualHost(Rng(1), tmp_path)
    engine = Engine(host)
    with in_model(lambda _: engine):
        yield host


@asynccontextmanager
async def booted(host: Host) -> AsyncIterator[None]:
    async with trio.open_nursery() as host.processes:
        await host.start_daemon()
        yield
        host.reboot()


async def cni(host: Host, command: str, container: str = "", netns: str = "", **conf: object) -> bytes:
    assert host.daemon is not None
    pairs = f"CNI_COMMAND={command}\0CNI_CONTAINERID={container}\0CNI_NETNS={netns}\0CNI_IFNAME=eth0\0"
    body = f"{pairs}\0{json.dumps(CONF | conf)}".encode()
    response = await host.daemon.cni.respond(host.daemon.driver, Arguments({}, "", body))
    assert response.status == 200, response
    return response.body


async def add(host: Host, container: str, netns: str = "", **conf: object) -> str:
    """Returns the address."""
    result = await cni(host, "ADD", container, netns or host.kernel.new_namespace(), **conf)
    return str(json.loads(result)["ips"][0]["address"])


def holders(host: Host) -> list[str]:
    return sorted(lease.id for lease in host.leases.values() if lease.class_ == "container")


@pytest.mark.parametrize(("after_s", "expected"), [(REST_S - 1, "10.0.2.1/24"), (REST_S + 2, "10.0.2.2/24")])
async def test_docker_gets_an_address_that_still_rests_before_one_whose_rest_has_ended(
    host: Host, autojump_clock: MockClock, after_s: int, expected: str
) -> None:
    async with booted(host):
        assert host.daemon is not None
        docker = Driver(host.daemon.driver)
        assert [await docker.request_address(POOL) for _ in range(2)] == ["10.0.2.1/24", "10.0.2.2/24"]
        await docker.release_address(POOL, "10.0.2.1")
        await trio.sleep(after_s)
        await docker.release_address(POOL, "10.0.2.2")

        assert await docker.request_address(POOL) == expected


async def test_after_a_reboot_a_runtime_has_five_minutes_to_get_its_addresses_back(
    host: Host, autojump_clock: MockClock
) -> None:
    async with booted(host):
        before = {name: await add(host, name) for name in ("again", "forgotten", "late")}

    async with booted(host):
        await trio.sleep(REAP_AFTER_S - 1)
        assert holders(host) == ["again", "forgotten", "late"]
        assert await add(host, "again") == before["again"]

        await trio.sleep(REAP_INTERVAL_S + 2)

        assert holders(host) == ["again"]
        await add(host, "late")
        assert holders(host) == ["again", "late"]


async def test_gc_releases_a_lost_container_of_its_network_at_once_and_the_reaper_that_of_another_later(
    host: Host, autojump_clock: MockClock
) -> None:
    async with booted(host):
        netns = host.kernel.new_namespace()
        await add(host, "ours", netns)
        await add(host, "theirs", netns, name="other")
        del host.kernel.paths[netns]

        await cni(host, "GC", **{"cni.dev/valid-attachments": []})

        assert holders(host) == ["theirs"]
        await trio.sleep(2 * REAP_INTERVAL_S - 1)
        assert holders(host) == ["theirs"], "the reaper has checked only once"
        await trio.sleep(REAP_INTERVAL_S + 2)
        assert holders(host) == []
