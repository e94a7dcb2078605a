"""An address that stays on a container after its DEL is leased again."""

import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from ipaddress import ip_address, ip_network

import pytest
import trio
from calling import Host, Netns, conf
from msgspec.structs import replace
from support.cni_numbers import next_lease

from ringipam.api.leases import ClaimAddress
from ringipam.api.request import Answer, Verb
from ringipam.errors import StoreError
from ringipam.model.attachment import NETNS_ID
from ringipam.model.lease import TICKET, Lease
from ringipam.runtimes.cni import leftovers

pytestmark = pytest.mark.root

NETWORK = conf(ipam={"ranges": [[{"subnet": "10.1.248.0/24"}]]})


@asynccontextmanager
async def container(cni: Host, netns: Netns, name: str = "c1", args: str = "") -> AsyncIterator[Lease]:
    """Run a container that keeps its address, whatever CNI is told."""
    await cni("ADD", NETWORK, name, netns.path, args=args)
    [lease] = await cni.leases()
    subprocess.run(["ip", "-n", netns.name, "link", "set", "lo", "up"], check=True)
    subprocess.run(["ip", "-n", netns.name, "address", "add", f"{lease.address}/32", "dev", "lo"], check=True)
    with netns.process() as process:
        try:
            yield lease
        finally:
            process.kill()


class FailsOnce:
    """A node whose first claim fails."""

    def __init__(self, cni: Host, error: Exception | None) -> None:
        self._node = cni.node
        self._error = error
        self.claims: list[ClaimAddress] = []

    async def ask(self, verb: Verb) -> Answer:
        if isinstance(verb, ClaimAddress):
            self.claims.append(verb)
            if self._error and len(self.claims) == 1:
                raise self._error
        return await self._node.ask(verb)


@pytest.mark.parametrize("error", [None, StoreError("the disk is full"), OSError(24, "too many open files")], ids=repr)
async def test_an_address_that_the_main_plugin_leaves_on_a_container_is_leased_again(
    cni: Host, netns: Netns, monkeypatch: pytest.MonkeyPatch, error: Exception | None
) -> None:
    monkeypatch.setattr(leftovers, "REMOVAL_S", 0.05)
    async with container(cni, netns) as before:
        await cni.node.allocate("c1", "10.1.248.0/24")  # a label that says so would keep the reaper away for ever
        cni.attachments.asker = FailsOnce(cni, error)

        assert (await cni("DEL", NETWORK, netns=netns.path)).done
        after = await next_lease(cni)

    assert after.lease != before.lease
    assert (after.id, after.interface, after.labels) == ("c1", before.interface, before.labels)
    await cni("DEL", NETWORK, netns=netns.path)
    assert await cni.leases() == []


@pytest.mark.parametrize(
    ("address", "settle_ms"), [("192.0.2.9", 12_000), ("10.1.248.9", 0)], ids=["outside", "inside"]
)
async def test_an_address_by_routes_is_asked_for_by_routes_again_unless_a_range_was_added(
    cni: Host, netns: Netns, address: str, settle_ms: int
) -> None:
    """Without a time to settle, the ring is asked."""
    async with container(cni, netns) as lease:
        await cni.node.release("c1")
        node = cni.attachments.asker = FailsOnce(cni, StoreError("the disk is full"))

        await trio.run_process(["ip", "-n", netns.name, "address", "add", f"{address}/32", "dev", "lo"])

        by_routes = replace(lease, address=ip_address(address), subnet=ip_network(f"{address}/24", strict=False))
        await cni.plugin.leftovers.check(by_routes.changed({TICKET: "1"}))

    [claim] = node.claims
    assert (claim.settle_ms, claim.labels) == (settle_ms, lease.labels)


async def test_a_claim_that_takes_long_holds_up_no_other(
    cni: Host, netns: Netns, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(leftovers, "REMOVAL_S", 0.05)
    async with container(cni, netns) as lease:
        await cni.node.release("c1")

        async with cni.attachments.locks.of("slow"):
            cni.plugin.leftovers.note([replace(lease, lease="0", id="slow"), lease])
            assert (await next_lease(cni)).id == "c1"


async def test_an_address_that_only_another_namespace_has_is_not_leased_again(cni: Host, netns: Netns) -> None:
    async with container(cni, netns) as lease:
        await cni.node.release("c1")

        await cni.plugin.leftovers.check(replace(lease, labels={**lease.labels, NETNS_ID: "4:1"}))

        assert await cni.leases() == []


async def test_a_new_container_with_the_same_address_and_namespace_number_causes_no_warning(
    cni: Host, netns: Netns, caplog: pytest.LogCaptureFixture
) -> None:
    await cni("ADD", NETWORK, "replaced", netns.path)
    [old] = await cni.leases()
    await cni("DEL", NETWORK, "replaced", netns.path)

    async with container(cni, netns, args=f"IP={old.address}") as new:
        await cni.plugin.leftovers.check(old)

        assert await cni.leases() == [new]
    assert "replaced" not in caplog.text
