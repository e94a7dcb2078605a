"""No acknowledged lease is lost if the disk is full, becomes read-only or loses power (S14).

The disks are real file systems, in memory or on a loop device. The loss of power is simulated with ext4's shutdown,
which stops all writes at once, including the journal. Data that was not synced is lost.
"""

import fcntl
import os
import random
import shutil
import struct
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
from daemons import halt
from process import Daemon

from ringipam import Client, DaemonUnreachableError, Lease, StoreError

EXT4_SHUTDOWN = 0x8004587D
"""EXT4_IOC_SHUTDOWN in the kernel's fs/ext4/ext4.h."""
WITHOUT_FLUSHING_THE_LOG = struct.pack("I", 2)
POWER_CUTS = 5

pytestmark = [pytest.mark.long, pytest.mark.root]


def run(*command: str | Path) -> str:
    return subprocess.run([str(word) for word in command], check=True, capture_output=True, text=True).stdout


@contextmanager
def mounted(kind: str, at: Path) -> Iterator[Path]:
    """Mount a small disk. With `loop`, its data is in an image file beside the mount point."""
    at.mkdir()
    if kind == "loop":
        if shutil.which("mkfs.ext4") is None:
            pytest.skip("needs mkfs.ext4")
        run("truncate", "-s", "24M", at.with_suffix(".img"))
        run("mkfs.ext4", "-q", at.with_suffix(".img"))
    mount(kind, at)
    try:
        yield at
    finally:
        subprocess.run(["umount", "--lazy", at])  # lazy, as the daemon of a failed test may still use it


def mount(kind: str, at: Path) -> None:
    if kind == "tmpfs":
        run("mount", "-t", "tmpfs", "-o", "size=2m", "tmpfs", at)
    else:
        run("mount", "-o", "loop", at.with_suffix(".img"), at)


def mount_again(at: Path) -> None:
    """Mount a copy of the image, as another mount namespace may still have the disk itself, with its broken state."""
    image, copy = at.with_suffix(".img"), at.with_suffix(".copy")
    run("umount", at)
    run("cp", "--sparse=always", image, copy)
    copy.replace(image)
    mount("loop", at)


def source_of(at: Path) -> str:
    return run("findmnt", "-n", "-o", "SOURCE", at).strip()


@pytest.mark.parametrize("kind", ["tmpfs", "loop"])
def test_a_full_disk_refuses_new_work_keeps_what_is_and_recovers_when_there_is_room(
    daemon: Daemon, tmp_path: Path, kind: str
) -> None:
    with mounted(kind, tmp_path / "data") as disk:
        client = daemon.start()
        kept = client.allocate("kept")
        filler = disk / "filler"
        _fill(filler)

        confirmed = [kept, *_allocate_until_refused(client)]
        assert client.lookup("kept") == [kept]
        assert sorted(client.leases(), key=by_number) == sorted(confirmed, key=by_number)
        status = client.status()
        assert (status["state"], status["serving"], status["leases"]) == ("refusing", False, len(confirmed))
        assert "the disk is full" in str(status["reason"])
        with pytest.raises(StoreError, match="the disk is full"):
            client.release("kept")
        assert client.history("10.32.0.9")["address"] == "10.32.0.9"

        filler.unlink()
        lease = _allocate_until_it_works(client)
        assert client.lookup("after") == [lease]
        assert {found.lease for found in client.leases()} == {found.lease for found in [*confirmed, lease]}
        client.close()
        assert daemon.stop() == 0


def test_a_daemon_that_starts_on_a_full_disk_says_so(daemon: Daemon, tmp_path: Path) -> None:
    with mounted("tmpfs", tmp_path / "data") as disk:
        daemon.start().close()
        assert daemon.stop() == 0
        _fill(disk / "filler")

        assert "the disk is full" in daemon.refuses_to_start()


