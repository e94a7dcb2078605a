"""An address that stays on a container after its DEL is leased again."""

from __future__ import annotations

import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
import trio
from calling import Host, Netns, conf

from ringipam.api.leases import ClaimAddress
from ringipam.api.request import Answer, Verb
from ringipam.errors import StoreError
from ringipam.model.lease import Lease
from ringipam.runtimes.cni import leftovers

pytestmark = pytest.mark.root

NETWORK = conf(ipam={"ranges": [[{"subnet": "10.1.248.0/24"}]]})


@asynccontextmanager
async def container(cni: Host, netns: Netns, name: str = "c1") -> AsyncIterator[Lease]:
    """Run a container with an address of this network. The plugin looks after DELs meanwhile."""
    await cni("ADD", NETWORK, name, netns.path)
    [lease] = await cni.leases()
    subprocess.run(["ip", "-n", netns.name, "link", "set", "lo", "up"], check=True)
    subprocess.run(["ip", "-n", netns.name, "address", "add", f"{lease.address}/32", "dev", "lo"], check=True)
    with netns.process() as process:
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(cni.plugin.leftovers.run)
                yield lease
                nursery.cancel_scope.cancel()
        finally:
            process.kill()


async def next_lease(cni: Host) -> Lease:
    with trio.fail_after(20):
        while not (leases := await cni.leases()):
            await trio.sleep(0.02)
    return leases[0]


@pytest.fixture(autouse=True)
def _soon(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(leftovers, "REMOVAL_S", 0.05)


class FullDisk:
    """A node that cannot store the first claim."""

    def __init__(self, cni: Host) -> None:
        self._node = cni.node
        self.has_failed = False

    async def ask(self, verb: Verb) -> Answer:
        if isinstance(verb, ClaimAddress) and not self.has_failed:
            self.has_failed = True
            raise StoreError("the disk is full")
        return await self._node.ask(verb)


@pytest.mark.parametrize("is_full", [False, True], ids=["at once", "when the disk has room"])
async def test_an_address_that_the_main_plugin_leaves_on_a_container_is_leased_again_until_that_is_gone(
    cni: Host, netns: Netns, is_full: bool
) -> None:
    async with container(cni, netns) as before:
        if is_full:
            cni.attachments.asker = FullDisk(cni)

        assert (await cni("DEL", NETWORK, netns=netns.path)).done
        after = await next_lease(cni)

    assert after.lease != before.lease
    assert (after.id, after.interface, after.class_, after.labels) == (
        "c1",
        before.interface,
        "container",
        before.labels,
    )
    await cni("DEL", NETWORK, netns=netns.path)
    assert await cni.leases() == []


async def test_an_address_that_another_namespace_has_is_not_leased_again(cni: Host, netns: Netns) -> None:
    async with container(cni, netns) as stays:
        other = Netns(f"{netns.name}-b")
        other.make()
        try:
            await cni("DEL", NETWORK, netns=netns.path)
            await next_lease(cni)
            await cni.node.release("c1")
            await cni("ADD", NETWORK, "c2", other.path, args=f"IP={stays.address}")
            assert [lease.address for lease in await cni.leases()] == [stays.address]

            await cni("DEL", NETWORK, "c2", other.path)
            await trio.sleep(1)
        finally:
            other.remove()

        assert await cni.leases() == []
