"""The clock of a peer: the wall clock at the start, and the time that has passed since."""

import time
from collections.abc import Callable

import trio

SLOW_S = 60.0
"""How often a check is made although no change was reported."""


def suspended_s() -> float:
    """Return for how long the host was suspended since its boot.

    If the process is interrupted between the two readings, the result is too small, never too large.
    """
    return time.clock_gettime(time.CLOCK_BOOTTIME) - time.clock_gettime(time.CLOCK_MONOTONIC)


def next_round_s(period_s: float) -> float:
    """Return the next multiple of a period on trio's clock.

    Waking the process costs more than most checks do. Checks that wait for these times share their wake-ups.
    """
    return (trio.current_time() // period_s + 1) * period_s


class Clock:
    """A clock that never goes back while the process runs, even if the host's clock is set back.

    It starts from the wall clock because rest periods outlive a restart. The clocks of two hosts are never compared. It
    follows trio's clock, so it must be created inside `trio.run`, but also counts the time in which the host was
    suspended: other hosts have counted it, too (safety.md V2).
    """

    def __init__(
        self, wall_s: Callable[[], float] = time.time, read_suspended_s: Callable[[], float] = suspended_s
    ) -> None:
        self._wall_s = wall_s
        self._trio_s = trio.lowlevel.current_clock().current_time
        self._read_suspended_s = read_suspended_s
        self._suspended_s = read_suspended_s()
        self._base_s = wall_s() - trio.current_time() - self._suspended_s

    def now(self) -> int:
        """Return the time in milliseconds since 1970."""
        self._suspended_s = max(self._suspended_s, self._read_suspended_s())
        return int((self._base_s + self._trio_s() + self._suspended_s) * 1000)

    def behind_ms(self, now: int) -> int:
        """Return how far the host's clock is ahead of `now`, as somebody has corrected it."""
        return int(self._wall_s() * 1000) - now

    def trio_time(self, at_ms: int) -> float:
        """Convert `at_ms` to seconds of trio's clock."""
        return at_ms / 1000 - self._base_s - self._suspended_s
