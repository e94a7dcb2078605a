"""Committed data survives kills and full disks, failures are reported, and no other user can read the data."""

import os
import resource
import shutil
import signal
import sqlite3
import stat
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from ipaddress import IPv4Network
from pathlib import Path
from types import SimpleNamespace

import pytest

from ringipam.core.durable import PutLease, PutMeta
from ringipam.daemon import DaemonStore
from ringipam.errors import StoreError
from ringipam.model.lease import Lease
from ringipam.node.store.store import LOG_SIZE, Store

pytestmark = pytest.mark.long


SUBNET = IPv4Network("10.32.0.0/12")
ROOT = Path(__file__).parents[2]


def lease(number: int) -> Lease:
    since = datetime(2026, 11, 21, 9, tzinfo=UTC)
    return Lease(f"L{number:05}", f"c{number}", SUBNET[number + 1], 12, SUBNET, "container", "host1", since)


@contextmanager
def opened(directory: Path) -> Iterator[Store]:
    store = Store.open(directory)
    try:
        yield store
    finally:
        store.close()


def start(program: str, directory: Path) -> subprocess.Popen[str]:
    """Start another process, with the data directory as its argument."""
    command = [sys.executable, "-c", program, str(directory)]
    return subprocess.Popen(command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)


# ── one process at a time ─────────────────────────────────────────────────────────────────────────

HOLDER = """
import sys
from pathlib import Path
from ringipam.node.store.store import Store
store = Store.open(Path(sys.argv[1]))
print("held", flush=True)
sys.stdin.read()
store.close()
"""


def test_a_directory_in_use_is_refused_by_naming_who_has_it(tmp_path: Path) -> None:
    with start(HOLDER, tmp_path) as holder:
        assert holder.stdout is not None
        assert holder.stdout.readline() == "held\n"

        with pytest.raises(StoreError, match=f"in use by process {holder.pid}"):
            Store.open(tmp_path)
        (tmp_path / "lock").unlink()
        with pytest.raises(StoreError, match="in use by another process"):
            Store.open(tmp_path)

        holder.communicate("")
    with opened(tmp_path):
        pass


def test_a_directory_that_cannot_be_made_is_refused(tmp_path: Path) -> None:
    (tmp_path / "file").touch()

    with pytest.raises(StoreError, match="cannot use the data directory"):
        Store.open(tmp_path / "file")
    with pytest.raises(StoreError, match="cannot use the data directory"):
        Store.open(tmp_path / "file" / "below")


def test_nobody_else_can_read_what_is_stored(tmp_path: Path) -> None:
    with opened(tmp_path / "a" / "data") as store:
        store.commit([PutMeta("peer", "host1.3f9a")])
        modes = {path.name: stat.S_IMODE(path.stat().st_mode) for path in (tmp_path / "a" / "data").iterdir()}

    assert stat.S_IMODE((tmp_path / "a" / "data").stat().st_mode) == 0o700
    assert set(modes.values()) == {0o600}
    assert {"ringipam.db", "ringipam.db-wal", "lock"} <= set(modes)


# ── kills and restarts ────────────────────────────────────────────────────────────────────────────

COMMITTER = """
import sys
from pathlib import Path
from itertools import count
sys.path.insert(0, "tests/store")
from test_store_durability import lease
from ringipam.core.durable import PutLease
from ringipam.node.store.store import Store
store = Store.open(Path(sys.argv[1]))
for number in count():
    store.commit([PutLease(lease(number))])
    print(lease(number).lease, flush=True)
"""


def test_every_acknowledged_commit_survives_a_kill(tmp_path: Path) -> None:
    with start(COMMITTER, tmp_path) as committer:
        assert committer.stdout is not None
        acknowledged = [committer.stdout.readline().strip() for _ in range(1_200)]
        committer.send_signal(signal.SIGKILL)
        acknowledged += committer.stdout.read().split()

    with opened(tmp_path) as store:
        kept = store.load().leases

    assert set(acknowledged) <= set(kept)
    assert len(kept) <= len(acknowledged) + 1


