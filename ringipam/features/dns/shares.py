"""Divides a number of places among those who ask, so that no asker can take them all.

An asker gets another place only while it has fewer than are free. Of 256 places, one greedy asker gets 128, and two get
85 each. The rest stays free for askers that have few.
"""

from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio


class Shares:
    def __init__(self, places: int) -> None:
        self.taken = 0
        self._places = places
        self._held: Counter[int] = Counter()
        """By the address of the asker."""

    def of(self, asker: int) -> int:
        return self._held[asker]

    def has_room(self, asker: int) -> bool:
        return self._held[asker] < self._places - self.taken

    def take(self, asker: int) -> None:
        self._held[asker] += 1
        self.taken += 1

    def give_back(self, asker: int) -> None:
        self._held[asker] -= 1
        self.taken -= 1
        if not self._held[asker]:
            del self._held[asker]


class Turns:
    """Shares for which an asker waits. A free place goes to the waiting asker that has the fewest."""

    def __init__(self, places: int) -> None:
        self._shares = Shares(places)
        self._queues: dict[int, dict[trio.Event, None]] = {}
        """By asker, the oldest first. The event is set when the place is taken."""

    @asynccontextmanager
    async def place(self, asker: int) -> AsyncIterator[None]:
        turn = trio.Event()
        self._queues.setdefault(asker, {})[turn] = None
        self._hand_out()
        try:
            await turn.wait()
            yield
        finally:
            if turn.is_set():
                self._shares.give_back(asker)
                self._hand_out()
            else:
                self._leave_queue(asker, turn)

    def _hand_out(self) -> None:
        while self._queues:
            asker = min(self._queues, key=self._shares.of)
            if not self._shares.has_room(asker):
                return
            turn = next(iter(self._queues[asker]))
            self._leave_queue(asker, turn)
            self._shares.take(asker)
            turn.set()

    def _leave_queue(self, asker: int, turn: trio.Event) -> None:
        del self._queues[asker][turn]
        if not self._queues[asker]:
            del self._queues[asker]
