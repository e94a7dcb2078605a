"""The reaper releases addresses after a reboot and when a namespace is gone, and never those of a running container."""

import os
import subprocess
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
import trio
from calling import Host, Netns, conf, keep_number, machine_of, open_host, started

from ringipam.api.leases import Leases, Release
from ringipam.api.request import Answer, Verb
from ringipam.errors import StoreError
from ringipam.node.environment import Environment
from ringipam.runtimes import engine
from ringipam.runtimes.cni.attachments import Attachments
from ringipam.runtimes.cni.reaper import Reaper
from ringipam.runtimes.cni.service import open_cni

pytestmark = pytest.mark.long


TWO = {"ranges": [[{"subnet": "10.1.2.0/24"}], [{"subnet": "10.1.3.0/24"}]]}

# ── after a reboot ────────────────────────────────────────────────────────────────────────────────


async def test_after_a_reboot_what_no_runtime_adds_again_is_released_and_the_rest_kept(tmp_path: Path) -> None:
    async with open_host(tmp_path) as cni:
        for container in ("c1", "c2"):
            await cni("ADD", conf(ipam=TWO), container=container)
        by_hand = await cni.node.allocate("by-hand")
        before = await cni.addresses()

    async with open_host(tmp_path, boot="boot-2") as cni:
        again = await cni("ADD", conf(ipam=TWO), container="c1")
        freed = await cni.reaper().check()

        assert [ip["address"].partition("/")[0] in before for ip in again.json["ips"]] == [True, True]
        assert [lease.id for lease in freed] == ["c2", "c2"]
        assert sorted({lease.id for lease in await cni.leases()}) == ["by-hand", "c1"]
        assert by_hand in await cni.leases()


async def test_a_lease_that_was_asked_for_without_cni_is_kept(tmp_path: Path) -> None:
    """As for a container of Weave Net that was imported with --network, and starts again through Weave Net's paths."""
    async with open_host(tmp_path) as cni:
        await cni("ADD", conf(ipam=TWO), container="c1")
    async with open_host(tmp_path, boot="boot-2") as cni:
        allocated = await cni.node.allocate("c1", "10.1.2.0/24")
        assert len(await cni.reaper().check()) == 1
        assert await cni.leases() == [allocated]


async def test_runtimes_have_time_to_add_again(tmp_path: Path) -> None:
    """After a reboot, leases stay for `after_s` seconds, so that runtimes can add their containers again."""
    async with open_host(tmp_path) as cni:
        await cni("ADD")
    async with open_host(tmp_path, boot="boot-2") as cni:
        assert await cni.reaper(after_s=300.0).check() == []
        assert len(await cni.leases()) == 1


@pytest.mark.parametrize(
    ("boot", "waited_s", "said"),
    [
        ("boot-2", 0, "hold 5 addresses, and end within about 2 min (--reap-after); other leases from before this"),
        ("boot-2", 200, "hold 5 addresses, and stay while something may use these"),
        ("boot-1", 0, "no free address in 10.1.2.0/29: host1 owns 6 (none free)"),
    ],
)
async def test_a_full_subnet_names_the_leases_of_the_earlier_boot(
    tmp_path: Path, boot: str, waited_s: int, said: str
) -> None:
    small, ahead_s = conf(ipam={"subnet": "10.1.2.0/29"}), 0
    before = Environment(lambda: time.time() + ahead_s, lambda: ahead_s, boot_id=lambda: "boot-1")
    async with open_host(tmp_path, "boot-1", before, iprange="10.1.2.0/29") as cni:
        await cni.node.allocate("by-hand")
        for number in range(5):
            assert (await cni("ADD", small, container=f"c{number}")).done
    ahead_s += 60
    after = replace(before, boot_id=lambda: boot)
    async with open_host(tmp_path, boot, after, iprange="10.1.2.0/29", reap_after_s=90.0) as cni:
        ahead_s += waited_s

        assert said in (await cni("ADD", small, container="new")).message
        assert said in (await cni.node.status())["reason"]


