"""Whatever ends a lease looks for its address first. The labels may come from an old disk, or name no namespace."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio
from calling import Host, conf, open_host, started

from ringipam.runtimes.cni import plugin

pytestmark = pytest.mark.root

NETWORK = conf("1.1.0", ipam={"subnet": "10.1.229.0/24"})


async def collect(cni: Host) -> None:
    nothing = conf("1.1.0", **{"cni.dev/valid-attachments": []})
    assert (await cni("GC", nothing, container="", netns="", interface="")).done


async def reap(cni: Host) -> None:
    await cni.reaper().check()


async def delete(cni: Host) -> None:
    assert (await cni("DEL", NETWORK, netns="")).done


@pytest.mark.parametrize(
    ("end", "boot"), [(collect, "boot-1"), (collect, "boot-2"), (reap, "boot-2"), (delete, "boot-2")]
)
async def test_a_lease_stays_while_a_process_has_its_address(tmp_path: Path, monkeypatch, end, boot: str) -> None:
    monkeypatch.setattr(plugin, "ENDING_S", 0.01)
    async with open_host(tmp_path) as cni:
        await cni("ADD", NETWORK)
        [lease] = await cni.leases()
    async with open_host(tmp_path, boot=boot) as cni:
        process = started("unshare", "--net")
        try:
            for command in (("link", "set", "lo", "up"), ("address", "add", lease.interface, "dev", "lo")):
                await trio.run_process(["nsenter", f"--net=/proc/{process.pid}/ns/net", "ip", *command])
            await end(cni)
            assert await cni.leases() == [lease]
        finally:
            process.kill()
            process.wait()
        await end(cni)
        assert await cni.leases() == []


@pytest.mark.parametrize("end", [collect, reap, delete])
async def test_a_lease_of_an_earlier_boot_stays_while_a_veth_leads_to_it(tmp_path: Path, monkeypatch, end) -> None:
    monkeypatch.setattr(plugin, "ENDING_S", 0.01)
    async with open_host(tmp_path) as cni:
        await cni("ADD", NETWORK)
        [lease] = await cni.leases()
    behind = {lease.at}
    monkeypatch.setattr("ringipam.runtimes.leases.addresses_behind_veths", behind.copy)
    async with open_host(tmp_path, boot="boot-2") as cni:
        await end(cni)
        assert await cni.leases() == [lease]
        behind.clear()
        await end(cni)
        assert await cni.leases() == []
