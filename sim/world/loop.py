"""The virtual clock: a heap of scheduled actions. Simultaneous actions run in the order of scheduling."""

import heapq
from collections.abc import Callable
from typing import Any


class Loop:
    """Time in integer milliseconds; nothing here waits."""

    def __init__(self) -> None:
        self.now = 0
        self.events = 0
        self._heap: list[tuple[int, int, Callable[..., object], tuple[Any, ...]]] = []
        self._sequence = 0

    def at(self, time: int, action: Callable[..., object], *arguments: Any) -> None:
        """Call `action(*arguments)` at `time`, or now if that has passed."""
        self._sequence += 1
        heapq.heappush(self._heap, (time if time > self.now else self.now, self._sequence, action, arguments))

    def after(self, delay: int, action: Callable[..., object], *arguments: Any) -> None:
        self._sequence += 1
        heapq.heappush(self._heap, (self.now + delay if delay > 0 else self.now, self._sequence, action, arguments))

    def run_until(self, end: int, done: Callable[[], bool] | None = None) -> bool:
        """Run until `end`, or until `done` becomes true. Returns whether it did."""
        heap = self._heap
        while heap and heap[0][0] <= end:
            self.now, _, action, arguments = heapq.heappop(heap)
            self.events += 1
            action(*arguments)
            if done is not None and done():
                return True
        self.now = max(self.now, end)
        return False
