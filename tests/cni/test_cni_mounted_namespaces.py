"""A container in a mounted namespace keeps its lease while the address is there, also without a process."""

import errno
import os
from pathlib import Path
from unittest.mock import Mock

import pytest
import trio
from calling import Host, Netns, conf, started

from ringipam.runtimes.cni.netns import Kernel

pytestmark = pytest.mark.root
OWN = conf(ipam={"subnet": "10.1.244.0/24"})
"""Other tests expect that no process has an address of the default subnet."""


@pytest.mark.parametrize("may_enter", [True, False])
async def test_the_namespace_of_a_process_that_ended_is_gone_once_it_is_not_mounted(
    cni: Host, netns: Netns, may_enter: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    if not may_enter:
        monkeypatch.setattr("ringipam.runtimes.cni.netns.inside", Mock(side_effect=PermissionError))
    process = netns.process()
    added = await cni("ADD", OWN, netns=f"/proc/{process.pid}/ns/net")
    await trio.run_process(["ip", "-n", netns.name, "address", "add", added.address, "dev", "lo"])
    reaper = cni.reaper()
    assert await reaper.check() == []

    process.kill()
    process.wait()
    assert [await reaper.check() for _ in range(3)] == [[]] * 3
    netns.remove()
    await reaper.check()

    assert [lease.id for lease in await reaper.check()] == ["c1"]


async def test_a_mounted_namespace_without_the_address_keeps_no_lease(cni: Host, netns: Netns) -> None:
    """It may have been made again, with the same name and number."""
    with netns.process() as process:
        await cni("ADD", OWN, netns=f"/proc/{process.pid}/ns/net")
        process.kill()

    await cni("DEL", OWN, netns="")

    assert await cni.leases() == []


@pytest.mark.parametrize(("name", "status"), [("mountinfo", 200), ("fib_trie", 503)])
async def test_a_file_that_cannot_be_read_does_not_show_that_the_address_is_gone(
    cni: Host, netns: Netns, name: str, status: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    with netns.process() as process:
        added = await cni("ADD", OWN, netns=f"/proc/{process.pid}/ns/net")
        process.kill()
    await trio.run_process(["ip", "-n", netns.name, "address", "add", added.address, "dev", "lo"])
    read_text = Path.read_text

    def failing(path: Path, **options: str) -> str:
        if path.name == name:
            raise OSError(errno.EMFILE, "Too many open files")
        return read_text(path, **options)

    monkeypatch.setattr(Path, "read_text", failing)

    assert (await cni("DEL", OWN, netns="")).status == status  # after 503, the program stores the DEL for later
    assert len(await cni.leases()) == 1


async def test_a_lease_that_names_the_mount_goes_to_no_other_container_of_its_name(cni: Host, netns: Netns) -> None:
    """The lease of an imported container of `ctr` names the mount."""
    added = await cni("ADD", OWN, netns=netns.path)
    await trio.run_process(["ip", "-n", netns.name, "address", "add", added.address, "dev", "lo"])
    await trio.run_process(["ip", "-n", netns.name, "link", "set", "lo", "up"])

    with started("unshare", "--net") as second:
        try:
            refused = await cni("ADD", OWN, netns=f"/proc/{second.pid}/ns/net")
        finally:
            second.kill()
    await cni("DEL", OWN, netns="")

    assert refused.number == 101
    assert len(await cni.leases()) == 1


async def test_a_daemon_without_the_mounts_of_the_host_looks_at_those_of_process_1(
    netns: Netns, tmp_path: Path
) -> None:
    await trio.run_process(["ip", "-n", netns.name, "address", "add", "10.1.245.2/24", "dev", "lo"])
    with started("unshare", "--mount", "sh", "-c", 'umount -l /run/netns; exec "$@"', "sh") as daemon:
        try:
            for name, target in (("self", daemon.pid), ("1", os.getpid()), ("thread-self", "thread-self")):
                (tmp_path / name).symlink_to(f"/proc/{target}")
            kernel = Kernel(tmp_path)

            assert kernel.addresses_if_mounted(kernel.at(netns.path) or "", "") == {"10.1.245.2"}
        finally:
            daemon.kill()


@pytest.mark.parametrize("is_identified", [False, True], ids=["as by the unit", "with CAP_SYS_PTRACE"])
async def test_a_second_add_is_refused_while_a_namespace_that_cannot_be_entered_is_at_the_former_path(
    cni: Host, netns: Netns, is_identified: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Podman restarts a container with a user namespace like that. With `macvlan`, no veth shows the address."""
    monkeypatch.setattr("ringipam.runtimes.cni.netns.inside", Mock(side_effect=PermissionError))
    if not is_identified:
        monkeypatch.setattr(Kernel, "identify", lambda *_: "")
    added = await cni("ADD", OWN, netns=netns.path)
    assert (await cni("ADD", OWN, netns=netns.path)).address == added.address

    with started("unshare", "--net") as second:
        try:
            refused = await cni("ADD", OWN, netns=f"/proc/{second.pid}/ns/net")
            netns.remove()
            accepted = await cni("ADD", OWN, netns=f"/proc/{second.pid}/ns/net")
        finally:
            second.kill()

    assert refused.number == 101
    assert accepted.address == added.address


@pytest.mark.parametrize("is_named", [True, False], ids=["a path that is closed to it", "no path"])
async def test_a_daemon_that_cannot_enter_the_namespace_still_releases_at_a_del(
    cni: Host, netns: Netns, is_named: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    await cni("ADD", OWN, netns=netns.path)
    monkeypatch.setattr("ringipam.runtimes.cni.netns.inside", Mock(side_effect=PermissionError))
    if is_named:
        at = Kernel.at
        monkeypatch.setattr(Kernel, "at", lambda self, path: "" if path == netns.path else at(self, path))

    await cni("DEL", OWN, netns=netns.path if is_named else "")

    assert await cni.leases() == []
