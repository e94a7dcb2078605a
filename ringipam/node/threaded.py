"""A node for asyncio programs. It runs under trio in a thread of its own, and each call crosses to that thread.

A call waits until its task in the thread has ended, even if it is cancelled. So when the caller sees the cancellation,
the node has either dropped the request or stored its result. The block ends in the same way: only when the node is
closed and its data directory is free. If the node fails, that is logged, and later calls name it as their cause.
"""

from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Any, override

from ringipam.api.request import Answer, Verb
from ringipam.errors import NotReadyError
from ringipam.model.config import Config
from ringipam.node.node import Node
from ringipam.node.thread import TrioThread


@asynccontextmanager
async def in_thread(opened: AbstractAsyncContextManager[Node]) -> AsyncIterator[Node]:
    """Keep `opened` open in another thread. Even if the block is cancelled, it ends only once the node is closed."""
    thread = TrioThread(opened, "node")
    node = await thread.open()
    try:
        yield _NodeInThread(node, thread)
    finally:
        await thread.close()


class _NodeInThread(Node):
    """Stands for a node. Its attributes are read in place, and its coroutines run in its thread."""

    def __init__(self, node: Node, thread: TrioThread[Node]) -> None:
        self._node = node
        self._thread = thread

    if not TYPE_CHECKING:

        def __getattr__(self, name):
            return getattr(self._node, name)

    @override
    async def perform(self, kind: type[Verb], /, **arguments: Any) -> Any:
        return await self._thread.call(partial(self._node.perform, kind, **arguments))

    @override
    async def ask(self, verb: Verb) -> Answer:
        return await self._thread.call(partial(self._node.ask, verb))

    @override
    async def reconfigure(self, config: Config) -> None:
        await self._thread.call(partial(self._node.reconfigure, config))

    @override
    async def close(self) -> None:
        with suppress(NotReadyError):
            await self._thread.call(self._node.close)
