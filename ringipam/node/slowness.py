"""Notes how long commits take, so that `status`, the metrics and the log can name a slow disk."""

from collections import deque
from collections.abc import Callable

import trio

from ringipam.node.clock import next_round_s

SLOW_S = 1.0
"""A commit that takes so long is slow."""
REMEMBERED_S = 60.0
"""How long a slow commit is reported. Several scrapes of the metrics see it."""
CHECK_S = 2.0
"""How soon a slow commit is logged."""


class Slowness:
    """Call all methods in trio's thread. There is one commit at a time."""

    def __init__(self) -> None:
        self._began_s: float | None = None
        self._slow: deque[tuple[float, float]] = deque(maxlen=int(REMEMBERED_S / SLOW_S))
        """The latest slow commits: when each ended, and how long it took."""
        self._idle = trio.lowlevel.ParkingLot()
        """Has the task of `watch` while there is no commit."""

    def begin(self) -> None:
        self._began_s = trio.current_time()
        if self._idle:
            self._idle.unpark_all()

    def end(self) -> None:
        if (took_s := self._running_s) >= SLOW_S:
            self._slow.append((trio.current_time(), took_s))
        self._began_s = None

    @property
    def _running_s(self) -> float:
        return 0.0 if self._began_s is None else trio.current_time() - self._began_s

    @property
    def slow_commit_s(self) -> float:
        """The longest slow commit of the last minute, or 0. The current one counts with its time so far."""
        recent = (took_s for ended_s, took_s in self._slow if trio.current_time() < ended_s + REMEMBERED_S)
        longest_s = max([self._running_s, *recent])
        return round(longest_s, 1) if longest_s >= SLOW_S else 0.0

    async def watch(self, on_slow: Callable[[float], None]) -> None:
        """Call `on_slow` when the disk becomes slow, also if that commit never ends. Runs until cancelled."""
        commit_s = 0.0
        while True:
            await trio.sleep_until(next_round_s(CHECK_S))
            before_s, commit_s = commit_s, self.slow_commit_s
            if commit_s and not before_s:
                on_slow(commit_s)
            if not commit_s and self._began_s is None:
                await self._idle.park()


def slow_disk_warning(commit_s: float) -> str:
    return f"the disk is slow: requests have waited {commit_s} s or more for a commit. Check the storage of --data-dir"
