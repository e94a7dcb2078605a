"""Commits in a separate thread, or in the caller's thread if the disk is fast.

A commit in the caller's thread saves two switches of threads, but blocks the event loop. Nobody knows beforehand how
long a commit will take, so the writer judges the disk by the earlier ones:

* The caller's thread commits only after a few quick commits in a row. So a disk that turns slow blocks it once.
* A disk that stalls now and then has quick commits in between. So a stall in the caller's thread begins a pause, in
  which only the writer's thread commits. Each stall during the pause begins the pause again.
* If the disk blocks the caller's thread again, the pause was too short, and the next one is longer.
"""

import threading
from collections.abc import Callable, Sequence
from functools import partial
from math import inf
from queue import SimpleQueue
from time import perf_counter

from ringipam.core.durable import Change
from ringipam.errors import StoreError
from ringipam.forks import tell_of_forks
from ringipam.node.store.store import Store

QUICK_S = 0.005
"""A commit that takes less is quick. After an idle moment, a commit takes about 1 ms even on a fast disk."""
QUICK_COMMITS = 4
"""After this many quick commits in a row, the next one is expected to be quick too."""
STALL_S = 0.02
"""A commit that takes so long is a stall. Merging the log, or waiting for a busy core, usually takes less."""
PAUSE_S = 60.0
"""The length of the first pause."""
PAUSE_GROWTH = 8
PAUSE_MAX_S = 24 * 3600.0
"""The longest pause. After so long without a stall, the next pause is a first one again."""


class Writer:
    """Runs jobs on the store one after another, in order.

    `done` is called in the writer's thread and must not raise. All jobs are finished before the process ends, unless
    the node's own thread is a daemon thread: such a node must not keep its program from ending.
    """

    def __init__(self, store: Store) -> None:
        self._store = store
        self._jobs: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
        self._submitted = 0  # jobs; written only by the callers' thread
        self._done = 0  # jobs; written only by the writer's thread
        self._quick = 0  # quick commits in a row, outside a pause
        self._stalled_s = -inf  # when the pause began
        self._pause_s = 0.0
        self._thread = threading.Thread(target=self._work, name="ringipam-store")
        self._thread.start()
        tell_of_forks(self)

    def _forked(self) -> None:
        """A child commits nothing: it has no writer's thread, and counts as busy for ever."""
        self._submitted += 1

    def submit(self, changes: Sequence[Change], done: Callable[[StoreError | None], None]) -> None:
        """Commit `changes` as one transaction. `done` gets None when they are on disk, or the error."""
        self.run(partial(self._commit, changes), done)

    def commit_here(self, changes: Sequence[Change]) -> bool:
        """Commit in the caller's thread, if the store is idle and the disk is fast. Returns whether it did.

        Raises StoreError, like `Store.commit`.
        """
        if self._submitted != self._done or self._quick < QUICK_COMMITS:
            return False
        self._commit(changes, is_blocking=True)
        return True

    def run[T](self, function: Callable[[], T], done: Callable[[T | StoreError], None]) -> None:
        """Call `function`, such as the store's `load`. `done` gets its result or its error."""

        def job() -> None:
            outcome = result_of(function)
            self._done += 1
            done(outcome)

        self._submitted += 1
        self._jobs.put(job)

    def stop(self) -> None:
        """Finish all jobs and end the thread. Submit no more jobs after this."""
        self._jobs.put(None)
        self._thread.join()

    def _work(self) -> None:
        while (job := self._jobs.get()) is not None:
            job()

    def _commit(self, changes: Sequence[Change], *, is_blocking: bool = False) -> None:
        began = perf_counter()
        try:
            self._store.commit(changes)
        except StoreError:
            self._quick = 0  # a failing disk is often slow, too
            raise
        took_s = perf_counter() - began
        if took_s < QUICK_S and is_blocking:
            return
        calm_s = began - self._stalled_s
        is_paused = calm_s < self._pause_s
        self._quick = self._quick + 1 if took_s < QUICK_S and not is_paused else 0
        if took_s >= STALL_S and (is_blocking or is_paused):
            self._stalled_s = began + took_s
            if is_blocking:
                self._pause_s = min(self._pause_s * PAUSE_GROWTH, PAUSE_MAX_S) if calm_s < PAUSE_MAX_S else PAUSE_S


def result_of[T](function: Callable[[], T]) -> T | StoreError:
    try:
        return function()
    except StoreError as error:
        return error
    except Exception as error:  # a bug, but a caller is waiting for an answer
        return StoreError(f"the store failed: {error!r}")