def test_a_disk_that_becomes_read_only_is_said_to_be_and_keeps_what_was_told(daemon: Daemon, tmp_path: Path) -> None:
    with mounted("loop", tmp_path / "data") as disk:
        client = daemon.start()
        kept = sorted((client.allocate(f"c{number}") for number in range(20)), key=by_number)

        _break_file_system(disk)
        with pytest.raises(StoreError, match=r"read-only|input/output error"):
            client.allocate("refused")
        assert sorted(client.leases(), key=by_number) == kept
        assert "ringipam.db" in str(client.status()["reason"])
        client.close()
        daemon.kill()

        mount_again(disk)
        client = daemon.start()
        assert sorted(client.leases(), key=by_number) == kept
        assert client.allocate("c20").address not in {lease.address for lease in kept}
        client.close()
        assert daemon.stop() == 0


def _break_file_system(disk: Path) -> None:
    """Trigger an error in ext4, which then becomes read-only."""
    run("mount", "-o", "remount,errors=remount-ro", disk)
    Path(f"/sys/fs/ext4/{Path(source_of(disk)).name}/trigger_fs_error").write_text("1")


@pytest.mark.slow
def test_no_acknowledged_lease_is_lost_when_the_power_is(daemon: Daemon, tmp_path: Path) -> None:
    """An acknowledged lease is on the disk, even if nothing is written from that moment on."""
    chance = random.Random(2026)
    granted: list[Lease] = []
    with mounted("loop", tmp_path / "data") as disk:
        for cut in range(POWER_CUTS):
            client = daemon.start()
            found = {lease.lease: lease for lease in client.leases()}
            assert [lease for lease in granted if found.get(lease.lease) != lease] == [], f"lost by cut {cut}"
            assert len({lease.address for lease in found.values()}) == len(found)
            granted = list(found.values())
            (disk / f"unsynced{cut}").write_bytes(b"x" * 10_000)

            under_way = threading.Thread(target=_allocate_while_it_lives, args=(client, cut, granted))
            under_way.start()
            time.sleep(chance.uniform(0.05, 0.6))
            _halt(daemon)
            _lose_power(disk)
            daemon.kill()
            under_way.join(timeout=30)
            assert not under_way.is_alive()
            client.close()
            mount_again(disk)
            assert not _survived(disk / f"unsynced{cut}"), "the power was not lost"

        client = daemon.start()
        assert {lease.lease for lease in granted} <= {lease.lease for lease in client.leases()}
        client.close()
        assert daemon.stop() == 0


def _halt(daemon: Daemon) -> None:
    """Stop all threads of the daemon, as a machine without power does nothing more.

    Otherwise a sync in progress could return successfully although ext4's shutdown kept its data off the disk (ext4
    does not report extents that it failed to convert), and the daemon would acknowledge the lease.
    """
    assert daemon.process is not None
    halt(daemon.process)


def _lose_power(disk: Path) -> None:
    descriptor = os.open(disk, os.O_RDONLY)
    try:
        fcntl.ioctl(descriptor, EXT4_SHUTDOWN, WITHOUT_FLUSHING_THE_LOG)
    finally:
        os.close(descriptor)


def _survived(file: Path) -> bool:
    return file.exists() and file.read_bytes() == b"x" * 10_000


def _allocate_while_it_lives(client: Client, cut: int, granted: list[Lease]) -> None:
    with suppress(StoreError, DaemonUnreachableError):
        for number in range(100_000):
            granted.append(client.allocate(f"p{cut}-{number}"))


def by_number(lease: Lease) -> str:
    return lease.lease


def _fill(filler: Path) -> None:
    with suppress(OSError), filler.open("wb", buffering=0) as file:
        while True:
            file.write(b"x" * 4096)


def _allocate_until_refused(client: Client) -> Iterator[Lease]:
    with suppress(StoreError):
        for number in range(10_000):
            yield client.allocate(f"c{number}")


def _allocate_until_it_works(client: Client) -> Lease:
    for _ in range(200):
        try:
            return client.allocate("after")
        except StoreError:
            time.sleep(0.1)
    raise AssertionError("the node did not recover within 20 s")
