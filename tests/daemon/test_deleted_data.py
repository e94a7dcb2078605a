"""If the data directory of a running daemon is deleted, moved or replaced, no address is issued twice."""

import shutil
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from daemons import until
from process import PROGRAM, Daemon

from ringipam import Client, StoreError

pytestmark = pytest.mark.long


WHY = "was deleted, moved or replaced while in use"


def delete(data: Path) -> None:
    shutil.rmtree(data)


def delete_the_database(data: Path) -> None:
    (data / "ringipam.db").unlink()


def move(data: Path) -> None:
    data.rename(data.with_name("moved"))


def replace_by_a_copy(data: Path) -> None:
    move(data)
    shutil.copytree(data.with_name("moved"), data)


def mount_over(data: Path) -> None:
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", data], check=True)


@pytest.fixture
def unmounted(daemon: Daemon) -> Iterator[None]:
    yield
    if daemon.data.is_mount():
        subprocess.run(["umount", daemon.data], check=True)


WAYS = [delete, delete_the_database, move, replace_by_a_copy, pytest.param(mount_over, marks=pytest.mark.root)]


@pytest.mark.usefixtures("unmounted")
@pytest.mark.parametrize("lose", WAYS)
def test_the_very_next_allocation_is_refused(daemon: Daemon, lose: Callable[[Path], None]) -> None:
    with daemon.start() as client:
        for number in range(20):  # after so many fast commits, the next one runs in the daemon's main thread
            kept = client.allocate(f"c{number}")

        lose(daemon.data)

        with pytest.raises(StoreError, match=WHY):
            client.allocate("new")
        assert client.lookup("c19") == [kept]


@pytest.mark.usefixtures("unmounted")
@pytest.mark.parametrize("lose", WAYS)
def test_lost_data_is_noticed_though_nobody_asks(daemon: Daemon, lose: Callable[[Path], None]) -> None:
    with daemon.start() as client:
        client.allocate("c")

        lose(daemon.data)

        _wait_until_noticed(daemon)
        status = client.status()
        assert (status["state"], status["serving"]) == ("refusing", False)
        assert WHY in str(status["reason"])


def test_a_directory_that_is_put_back_is_used_again(daemon: Daemon) -> None:
    with daemon.start() as client:
        kept = client.allocate("kept")
        move(daemon.data)
        with pytest.raises(StoreError):
            client.allocate("new")

        daemon.data.with_name("moved").rename(daemon.data)
        _wait_until_ready(client)

        assert client.lookup("kept") == [kept]
        assert client.allocate("new").address != kept.address


@pytest.mark.parametrize("ways", [[delete], [delete_the_database, move]], ids=["deleted", "the rest moved away"])
def test_what_was_deleted_is_saved_by_a_backup_and_the_next_start_knows_it(
    daemon: Daemon, tmp_path: Path, ways: list[Callable[[Path], None]]
) -> None:
    daemon.options = (*daemon.options, "--iprange", "fd00::/64")
    with daemon.start() as client:
        kept = client.allocate_all("c", ["10.32.0.0/12", "fd00::/64"])
        for lose in ways:
            lose(daemon.data)
        _wait_until_noticed(daemon)
        backup = (*PROGRAM, "backup", str(tmp_path / "saved"), "--data-dir", str(daemon.data))
        subprocess.run(backup, check=True)
    assert daemon.stop() == 0

    daemon.data.mkdir()
    (tmp_path / "saved").rename(daemon.data / "ringipam.db")

    with daemon.start() as client:
        assert client.lookup("c") == kept
        assert client.allocate("new").address != kept[0].address
    assert daemon.stop() == 0


