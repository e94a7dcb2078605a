"""The client for asyncio and trio. Calls may run concurrently, over a few connections that are kept open."""

__lazy_modules__ = ["ringipam", "ringipam.client"]

from collections.abc import AsyncIterator, Callable
from contextlib import AbstractContextManager
from typing import Any, override

import anyio
from anyio.abc import ByteStream, SocketAttribute

from ringipam import results
from ringipam.api.interface import USUAL_TIMEOUT
from ringipam.api.request import Verb
from ringipam.client import wiring
from ringipam.client.daemon import DaemonInterface
from ringipam.client.events import Events
from ringipam.client.guests import Wiring
from ringipam.kernel.threads import Call

CONNECT_S = 10.0
CONNECTIONS_MAX = 32
"""Further calls wait until another one has ended."""
BROKEN = (anyio.BrokenResourceError, anyio.ClosedResourceError)


class _Connection:
    def __init__(self, stream: ByteStream) -> None:
        self.stream = stream
        self.socket = stream.extra(SocketAttribute.raw_socket)

    def limit(self, timeout_s: float) -> AbstractContextManager[object]:
        return anyio.fail_after(timeout_s)

    async def send(self, data: bytes) -> None:
        try:
            await self.stream.send(data)
        except BROKEN:
            raise ConnectionResetError from None

    async def receive(self) -> bytes:
        try:
            return await self.stream.receive()
        except (*BROKEN, anyio.EndOfStream):
            return b""

    async def aclose(self) -> None:
        await anyio.aclose_forcefully(self.stream)


class AsyncClient(DaemonInterface):
    """The methods of `Client` as coroutines, for asyncio and trio. Calls may run concurrently.

    It takes the same arguments as `Client`. Use it with `async with`, or call `aclose`. A call that is cancelled leaves
    no lease, unless the daemon had decided already: then repeat the call, or release the id.
    """

    _slots: anyio.Semaphore | None = None

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, kind: object, error: object, at: object) -> None:
        await self.aclose()

    def events(
        self, after: int | None = 0, *, follow: bool = True, interval: float = 1.0, timeout: float = USUAL_TIMEOUT
    ) -> AsyncIterator[results.EventDict]:
        """Like `Client.events`, for `async for`. A wait that is cancelled loses no event."""
        return Events(self.perform, anyio.sleep, after, follow, interval, self._timeout_of(timeout))

    @override
    async def perform(self, kind: type[Verb], /, **arguments: Any) -> Any:
        self._slots = self._slots or anyio.Semaphore(CONNECTIONS_MAX)
        async with self._slots:
            return await super().perform(kind, **arguments)

    @override
    async def _blocking[T](self, function: Callable[[], T]) -> T:
        """A worker of the event loop only waits, as the program may have moved it into another namespace."""
        with Call(function) as call:
            return await anyio.to_thread.run_sync(call.result)

    @override
    def _wiring(self) -> Wiring:
        return wiring

    @override
    async def _dial(self) -> _Connection:
        address = self._address
        if address.path is not None:
            return _Connection(await anyio.connect_unix(address.path))
        try:
            with anyio.fail_after(CONNECT_S):
                if address.context is None:
                    return _Connection(await anyio.connect_tcp(address.host, address.port))
                return _Connection(
                    await anyio.connect_tcp(
                        address.host, address.port, ssl_context=address.context, tls_standard_compatible=False
                    )
                )
        except TimeoutError:
            raise TimeoutError(f"no connection within {CONNECT_S:.0f} s") from None