async def test_a_restart_of_the_daemon_is_no_reboot(tmp_path: Path) -> None:
    async with open_host(tmp_path) as cni:
        await cni("ADD")
    async with open_host(tmp_path) as cni:
        assert await cni.reaper().check() == []


async def test_where_the_boot_cannot_be_told_nothing_is_released(tmp_path: Path) -> None:
    """If the boot id is unknown, no lease counts as one of an earlier boot."""
    async with open_host(tmp_path) as cni:
        await cni("ADD")
    async with open_host(tmp_path, boot="") as cni:
        await cni("ADD", container="c2")
        assert await cni.reaper().check() == []
    async with open_host(tmp_path, boot="boot-1") as cni:
        assert await cni.reaper().check() == []
        assert len(await cni.leases()) == 2


@pytest.mark.root
async def test_another_boot_id_is_no_reboot_while_the_namespace_is_still_there(tmp_path: Path, netns: Netns) -> None:
    """LXC mounts a boot id of its own, which a process with another /proc does not see, such as a daemon in a pod."""
    async with open_host(tmp_path) as cni:
        await cni("ADD", netns=netns.path)
    async with open_host(tmp_path, boot="boot-2") as cni:
        assert await cni.reaper().check() == []
        netns.remove()
        assert len(await cni.reaper().check()) == 1


class AddsBefore:
    """A node on which the attachment is added again between the reaper's decision and the release."""

    def __init__(self, host: Host, again: object) -> None:
        self._host = host
        self._again = again
        self.released = 0

    async def ask(self, verb: Verb) -> Answer:
        if isinstance(verb, Leases) and verb.id is None:
            answer = await self._host.node.ask(verb)
            await self._host("ADD", netns=str(self._again))
            return answer
        self.released += isinstance(verb, Release)
        return await self._host.node.ask(verb)


async def test_an_add_between_decision_and_release_keeps_the_lease(tmp_path: Path) -> None:
    async with open_host(tmp_path) as cni:
        await cni("ADD")
    async with open_host(tmp_path, boot="boot-2") as cni:
        reaper = cni.reaper()
        reaper._leases.asker = node = AddsBefore(cni, "/nowhere")

        assert await reaper.check() == []
        assert node.released == 0
        assert len(await cni.leases()) == 1


# ── a namespace that is gone ──────────────────────────────────────────────────────────────────────


def children(process: subprocess.Popen[bytes]) -> list[int]:
    return [int(child) for child in Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()]


@pytest.mark.root
async def test_a_lease_notes_the_namespace_it_was_made_for(cni: Host, netns: Netns) -> None:
    await cni("ADD", netns=netns.path)

    [lease] = await cni.leases()
    status = os.stat(netns.path)
    assert lease.labels["ringipam.netns"] == netns.path
    assert lease.labels["ringipam.netns-id"] == f"{status.st_dev}:{status.st_ino}"


@pytest.mark.root
async def test_a_lease_with_an_earlier_namespace_stays_while_a_process_has_its_address(cni: Host, netns: Netns) -> None:
    """The container was restarted with the same address, and an old disk has forgotten that."""
    process = started("unshare", "--net")
    try:
        await cni("ADD", conf(ipam={"ranges": [[{"subnet": "10.1.231.0/24"}]]}), netns=netns.path)
        [lease] = await cni.leases()
        for command in (("link", "set", "lo", "up"), ("address", "add", lease.interface, "dev", "lo")):
            await trio.run_process(["nsenter", f"--net=/proc/{process.pid}/ns/net", "ip", *command])
        netns.remove()
        reaper = cni.reaper(after_s=300.0, check_interval_s=0.0)

        assert await reaper.check() == await reaper.check() == []
        assert (await cni("DEL", netns="")).done, "as `ctr` sends it when containerd restarts"
        assert await cni.leases() == [lease]
    finally:
        process.kill()
        process.wait()
    assert await reaper.check() == [lease]