@pytest.mark.root
def test_a_backup_finds_what_was_deleted_under_a_daemon_with_the_mounts_of_the_unit(
    daemon: Daemon, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The kernel then detaches the daemon's mount of the directory, and shows its files without their path."""
    daemon.data.mkdir(parents=True)
    mounted = ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" "$0" && exec "$@"', str(daemon.data)]
    monkeypatch.setattr(daemon, "command", lambda plain=daemon.command: [*mounted, *plain()])
    backup = (*PROGRAM, "backup", str(tmp_path / "saved"), "--data-dir")
    with daemon.start() as client:
        kept = client.allocate("c")
        delete(daemon.data)
        assert subprocess.run([*backup, str(tmp_path / "another")], check=False).returncode == 1
        subprocess.run([*backup, str(daemon.data)], check=True)
    assert daemon.stop() == 0

    daemon.data.mkdir()
    (tmp_path / "saved").rename(daemon.data / "ringipam.db")

    with daemon.start() as client:
        assert client.leases() == [kept]


def test_a_backup_is_not_rolled_back_by_the_log_of_an_older_copy(daemon: Daemon, tmp_path: Path) -> None:
    with daemon.start() as client:
        kept = [client.allocate("first")]
        shutil.copyfile(daemon.data / "ringipam.db-wal", tmp_path / "older")
        kept.append(client.allocate("second"))
    assert daemon.stop() == 0
    subprocess.run([*PROGRAM, "backup", str(tmp_path / "saved"), "--data-dir", str(daemon.data)], check=True)
    (tmp_path / "saved").rename(daemon.data / "ringipam.db")
    (tmp_path / "older").rename(daemon.data / "ringipam.db-wal")

    why = "ringipam.db-wal belongs to another database"
    assert why in daemon.refuses_to_start()
    for command in (["check"], ["repair", "--yes"], ["backup", str(tmp_path / "again")]):
        arguments = [*PROGRAM, *command, "--data-dir", str(daemon.data)]
        assert why in subprocess.run(arguments, check=False, capture_output=True, text=True).stderr

    (daemon.data / "ringipam.db-wal").unlink()
    with daemon.start() as client:
        assert client.leases() == kept


def test_a_backup_of_a_deleted_database_is_refused_while_its_log_is_moved_away(daemon: Daemon, tmp_path: Path) -> None:
    backup = (*PROGRAM, "backup", str(tmp_path / "saved"), "--data-dir", str(daemon.data))
    with daemon.start() as client:
        lease = client.allocate("c")
        delete_the_database(daemon.data)
        (daemon.data / "ringipam.db-wal").rename(tmp_path / "away")

        refused = subprocess.run(backup, check=False, capture_output=True, text=True)
        (tmp_path / "away").rename(daemon.data / "ringipam.db-wal")
        subprocess.run(backup, check=True)

    assert "put it back" in refused.stderr
    assert lease.lease.encode() in (tmp_path / "saved").read_bytes()


def test_a_backup_does_not_take_a_new_database_for_the_deleted_one(daemon: Daemon, tmp_path: Path) -> None:
    with daemon.start() as client:
        client.allocate("c")
        shutil.copytree(daemon.data, tmp_path / "copy")
        delete(daemon.data)
        (tmp_path / "copy").rename(daemon.data)

        backup = (*PROGRAM, "backup", str(tmp_path / "saved"), "--data-dir", str(daemon.data))
        done = subprocess.run(backup, check=False, capture_output=True, text=True)

    assert done.returncode == 1
    assert "still uses a deleted" in done.stderr


def test_a_deleted_write_ahead_log_loses_nothing(daemon: Daemon) -> None:
    with daemon.start() as client:
        kept = client.allocate("kept")
        (daemon.data / "ringipam.db-wal").unlink()
        _wait_until_noticed(daemon)
        _wait_until_ready(client)
        after = client.allocate("after")
        daemon.kill()

    with daemon.start() as client:
        assert client.leases() == [kept, after]


def _wait_until_noticed(daemon: Daemon) -> None:
    until("the log says why", lambda: WHY in daemon.log)


def _wait_until_ready(client: Client) -> None:
    until("it is ready", lambda: client.status()["state"] == "ready")


def test_a_second_daemon_in_the_same_place_is_left_alone(daemon: Daemon, tmp_path: Path) -> None:
    second = Daemon(tmp_path / "second", name="h2")
    second.directory.mkdir()
    second.data.symlink_to(daemon.data)
    with daemon.start() as client:
        client.allocate("c")
        delete(daemon.data)
        daemon.data.mkdir()
        try:
            with second.start() as other:
                kept = other.allocate("kept")
                with pytest.raises(StoreError, match=WHY):
                    client.allocate("new")
                assert daemon.stop() == 0
        finally:
            second.kill()

    try:
        with second.start() as other:
            assert other.leases() == [kept]
    finally:
        second.kill()
