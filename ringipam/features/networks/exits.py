"""Knows by which bridges and veths strangers arrive. It costs nothing until the filter first asks."""

from collections.abc import Callable
from contextlib import ExitStack

import trio

from ringipam.kernel.exits import InterfaceChanges, read_interfaces
from ringipam.kernel.workers import in_worker

PAUSE_S = 0.1


class Exits:
    def __init__(self, on_change: Callable[[], None]) -> None:
        self._on_change = on_change
        self._names: frozenset[str] = frozenset()
        self._is_current = False
        self._changes: InterfaceChanges | None = None
        self._is_asked = trio.Event()
        self._open = ExitStack()

    async def names(self) -> frozenset[str]:
        """Raises OSError."""
        if self._changes is None:
            self._changes = self._open.enter_context(InterfaceChanges())
            self._is_asked.set()
        if not self._is_current:
            self._is_current = True  # a change during the reading resets it
            try:
                self._names = (await in_worker(read_interfaces, ())).exits
            except OSError:
                self._is_current = False
                raise
        return self._names

    async def keep(self) -> None:
        """Report each change, until cancelled."""
        await self._is_asked.wait()
        assert self._changes is not None
        while True:
            await trio.lowlevel.wait_readable(self._changes)
            if self._changes.any():
                self._is_current = False
                self._on_change()
            await trio.sleep(PAUSE_S)

    def close(self) -> None:
        self._open.close()