def test_after_opening_everything_is_in_the_database_itself(tmp_path: Path) -> None:
    """The log of a killed process may never have been synced, and what is loaded from it will be acted upon."""
    with start(COMMITTER, tmp_path) as committer:
        assert committer.stdout is not None
        first = committer.stdout.readline().strip()
        committer.kill()

    with opened(tmp_path):
        assert not (tmp_path / "ringipam.db-wal").stat().st_size
        db = sqlite3.connect(f"file:{tmp_path}/ringipam.db?immutable=1", uri=True)
        found = db.execute("SELECT count(*) FROM leases WHERE lease = ?", (first,)).fetchone()
        db.close()

    assert found == (1,)


def test_the_log_does_not_grow_with_what_is_committed(tmp_path: Path) -> None:
    with opened(tmp_path) as store:
        for number in range(3_000):
            store.commit([PutLease(lease(number % 10))])

        assert (tmp_path / "ringipam.db-wal").stat().st_size < 8 << 20


def test_the_commits_of_a_daemon_need_not_extend_the_log(tmp_path: Path) -> None:
    log, store = tmp_path / "ringipam.db-wal", DaemonStore.open(tmp_path)
    try:
        size = log.stat().st_size
        for number in range(100):
            store.commit([PutLease(lease(number))])

        assert log.stat().st_size == size >= LOG_SIZE
    finally:
        store.close()


@pytest.mark.parametrize(("before", "after"), [(0, 0), (0, 5), (5, 0), (5, 5)])
def test_a_crash_loses_no_commit_of_a_reserved_log(tmp_path: Path, before: int, after: int) -> None:
    with opened(tmp_path / "data") as store:
        for number in range(before):
            store.commit([PutLease(lease(number))])
        store.reserve_log()
        for number in range(before, before + after):
            store.commit([PutLease(lease(number))])
        shutil.copytree(tmp_path / "data", tmp_path / "crashed", ignore=shutil.ignore_patterns("*-shm"))

    with opened(tmp_path / "crashed") as store:
        assert len(store.load().leases) == before + after


def test_no_room_is_reserved_on_a_disk_that_is_nearly_full(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ringipam.node.store.directory.disk_usage", lambda _: SimpleNamespace(free=2 * LOG_SIZE))
    with opened(tmp_path) as store:
        store.reserve_log()

        assert not (tmp_path / "ringipam.db-wal").stat().st_size


def test_the_store_works_if_the_log_cannot_be_reserved(tmp_path: Path) -> None:
    with opened(tmp_path) as store:
        with files_cannot_grow(10_000):
            store.reserve_log()

        store.commit([PutLease(lease(1))])

        assert len(store.load().leases) == 1


# ── failures ──────────────────────────────────────────────────────────────────────────────────────


@contextmanager
def files_cannot_grow(size: int) -> Iterator[None]:
    """Make the kernel refuse to write any file of this process beyond `size`."""
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (size, hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))


def test_a_write_that_fails_fails_the_commit_and_nothing_of_it_stays(tmp_path: Path) -> None:
    with opened(tmp_path) as store:
        store.commit([PutLease(lease(0))])

        with files_cannot_grow((tmp_path / "ringipam.db-wal").stat().st_size), pytest.raises(StoreError) as caught:
            store.commit([PutLease(lease(number)) for number in range(1, 2_000)])
        store.reopen()

        assert "ringipam.db" in caught.value.message
        assert set(store.load().leases) == {"L00000"}
        store.commit([PutLease(lease(1))])
        assert set(store.load().leases) == {"L00000", "L00001"}


