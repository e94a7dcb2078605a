"""Lulls: long pauses of users and faults, in which hosts become calm (ringipam/core/timers.py).

A run with lulls is an ordinary run that is pulled apart. Its *busy time* leaves out the lulls.
"""

from dataclasses import dataclass

LULL_MS = 35_000
"""Time for a fault to end, and for the hosts to settle and become calm."""


@dataclass(frozen=True, slots=True)
class Lulls:
    before_ms: tuple[int, ...] = ()
    """The moments of busy time that follow a lull, in order."""

    @property
    def total_ms(self) -> int:
        return LULL_MS * len(self.before_ms)

    def stretched(self, busy_ms: int) -> int:
        """The time of the run at a moment of busy time."""
        return busy_ms + LULL_MS * sum(before_ms <= busy_ms for before_ms in self.before_ms)

    def postponed(self, now_ms: int, delay_ms: int) -> int:
        """Return a delay that counts only busy time. Both are times of the run."""
        for end_ms in map(self.stretched, self.before_ms):
            start_ms = max(now_ms, end_ms - LULL_MS)
            if start_ms < end_ms and start_ms <= now_ms + delay_ms:
                delay_ms += end_ms - start_ms
        return delay_ms
