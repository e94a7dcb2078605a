"""The kernel reports each way in which a path comes to lead to something else, so that nothing polls."""

import os
import shutil
import socket
import subprocess
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, closing
from pathlib import Path
from typing import NoReturn
from unittest.mock import Mock

import pytest
import trio
from trio.testing import MockClock

from ringipam.host.upkeep import running
from ringipam.kernel.inotify import Inotify
from ringipam.node.clock import SLOW_S, next_round_s
from ringipam.node.disk import Disk
from ringipam.node.file_changes import POLL_S, FileChanges
from ringipam.node.store.store import Store
from ringipam.node.watches import Watch

SOON_S = 1.0


@asynccontextmanager
async def watching(path: Path, inotify: Callable[[], Inotify] = Inotify, **options: bool) -> AsyncIterator[Watch]:
    """The block begins right after the comparison that is made each minute."""
    files, watch = FileChanges(inotify), Watch()
    async with running(files.run):
        with files.watching([path], watch.wake, **options):
            await trio.sleep_until(next_round_s(SLOW_S) + SOON_S)
            watch.take()
            yield watch


async def is_noticed(watch: Watch, within_s: float = SOON_S) -> bool:
    await trio.sleep(within_s)
    return watch.take()


@pytest.fixture
def secret(tmp_path: Path) -> Path:
    """A file behind two symbolic links, as Kubernetes mounts a secret."""
    for version in "old", "new":
        (tmp_path / "volume" / version).mkdir(parents=True)
        (tmp_path / "volume" / version / "key").write_text(version)
    (tmp_path / "volume" / "data").symlink_to("../volume/old")
    (tmp_path / "volume" / "next").symlink_to("new")
    (tmp_path / "volume" / "key").symlink_to(tmp_path / "volume" / "data" / "key")
    return tmp_path / "volume" / "key"


CHANGES: dict[str, Callable[[Path], object]] = {
    "written": lambda volume: (volume / "key").write_text("longer"),
    "deleted": lambda volume: (volume / "old" / "key").unlink(),
    "replaced": lambda volume: (volume / "new" / "key").replace(volume / "old" / "key"),
    "another link": lambda volume: (volume / "next").replace(volume / "data"),
    "its directory moved": lambda volume: volume.rename(volume.with_name("moved")),
    "its directory deleted": shutil.rmtree,
}


@pytest.mark.parametrize("change", CHANGES)
async def test_a_change_of_an_open_file_is_noticed_at_once(
    secret: Path, change: str, autojump_clock: MockClock
) -> None:
    with secret.open():
        async with watching(secret) as watch:
            assert not await is_noticed(watch)
            CHANGES[change](secret.parent)
            assert await is_noticed(watch)


DATA_LOSSES: dict[str, Callable[[Path], object]] = {
    "deleted": shutil.rmtree,
    "moved": lambda data: data.rename(data.with_name("moved")),
    "the database deleted": lambda data: (data / "ringipam.db").unlink(),
    "the log deleted": lambda data: (data / "ringipam.db-wal").unlink(),
}


@pytest.mark.parametrize("loss", DATA_LOSSES)
async def test_lost_data_is_noticed_within_a_second(tmp_path: Path, loss: str, autojump_clock: MockClock) -> None:
    files, errors = FileChanges(), []

    async def watch() -> None:
        errors.append(await Disk(store, Mock()).displaced(files))

    with closing(Store.open(tmp_path / "data")) as store:
        async with running(files.run, watch):
            await trio.sleep_until(next_round_s(SLOW_S) + SOON_S)
            assert errors == []
            DATA_LOSSES[loss](tmp_path / "data")
            await trio.sleep(SOON_S)

    [error] = errors
    assert "was deleted, moved or replaced while in use" in error.message


async def test_a_write_counts_only_for_those_who_ask_for_the_content(secret: Path, autojump_clock: MockClock) -> None:
    async with watching(secret, with_content=False) as watch:
        secret.write_text("longer")
        assert not await is_noticed(watch)


async def test_a_new_name_in_a_directory_is_noticed(tmp_path: Path, autojump_clock: MockClock) -> None:
    os.utime(tmp_path, (0, 0))
    async with watching(tmp_path) as watch:
        (tmp_path / "new").touch()
        assert await is_noticed(watch)


@pytest.mark.root
async def test_a_mount_that_hides_a_file_is_noticed(secret: Path, autojump_clock: MockClock) -> None:
    async with watching(secret) as watch:
        subprocess.check_call(["mount", "-t", "tmpfs", "tmpfs", secret.parent])
        try:
            assert await is_noticed(watch)
        finally:
            subprocess.check_call(["umount", "--lazy", secret.parent])
        assert await is_noticed(watch)


async def test_a_socket_is_awaited_in_directories_that_come_one_by_one(
    tmp_path: Path, autojump_clock: MockClock
) -> None:
    files, path = FileChanges(), tmp_path / "a" / "b" / "s"

    async def install() -> None:
        for directory in path.parent.parent, path.parent:
            await trio.sleep(SOON_S)
            directory.mkdir()
        await trio.sleep(SOON_S)
        with socket.socket(socket.AF_UNIX) as listener:
            listener.bind(str(path))

    await trio.sleep_until(next_round_s(SLOW_S))
    async with running(files.run, install):
        with trio.fail_after(4 * SOON_S):
            await files.until_socket(path)

    assert path.is_socket()


async def test_files_are_polled_if_the_user_has_no_instance_of_inotify_left(
    secret: Path, autojump_clock: MockClock
) -> None:
    def refuse() -> NoReturn:
        raise OSError("too many open files")

    async with watching(secret, refuse) as watch:
        secret.unlink()
        assert await is_noticed(watch, POLL_S)


async def test_two_rounds_follow_a_change_and_otherwise_one_a_minute(autojump_clock: MockClock) -> None:
    watch, rounds = Watch(), []

    async def check() -> None:
        while True:
            await watch.next_round(5)
            rounds.append(trio.current_time())

    async with running(check):
        await trio.sleep(71)
        watch.wake()
        await trio.sleep(50)

    assert rounds == [5, 10, 60, 75, 80, 120]