def test_after_a_failure_nothing_works_until_it_is_reopened(tmp_path: Path) -> None:
    with opened(tmp_path) as store:
        with files_cannot_grow(4_096), pytest.raises(StoreError):
            store.commit([PutLease(lease(number)) for number in range(2_000)])

        with pytest.raises(StoreError):
            store.commit([PutLease(lease(1))])
        with pytest.raises(StoreError):
            store.load()

        store.reopen()
        assert store.load().leases == {}


def test_after_a_failure_the_last_commit_that_succeeded_can_still_be_read(tmp_path: Path) -> None:
    with opened(tmp_path) as store:
        store.commit([PutLease(lease(0))])
        written, too_long = (tmp_path / "ringipam.db-wal").stat().st_size, [PutLease(lease(n)) for n in range(1, 2_000)]

        with files_cannot_grow(written), pytest.raises(StoreError):
            store.commit(too_long)
        assert set(store.last_committed().leases) == {"L00000"}

        with files_cannot_grow(written), pytest.raises(StoreError):
            store.reopen()
        assert set(store.last_committed().leases) == {"L00000"}


def test_a_deleted_log_is_named_until_its_data_is_saved_and_no_backup_is_proposed(tmp_path: Path) -> None:
    """The daemon goes on afterwards, so a start from that backup would issue addresses again."""
    with opened(tmp_path) as store:
        store.commit([PutLease(lease(number)) for number in range(1_000)])
        (tmp_path / "ringipam.db-wal").unlink()

        with pytest.raises(StoreError, match=r"db-wal was deleted.* do not stop") as refused:
            store.commit([PutLease(lease(1_000))])
        with files_cannot_grow(1), pytest.raises(StoreError, match="do not stop"):
            store.reopen()
        store.reopen()

        assert "ringipam backup" not in refused.value.message
        assert len(store.load().leases) == 1_000


def test_a_commit_to_a_deleted_database_is_not_shown(tmp_path: Path) -> None:
    with opened(tmp_path) as store:
        store.commit([PutLease(lease(0))])
        (tmp_path / "ringipam.db").unlink()

        with pytest.raises(StoreError, match="was deleted, moved or replaced"):
            store.commit([PutLease(lease(1))])

        assert set(store.last_committed().leases) == {"L00000"}


@pytest.mark.parametrize(
    "change",
    [
        PutMeta("peer", "\ud800"),  # not valid Unicode
        PutMeta("boots", 1 << 70),  # type: ignore[arg-type]
        PutMeta("boots", None),  # type: ignore[arg-type]
    ],
    ids=["text", "number", "nothing"],
)
def test_what_cannot_be_stored_fails_as_a_whole(tmp_path: Path, change: PutMeta) -> None:
    with opened(tmp_path) as store:
        with pytest.raises(StoreError):
            store.commit([PutLease(lease(0)), change])

        store.reopen()
        assert store.load().leases == {}


def test_a_change_that_is_none_leaves_nothing_half_written(tmp_path: Path) -> None:
    with opened(tmp_path) as store:
        with pytest.raises(AssertionError):
            store.commit([PutLease(lease(0)), "no change"])  # type: ignore[list-item]

        store.reopen()
        assert store.load().leases == {}


def test_a_reopened_database_that_was_taken_away_is_refused_and_the_directory_stays_held(tmp_path: Path) -> None:
    with opened(tmp_path) as store:
        (tmp_path / "ringipam.db").rename(tmp_path / "elsewhere")
        with pytest.raises(StoreError, match="was deleted, moved or replaced"):
            store.reopen()
        with pytest.raises(StoreError, match="in use by process"):
            Store.open(tmp_path)

        (tmp_path / "elsewhere").rename(tmp_path / "ringipam.db")
        store.reopen()
        store.load()


def test_after_a_failure_no_other_database_is_used_in_the_place_of_the_one_that_failed(tmp_path: Path) -> None:
    directory = tmp_path / "data"
    with opened(directory) as store:
        with pytest.raises(StoreError):
            store.commit([PutMeta("boots", None)])  # type: ignore[arg-type]
        directory.rename(tmp_path / "elsewhere")
        directory.mkdir()

        with pytest.raises(StoreError, match="was deleted, moved or replaced"):
            store.reopen()

        assert list(directory.iterdir()) == []