@pytest.mark.root
async def test_an_attachment_whose_namespace_is_gone_is_released_at_the_second_look(cni: Host, netns: Netns) -> None:
    await cni("ADD", conf(ipam=TWO), netns=netns.path)
    reaper = cni.reaper(after_s=300.0, check_interval_s=0.0)
    assert await reaper.check() == []

    netns.remove()
    first, second = await reaper.check(), await reaper.check()

    assert (first, len(second)) == ([], 2)
    assert await cni.leases() == []


@pytest.mark.root
async def test_two_looks_that_are_too_near_release_nothing(cni: Host, netns: Netns) -> None:
    await cni("ADD", netns=netns.path)
    netns.remove()
    reaper = cni.reaper(check_interval_s=30.0)

    assert [await reaper.check() for _ in range(5)] == [[]] * 5


@pytest.mark.root
async def test_a_process_in_the_namespace_keeps_the_lease_though_its_path_is_gone(cni: Host, netns: Netns) -> None:
    process = netns.process()
    try:
        await cni("ADD", netns=netns.path)
        netns.remove()
        reaper = cni.reaper()

        assert [await reaper.check() for _ in range(3)] == [[]] * 3
    finally:
        process.kill()
        process.wait()
    await reaper.check()
    await reaper.check()
    assert await cni.leases() == []


