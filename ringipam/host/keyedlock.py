"""A lock for each container: requests about the same container wait for each other, others do not."""

from __future__ import annotations

from weakref import WeakValueDictionary

import trio


class KeyedLock:
    """A lock exists only while somebody holds it or waits for it."""

    def __init__(self) -> None:
        self._locks = WeakValueDictionary[str, trio.Lock]()

    def of(self, container: str) -> trio.Lock:
        return self._locks.setdefault(container, trio.Lock())