def test_a_shell_that_writes_for_long_fails_the_commit_rather_than_holding_it_up(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ringipam.node.store.connection.BUSY_S", 0.05)
    with opened(tmp_path) as store:
        shell = sqlite3.connect(tmp_path / "ringipam.db", isolation_level=None)
        shell.execute("BEGIN IMMEDIATE")
        with pytest.raises(StoreError, match="another program"):
            store.commit([PutLease(lease(0))])

        shell.close()
        store.reopen()
        store.commit([PutLease(lease(0))])


def test_a_shell_may_read_while_the_node_runs(tmp_path: Path) -> None:
    with opened(tmp_path) as store:
        shell = sqlite3.connect(tmp_path / "ringipam.db", isolation_level=None)
        shell.execute("BEGIN")
        assert shell.execute("SELECT count(*) FROM leases").fetchone() == (0,)
        store.commit([PutLease(lease(0))])
        shell.execute("COMMIT")
        assert shell.execute("SELECT address FROM leases").fetchone() == ("10.32.0.1",)
        shell.close()


def test_a_shell_that_keeps_the_log_from_being_folded_is_complained_of(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ringipam.node.store.connection.BUSY_S", 0.05)
    with opened(tmp_path) as store:
        shell = sqlite3.connect(tmp_path / "ringipam.db", isolation_level=None)
        shell.execute("BEGIN")
        shell.execute("SELECT count(*) FROM leases").fetchone()
        store.commit([PutLease(lease(0))])
        with pytest.raises(StoreError, match="another program is reading it"):
            store.reopen()

        shell.close()
        store.reopen()
        assert set(store.load().leases) == {"L00000"}


def test_a_python_whose_sqlite_is_too_old_is_told_so(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sqlite3, "sqlite_version_info", (3, 34, 1))

    with pytest.raises(StoreError, match="or newer is needed"):
        Store.open(tmp_path)


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    mounted = tmp_path / "small"
    mounted.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1m", "tmpfs", str(mounted)], check=True)
    yield mounted
    subprocess.run(["umount", str(mounted)], check=True)


@pytest.mark.root
def test_a_full_disk_refuses_and_loses_nothing_and_works_again_when_there_is_room(small_disk: Path) -> None:
    ballast = small_disk / "ballast"
    ballast.write_bytes(bytes(256 << 10))
    acknowledged: list[str] = []

    def commit_until_it_fails(store: Store) -> None:
        for number in range(10_000):
            store.commit([PutLease(lease(number))])
            acknowledged.append(lease(number).lease)

    with opened(small_disk / "data") as store:
        with pytest.raises(StoreError, match="disk is full"):
            commit_until_it_fails(store)
        with pytest.raises(StoreError):
            store.commit([PutLease(lease(99_999))])

        ballast.unlink()
        store.reopen()

        assert list(store.load().leases) == acknowledged
        store.commit([PutLease(lease(20_000))])
        assert list(store.load().leases) == [*acknowledged, "L20000"]


@pytest.mark.root
def test_a_data_directory_on_a_read_only_disk_is_refused(small_disk: Path) -> None:
    with opened(small_disk / "data"):
        pass
    subprocess.run(["mount", "-o", "remount,ro", str(small_disk)], check=True)

    with pytest.raises(StoreError, match="read-only"):
        Store.open(small_disk / "data")


def test_the_lock_goes_with_the_process(tmp_path: Path) -> None:
    with start(HOLDER, tmp_path) as holder:
        assert holder.stdout is not None
        holder.stdout.readline()
        holder.kill()

    with opened(tmp_path):
        assert (tmp_path / "lock").read_text() == f"{os.getpid()}\n"