@pytest.mark.root
async def test_a_process_that_has_left_its_namespace_keeps_the_lease_while_it_runs(cni: Host) -> None:
    """A server that sandboxes itself goes on to use the sockets that it has opened there."""
    command = ["unshare", "--net", "sh", "-c", "echo; read line; exec unshare --net sh -c 'echo; read line'"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as server:
        assert server.stdin is not None
        assert server.stdout is not None
        server.stdout.readline()
        with keep_number(path := f"/proc/{server.pid}/ns/net"):
            await cni("ADD", netns=path)
            server.stdin.write(b"\n")
            server.stdout.readline()
            reaper = cni.reaper()

            assert [await reaper.check() for _ in range(3)] == [[]] * 3
            server.kill()
            server.wait()
            assert [len(await reaper.check()) for _ in range(2)] == [0, 1]


@pytest.mark.root
async def test_another_namespace_at_the_same_path_is_not_the_containers(cni: Host, netns: Netns) -> None:
    await cni("ADD", netns=netns.path)
    netns.remove()
    netns.make()
    reaper = cni.reaper()
    await reaper.check()

    assert len(await reaper.check()) == 1


@pytest.mark.root
async def test_a_new_namespace_for_the_attachment_keeps_the_lease_and_begins_anew(cni: Host, netns: Netns) -> None:
    await cni("ADD", netns=netns.path)
    netns.remove()
    reaper = cni.reaper()
    await reaper.check()

    netns.make()
    await cni("ADD", netns=netns.path)

    assert await reaper.check() == []
    assert await reaper.check() == []
    netns.remove()
    assert await reaper.check() == []


@pytest.mark.root
async def test_an_add_between_look_and_release_keeps_the_lease_whose_namespace_was_gone(
    cni: Host, netns: Netns
) -> None:
    await cni("ADD", netns=netns.path)
    netns.remove()
    reaper = cni.reaper()
    await reaper.check()
    process = started("unshare", "-n")
    try:
        reaper._leases.asker = node = AddsBefore(cni, f"/proc/{process.pid}/ns/net")

        assert await reaper.check() == []
        assert node.released == 0
    finally:
        process.kill()
        process.wait()


@pytest.mark.root
async def test_a_container_that_starts_in_a_namespace_just_before_its_release_keeps_the_lease(
    cni: Host, netns: Netns
) -> None:
    """The runtime holds the namespace open without a path or a process, while it prepares the container."""
    await cni("ADD", netns=netns.path)
    processes: list[subprocess.Popen[bytes]] = []

    class StartsBefore:
        """A node on which the container starts when the reaper has decided to release its address."""

        async def ask(self, verb: Verb) -> Answer:
            if isinstance(verb, Leases) and verb.id is not None:
                processes.append(started("nsenter", f"--net=/proc/{os.getpid()}/fd/{namespace.fileno()}"))
            return await cni.node.ask(verb)

    with open(netns.path, "rb") as namespace:
        netns.remove()
        reaper = Reaper(Attachments(StartsBefore(), cni.attachments.machine), after_s=300.0, check_interval_s=0.0)
        try:
            assert [await reaper.check() for _ in range(3)] == [[]] * 3
            assert len(processes) == 1
            assert len(await cni.leases()) == 1
        finally:
            for process in processes:
                process.kill()
                process.wait()


@pytest.mark.root
async def test_where_not_every_thread_can_be_seen_nothing_is_released(
    cni: Host, netns: Netns, monkeypatch: pytest.MonkeyPatch
) -> None:
    await cni("ADD", netns=netns.path)
    netns.remove()
    reaper = cni.reaper()
    readlink = os.readlink

    def forbidden(path: str | Path) -> str:
        if str(path).endswith(f"/{os.getpid()}/ns/net"):
            raise PermissionError(13, "Permission denied", str(path))
        return readlink(path)

    monkeypatch.setattr(os, "readlink", forbidden)
    assert [await reaper.check() for _ in range(3)] == [[]] * 3


async def test_what_could_not_be_identified_is_never_released(cni: Host, tmp_path: Path) -> None:
    file = tmp_path / "ns"
    file.touch()
    for number, path in enumerate(("/nowhere", str(file), "/proc/self/ns/net", "/proc/thread-self/ns/net", "relative")):
        await cni("ADD", container=f"c{number}", netns=path)
    file.unlink()
    reaper = cni.reaper()

    assert [await reaper.check() for _ in range(3)] == [[]] * 3
    assert all("ringipam.netns-id" not in lease.labels for lease in await cni.leases())


@pytest.mark.root
async def test_a_caller_that_is_not_seen_from_here_has_no_namespace_that_could_be_judged(
    cni: Host, netns: Netns, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If the daemon does not see the calling process, the lease records no namespace."""
    monkeypatch.setattr("ringipam.runtimes.cni.plugin.caller_process", lambda: 0)

    await cni("ADD", netns=netns.path)

    [lease] = await cni.leases()
    assert "ringipam.netns-id" not in lease.labels


@pytest.mark.root
async def test_a_del_without_a_namespace_keeps_the_lease_of_a_running_process_without_the_address(cni: Host) -> None:
    """A sandbox or virtual machine takes the address off the interface, and answers for it itself."""
    with started("unshare", "--net") as container:
        try:
            await cni("ADD", netns=f"/proc/{container.pid}/ns/net")

            assert (await cni("DEL", netns="")).done
            assert len(await cni.leases()) == 1
        finally:
            container.kill()


async def test_a_del_without_a_namespace_keeps_the_lease_of_a_process_that_runs_unseen(
    cni: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`ctr` sends it when it loses containerd. The daemon of the systemd unit sees no namespaces."""
    monkeypatch.setattr("ringipam.runtimes.cni.plugin.caller_process", lambda: 0)
    with started() as container:
        try:
            await cni("ADD", netns=f"/proc/{container.pid}/ns/net")

            assert (await cni("DEL", netns="")).done
            assert len(await cni.leases()) == 1
        finally:
            container.kill()

    await cni("DEL", netns="")
    assert await cni.leases() == []


@pytest.mark.root
async def test_a_del_without_a_namespace_keeps_the_lease_of_a_process_that_the_daemon_has_lost_sight_of(
    tmp_path: Path, netns: Netns, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The daemon was started by root at first, and then by the systemd unit, whose /proc hides other processes."""
    with netns.process() as container:
        netns.remove()
        try:
            async with open_host(tmp_path) as cni:
                await cni("ADD", netns=f"/proc/{container.pid}/ns/net")
                assert "ringipam.netns-id" in (await cni.leases())[0].labels
            (hiding := tmp_path / "proc").mkdir()
            (hiding / "self").symlink_to("/proc/self")
            monkeypatch.setattr("calling.machine_of", lambda _, boot: machine_of(tmp_path, boot, hiding))
            async with open_host(tmp_path) as cni:
                assert (await cni("DEL", netns="")).done
                assert len(await cni.leases()) == 1
        finally:
            container.kill()

    async with open_host(tmp_path) as cni:
        await cni("DEL", netns="")
        assert await cni.leases() == []


@pytest.mark.root
async def test_a_del_without_a_namespace_keeps_an_address_that_is_used_elsewhere_than_its_lease_says(
    cni: Host, netns: Netns
) -> None:
    """The lease was asked for without CNI, or has the labels of an earlier container from a replica."""
    await cni("ADD", conf(ipam={"ranges": [[{"subnet": "10.1.247.0/24"}]]}), netns="/nowhere")
    lease = await cni.node.allocate("c1", "10.1.247.0/24")
    subprocess.run(["ip", "-n", netns.name, "link", "set", "lo", "up"], check=True)
    subprocess.run(["ip", "-n", netns.name, "address", "add", f"{lease.address}/32", "dev", "lo"], check=True)
    with netns.process() as container:
        try:
            assert (await cni("DEL", netns="")).done
            assert await cni.leases() == [lease]
        finally:
            container.kill()

    await cni("DEL", netns="")
    assert await cni.leases() == []


@pytest.mark.parametrize(("path", "kept"), [("/proc/9999999/ns/net", 1), ("/run/netns/cni-gone", 0)])
async def test_a_daemon_that_sees_no_process_keeps_such_a_lease_only_for_ctr(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, path: str, kept: int
) -> None:
    monkeypatch.setattr("calling.machine_of", lambda _, boot: machine_of(tmp_path, boot, tmp_path))
    async with open_host(tmp_path) as cni:
        await cni("ADD", conf(ipam={"ranges": [[{"subnet": "10.1.246.0/24"}]]}), netns=path)
        await cni.node.allocate("c1", "10.1.246.0/24")

        await cni("DEL", netns="")

        assert len(await cni.leases()) == kept


async def test_the_del_of_the_runtime_ends_a_lease_that_the_del_of_a_failed_add_has_kept(
    cni: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ringipam.runtimes.cni.plugin.caller_process", lambda: 0)
    with started() as container:
        try:
            path = f"/proc/{container.pid}/ns/net"
            await cni("ADD", netns=path)

            await cni("DEL", netns=path, RINGIPAM_FAILED_ADD="1")
            assert len(await cni.leases()) == 1

            await cni("DEL", netns=path)
            assert await cni.leases() == []
        finally:
            container.kill()


@pytest.mark.root
@pytest.mark.parametrize("way", ["by the number of a process", "by a mount"])
async def test_a_path_that_leads_elsewhere_for_the_caller_is_not_judged_by_what_is_there_for_the_daemon(
    cni: Host, netns: Netns, monkeypatch: pytest.MonkeyPatch, way: str
) -> None:
    """If the path leads to another namespace for the caller than for the daemon, the lease records no namespace."""
    hide = 'mount -t tmpfs none /run/netns; exec "$@"'
    other, caller = netns.process(), started("unshare", "-pmf", "--mount-proc", "sh", "-c", hide, "sh")
    [inner] = children(caller)
    monkeypatch.setattr("ringipam.runtimes.cni.plugin.caller_process", lambda: inner)
    try:
        path = netns.path if way == "by a mount" else f"/proc/{other.pid}/ns/net"
        assert (await cni("ADD", netns=path)).done

        [lease] = await cni.leases()
        assert "ringipam.netns-id" not in lease.labels
    finally:
        for process in (other, caller):
            process.kill()
            process.wait()


@pytest.mark.root
async def test_a_daemon_that_starts_anew_where_it_sees_other_processes_releases_nothing(
    tmp_path: Path, netns: Netns, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A daemon that was restarted in another process namespace does not release leases of gone namespaces."""
    process = netns.process()
    try:
        async with open_host(tmp_path) as cni:
            await cni("ADD", netns=netns.path)
        netns.remove()  # as in a container without that mount
        elsewhere = started("unshare", "-pf", "--mount-proc")  # as without `hostPID`: /proc shows only the container
        try:
            [inner] = children(elsewhere)
            proc = Path(f"/proc/{inner}/root/proc")
            (link := tmp_path / "proc").mkdir()
            (link / "self").symlink_to(proc / "1")
            (link / "1").symlink_to(proc / "1")
            monkeypatch.setattr("calling.machine_of", lambda _, boot: machine_of(tmp_path, boot, link))
            async with open_host(tmp_path) as cni:
                reaper = cni.reaper()

                assert cni.attachments.machine.in_use() is not None
                assert [await reaper.check() for _ in range(3)] == [[]] * 3
                assert len(await cni.leases()) == 1
        finally:
            elsewhere.kill()
            elsewhere.wait()
    finally:
        process.kill()
        process.wait()


# ── in the daemon ───────────────────────────────────────────────────────────────────────────────────


async def test_the_daemon_looks_by_itself(tmp_path: Path) -> None:
    async with open_host(tmp_path) as cni:
        await cni("ADD")
    async with open_host(tmp_path, boot="boot-2") as cni:
        config = replace(cni.node.config, reap_after_s=0.0)
        async with open_cni(config, cni.node, cni.attachments.machine, check_interval_s=0.01):
            with trio.fail_after(20):
                while await cni.leases():
                    await trio.sleep(0.01)


class Refusing:
    """A node that first raises these errors, then works."""

    def __init__(self, host: Host, *refusals: Exception) -> None:
        self._node = host.node
        self._refusals = list(refusals)

    async def ask(self, verb: Verb) -> Answer:
        if self._refusals:
            await trio.lowlevel.checkpoint()
            raise self._refusals.pop()
        return await self._node.ask(verb)


async def test_looking_goes_on_after_an_error_and_a_defect(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    async with open_host(tmp_path) as cni:
        await cni("ADD")
    async with open_host(tmp_path, boot="boot-2") as cni:
        reaper = cni.reaper(check_interval_s=0.01)
        reaper._leases.asker = Refusing(cni, KeyError("a defect"), StoreError("the disk is full"))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(reaper.run)
            with trio.fail_after(20):
                while await cni.leases():
                    await trio.sleep(0.01)
            nursery.cancel_scope.cancel()

    assert len([record for record in caplog.records if record.exc_info]) == 1


async def test_thousands_of_leases_are_looked_through(cni: Host) -> None:
    async with trio.open_nursery() as nursery:
        for number in range(1_200):
            nursery.start_soon(cni.node.allocate, f"by-hand-{number}")

    assert await cni.reaper().check() == []


@pytest.mark.root
async def test_dels_of_ended_containers_share_their_searches_of_all_processes(
    cni: Host, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    """After a restart of the daemon, every ADD waits for the stored DELs."""
    containers = [f"c{number}" for number in range(20)]
    for name in containers:
        with started("unshare", "--net") as container:
            await cni("ADD", conf(ipam=TWO), container=name, netns=(path := f"/proc/{container.pid}/ns/net"))
            request.addfinalizer(keep_number(path).close)
            container.kill()
    listed: list[object] = []

    def slowly(path: str, listdir: Callable[[str], list[str]] = os.listdir) -> list[str]:
        if str(path) == "/proc":
            listed.append(path)
            time.sleep(0.2)
        return listdir(path)

    scanned: list[object] = []
    monkeypatch.setattr(os, "listdir", slowly)
    monkeypatch.setattr(engine, "_addresses_in_containers", lambda: scanned.append(time.sleep(0.2)) or {})
    async with trio.open_nursery() as nursery:
        for name in containers:
            nursery.start_soon(cni, "DEL", conf(ipam=TWO), name, "")

    assert await cni.leases() == []
    assert 1 <= len(listed) <= 5
    assert 1 <= len(scanned) <= 5
