"""The writer's thread does its jobs in order, answers each of them, and loses none when it stops."""

import threading
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import count
from pathlib import Path
from queue import SimpleQueue
from unittest.mock import Mock

import pytest

from ringipam.core.durable import Change, PutMeta, Stored
from ringipam.errors import StoreError
from ringipam.node.store.store import Store
from ringipam.node.store.writer import PAUSE_GROWTH, PAUSE_MAX_S, PAUSE_S, QUICK_COMMITS, QUICK_S, STALL_S, Writer

PATIENCE_S = 10


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    store = Store.open(tmp_path)
    yield store
    store.close()


@pytest.fixture
def writer(store: Store) -> Iterator[Writer]:
    writer = Writer(store)
    yield writer
    writer.stop()


def test_what_is_reported_done_is_durable(store: Store, writer: Writer) -> None:
    answers: SimpleQueue[StoreError | None] = SimpleQueue()

    writer.submit([PutMeta("peer", "host1.3f9a")], answers.put)

    assert answers.get(timeout=PATIENCE_S) is None
    assert store.load().meta == {"peer": "host1.3f9a"}


def test_jobs_are_answered_in_their_order_from_one_thread(writer: Writer) -> None:
    answers: SimpleQueue[tuple[int, str]] = SimpleQueue()

    def done(number: int, error: StoreError | None) -> None:
        answers.put((number, threading.current_thread().name))

    for number in range(50):
        writer.submit([PutMeta("boots", str(number))], partial(done, number))

    assert [answers.get(timeout=PATIENCE_S) for _ in range(50)] == [(n, "ringipam-store") for n in range(50)]


def test_a_failed_commit_is_reported_and_a_reopened_store_goes_on(store: Store, writer: Writer) -> None:
    answers: SimpleQueue[StoreError | Stored | None] = SimpleQueue()

    writer.submit([PutMeta("peer", "host1.3f9a")], answers.put)
    writer.submit([PutMeta("peer", "\ud800")], answers.put)
    writer.submit([PutMeta("cluster", "6f1c")], answers.put)
    writer.run(store.reopen, answers.put)
    writer.run(store.load, answers.put)

    first, second, third, reopened, stored = (answers.get(timeout=PATIENCE_S) for _ in range(5))
    assert first is None
    assert isinstance(second, StoreError)
    assert isinstance(third, StoreError)
    assert reopened is None
    assert stored == Stored(meta={"peer": "host1.3f9a"})


