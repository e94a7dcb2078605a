"""Whatever ends a lease looks for its address first. The labels may come from an old disk, or name no namespace."""

import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest
from calling import Host, conf, keep_number, open_host, started
from support.cni_numbers import next_lease

from ringipam.runtimes.cni import leftovers, plugin

pytestmark = pytest.mark.root

NETWORK = conf("1.1.0", ipam={"subnet": "10.1.229.0/24"})


@contextmanager
def running_with(lease):
    """A container to which no veth leads, as with macvlan."""
    with started("unshare", "--net") as process:
        try:
            for command in (("link", "set", "lo", "up"), ("address", "add", lease.interface, "dev", "lo")):
                subprocess.run(["nsenter", f"--net=/proc/{process.pid}/ns/net", "ip", *command], check=True)
            yield
        finally:
            process.kill()


async def stored(directory: Path):
    async with open_host(directory) as cni:
        await cni("ADD", NETWORK)
        [lease] = await cni.leases()
    return lease


async def collect(cni: Host) -> None:
    nothing = conf("1.1.0", **{"cni.dev/valid-attachments": []})
    assert (await cni("GC", nothing, container="", netns="", interface="")).done


async def reap(cni: Host) -> None:
    await cni.reaper().check()


async def delete_by_a_path_that_is_gone(cni: Host) -> None:
    assert (await cni("DEL", NETWORK, netns="/run/no-such-namespace")).done


async def delete(cni: Host) -> None:
    assert (await cni("DEL", NETWORK, netns="")).done


@pytest.mark.parametrize(
    ("end", "boot"), [(collect, "boot-1"), (collect, "boot-2"), (reap, "boot-2"), (delete, "boot-2")]
)
async def test_a_lease_stays_while_a_process_has_its_address(tmp_path: Path, monkeypatch, end, boot: str) -> None:
    monkeypatch.setattr(plugin, "ENDING_S", 0.01)
    lease = await stored(tmp_path)
    async with open_host(tmp_path, boot=boot) as cni:
        with running_with(lease):
            await end(cni)
            assert await cni.leases() == [lease]
        await end(cni)
        assert await cni.leases() == []


@pytest.mark.parametrize("end", [collect, reap, delete, delete_by_a_path_that_is_gone])
async def test_a_lease_of_an_earlier_boot_stays_while_a_veth_leads_to_it(tmp_path: Path, monkeypatch, end) -> None:
    monkeypatch.setattr(plugin, "ENDING_S", 0.01)
    lease = await stored(tmp_path)
    behind = {lease.at}
    monkeypatch.setattr("ringipam.runtimes.leases.addresses_behind_veths", behind.copy)
    async with open_host(tmp_path, boot="boot-2") as cni:
        await end(cni)
        assert await cni.leases() == [lease]
        behind.clear()
        await end(cni)
        assert await cni.leases() == []


async def test_a_second_namespace_does_not_get_the_address_of_an_earlier_boot(tmp_path: Path) -> None:
    lease = await stored(tmp_path)
    async with open_host(tmp_path, boot="boot-2") as cni:
        with running_with(lease):
            assert "still in its former network namespace" in (await cni("ADD", NETWORK)).text
        assert (await cni("ADD", NETWORK)).address == lease.interface


async def test_an_address_of_an_earlier_boot_that_outlives_its_del_is_leased_again(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(leftovers, "REMOVAL_S", 0.01)
    lease = await stored(tmp_path)
    async with open_host(tmp_path, boot="boot-2") as cni:
        with running_with(lease):
            await cni("DEL", NETWORK)
            assert (await next_lease(cni)).at == lease.at
            assert await cni.reaper().check() == []
        assert len(await cni.reaper().check()) == 1


async def test_the_del_of_an_earlier_namespace_leaves_the_lease_of_the_restarted_container(cni: Host, netns) -> None:
    """That DEL was stored on an old disk, which knows nothing of the later ADD."""
    await cni("ADD", NETWORK, netns=netns.path)
    [lease] = await cni.leases()
    with keep_number(netns.path):
        netns.remove()
        with running_with(lease):
            assert (await cni("DEL", NETWORK, netns=netns.path)).done
            assert await cni.reaper().check() == []
            assert await cni.leases() == [lease]
        assert await cni.reaper().check() == [lease]
