"""A search of all processes that concurrent calls share, as a host can have many."""

from collections.abc import Awaitable, Callable

import trio


class SharedSearch[T]:
    def __init__(self, search: Callable[[], Awaitable[T]]) -> None:
        self._search = search
        self._lock = trio.Lock()
        self.begun = 0
        """How many searches have begun."""
        self._last: tuple[int, T] | None = None
        """The number of the last one that has ended, and what it found."""

    async def after(self, begun: int) -> T:
        """Return the result of a search that is later than the first `begun`."""
        async with self._lock:
            if self._last is None or self._last[0] <= begun:
                self.begun += 1
                self._last = self.begun, await self._search()
            return self._last[1]