def test_a_job_that_breaks_is_answered_and_the_next_one_is_done(writer: Writer) -> None:
    answers: SimpleQueue[StoreError | int | None] = SimpleQueue()

    writer.run(lambda: 1 // 0, answers.put)
    writer.submit([PutMeta("peer", "host1.3f9a")], answers.put)

    assert isinstance(answers.get(timeout=PATIENCE_S), StoreError)
    assert answers.get(timeout=PATIENCE_S) is None


def test_stopping_finishes_what_was_submitted(store: Store) -> None:
    writer = Writer(store)
    done: list[StoreError | None] = []

    for number in range(20):
        writer.submit([PutMeta("boots", str(number))], done.append)
    writer.stop()

    assert done == [None] * 20
    assert store.load().meta == {"boots": "19"}


# ── commits in the caller's thread ────────────────────────────────────────────────────────────────


def take(monkeypatch: pytest.MonkeyPatch, seconds: float) -> None:
    """Make every further commit take this long by the writer's clock."""
    ticks = count()
    monkeypatch.setattr("ringipam.node.store.writer.perf_counter", lambda: next(ticks) * seconds)


def commit(writer: Writer, number: int) -> None:
    """Commit in the writer's thread, and return when it is done."""
    over = threading.Event()
    writer.submit([PutMeta("boots", str(number))], lambda _: over.set())
    assert over.wait(PATIENCE_S)


def test_a_disk_that_has_been_quick_commits_in_the_thread_that_calls(
    store: Store, writer: Writer, monkeypatch: pytest.MonkeyPatch
) -> None:
    take(monkeypatch, 0.0)
    for number in range(QUICK_COMMITS):
        assert not writer.commit_here([PutMeta("epoch", "7")]), "too little is known of the disk"
        commit(writer, number)

    assert writer.commit_here([PutMeta("epoch", "8")])

    assert store.load().meta == {"boots": str(QUICK_COMMITS - 1), "epoch": "8"}


def test_after_one_commit_that_took_long_nobody_but_the_writers_thread_waits(
    writer: Writer, monkeypatch: pytest.MonkeyPatch
) -> None:
    take(monkeypatch, 0.0)
    for number in range(QUICK_COMMITS):
        commit(writer, number)
    take(monkeypatch, 2 * QUICK_S)
    assert writer.commit_here([PutMeta("epoch", "7")])

    take(monkeypatch, 0.0)

    assert not writer.commit_here([PutMeta("epoch", "8")])


def test_nothing_is_committed_beside_a_job_under_way(writer: Writer, monkeypatch: pytest.MonkeyPatch) -> None:
    take(monkeypatch, 0.0)
    for number in range(QUICK_COMMITS):
        commit(writer, number)
    go_on = threading.Event()

    writer.run(lambda: go_on.wait(PATIENCE_S), lambda _: None)
    try:
        assert not writer.commit_here([PutMeta("epoch", "7")])
    finally:
        go_on.set()


def test_a_commit_in_the_thread_that_calls_raises_what_went_wrong(
    writer: Writer, monkeypatch: pytest.MonkeyPatch
) -> None:
    take(monkeypatch, 0.0)
    for number in range(QUICK_COMMITS):
        commit(writer, number)

    with pytest.raises(StoreError):
        writer.commit_here([PutMeta("peer", "\ud800")])


# ── a disk that is slow now and then ──────────────────────────────────────────────────────────────

COLD_S = 0.002
"""How long a fast disk may take after an idle moment."""


class TimedDisk:
    """Commits as a lone caller does. The writer's clock moves only as the test says."""

    def __init__(self, store: Store, writer: Writer, monkeypatch: pytest.MonkeyPatch) -> None:
        self._writer = writer
        self._now_s = self._takes_s = 0.0
        monkeypatch.setattr("ringipam.node.store.writer.perf_counter", lambda: self._now_s)
        monkeypatch.setattr(store, "commit", self._commit)

    def _commit(self, changes: Sequence[Change]) -> None:
        self._now_s += self._takes_s

    def blocks(self, takes_s: float) -> bool:
        """Make a commit that takes this long. Returns whether it ran in the caller's thread."""
        self._takes_s = takes_s
        if self._writer.commit_here([]):
            return True
        commit(self._writer, 0)
        return False

    def is_trusted_after(self, idle_s: float) -> bool:
        """Wait, and make a run of quick commits. Returns whether the next one runs in the caller's thread."""
        self._now_s += idle_s
        for _ in range(QUICK_COMMITS):
            self.blocks(COLD_S)
        return self.blocks(COLD_S)


@pytest.fixture
def disk(store: Store, writer: Writer, monkeypatch: pytest.MonkeyPatch) -> TimedDisk:
    disk = TimedDisk(store, writer, monkeypatch)
    assert disk.is_trusted_after(0)
    return disk


def test_cold_commits_of_a_fast_disk_stay_in_the_callers_thread(disk: TimedDisk) -> None:
    assert all(disk.blocks(COLD_S) for _ in range(100))


@pytest.mark.parametrize("takes_s", [2 * QUICK_S, 2 * STALL_S, 2 * PAUSE_S])
def test_a_disk_that_turns_slow_blocks_the_caller_once(disk: TimedDisk, takes_s: float) -> None:
    assert [disk.blocks(takes_s) for _ in range(100)] == [True] + [False] * 99


def test_a_disk_that_fails_blocks_the_caller_once(disk: TimedDisk, store: Store, writer: Writer) -> None:
    store.commit = Mock(side_effect=StoreError("the disk does not answer"))

    with pytest.raises(StoreError):
        writer.commit_here([])
    assert not writer.commit_here([])


def test_a_commit_that_is_neither_quick_nor_a_stall_begins_no_pause(disk: TimedDisk) -> None:
    assert disk.blocks((QUICK_S + STALL_S) / 2)

    assert disk.is_trusted_after(0)


def test_stalls_with_quick_commits_in_between_block_the_caller_once(disk: TimedDisk) -> None:
    assert disk.blocks(2 * STALL_S)

    for _ in range(20):
        assert not disk.is_trusted_after(0.9 * PAUSE_S)
        assert not disk.blocks(2 * STALL_S)

    assert disk.is_trusted_after(PAUSE_S + 1)


def test_each_stall_that_blocks_the_caller_makes_the_pause_longer_up_to_a_limit(disk: TimedDisk) -> None:
    for stalls in range(7):
        pause_s = min(PAUSE_S * PAUSE_GROWTH**stalls, PAUSE_MAX_S)
        assert disk.blocks(2 * STALL_S)

        assert not disk.is_trusted_after(pause_s - 1)
        assert disk.is_trusted_after(1)
        if pause_s == PAUSE_MAX_S:
            return
    pytest.fail("the pause has not reached its limit")


def test_old_stalls_are_forgotten(disk: TimedDisk) -> None:
    assert disk.blocks(2 * STALL_S)
    assert disk.is_trusted_after(PAUSE_MAX_S + 1)

    assert disk.blocks(2 * STALL_S)

    assert disk.is_trusted_after(PAUSE_S + 1)


def test_a_long_commit_in_the_writers_thread_begins_no_pause(disk: TimedDisk) -> None:
    """It may be a large one, such as an import."""
    assert disk.blocks(2 * QUICK_S)

    assert not disk.blocks(2 * STALL_S)

    assert disk.is_trusted_after(0)
