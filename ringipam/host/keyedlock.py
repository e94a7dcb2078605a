"""A lock for each container: requests about the same container wait for each other, others do not."""

from weakref import WeakValueDictionary

import trio


class _Lock:
    """Unlike trio's lock, it lets no other task run first if it is free, which would cost a turn of the event loop."""

    def __init__(self) -> None:
        self._lock = trio.Lock()

    async def __aenter__(self) -> None:
        if self._lock.locked():
            await self._lock.acquire()
        else:
            await trio.lowlevel.checkpoint_if_cancelled()
            self._lock.acquire_nowait()

    async def __aexit__(self, *error: object) -> None:
        self._lock.release()


class KeyedLock:
    """A lock exists only while somebody holds it or waits for it."""

    def __init__(self) -> None:
        self._locks = WeakValueDictionary[str, _Lock]()

    def of(self, container: str) -> _Lock:
        return self._locks.setdefault(container, _Lock())
