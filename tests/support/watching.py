"""Runs the watcher against a played container engine."""

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager

import trio
from asking import FakeNode
from playing import FakeEngine

from ringipam.api.leases import Allocate
from ringipam.runtimes.watch.watcher import Watcher, open_watcher

C = "c0ffee" + "0" * 58
D = "d00d1e" + "0" * 58
AT_ONCE = 0.5
"""Seconds of the test clock, which jumps over them as soon as no task has anything to do."""
LONG = 150.0
"""Longer than a grace period and two checks."""


@asynccontextmanager
async def watching(book: FakeNode, engine: FakeEngine) -> AsyncIterator[Watcher]:
    """Run a watcher that knows the engine's containers."""
    async with open_watcher(book, [engine.path], engine.path.parent) as watcher:
        await trio.sleep(AT_ONCE)
        yield watcher


async def allocate(asker: Watcher | FakeNode, holder: str, labels: Mapping[str, str] | None = None) -> None:
    await asker.ask(Allocate(holder, None, 1_000, labels=labels or {}))


async def started(engine: FakeEngine, watcher: Watcher, container: str = C) -> None:
    """Start a container, as `docker create`, `ringipam allocate` and `docker start` do."""
    await engine.happen(container, "create", "created")
    await allocate(watcher, container)
    await engine.happen(container, "start", "running")
    await trio.sleep(AT_ONCE)


def held(book: FakeNode) -> set[str]:
    return {lease.id for lease in book.leases.values()}
