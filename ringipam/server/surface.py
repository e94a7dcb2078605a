"""Serves the API of a node on its unix socket and, if configured, over TCP."""

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path

import trio

from ringipam.model.hostport import is_loopback, parse_endpoint
from ringipam.server.access import Access, guarded
from ringipam.server.api import Api
from ringipam.server.callers import Hooks
from ringipam.server.connection import Endpoint, Server
from ringipam.server.listener import tcp_listener, unix_listener
from ringipam.server.routes import Asker, Route

OPEN = Access(None, ())
"""No credentials."""
DRAIN_S = 1.0
"""How long a stopping daemon waits for current requests."""


@asynccontextmanager
async def serve_api(
    asker: Asker,
    socket: Path,
    http: str | None,
    version: str,
    *,
    permissions: tuple[int, int | None] = (0o600, None),
    access: Callable[[], Access] = lambda: OPEN,
    more: Sequence[Route] = (),
    hooks: Hooks | None = None,
) -> AsyncIterator[None]:
    """Serve the API inside the `async with` block. Raises RingIpamError if it cannot listen.

    `permissions` are the mode and group of the unix socket. `access` returns the credentials for TCP, and is called for
    each connection. `more` are additional routes. At the end of the block, current requests have `DRAIN_S` to finish
    before they are cancelled.
    """
    handle = Api(asker, version, more, hooks).handle
    with ExitStack() as stack:
        endpoints = [Endpoint(stack.enter_context(unix_listener(socket, *permissions)), handle)]
        if http is not None:
            guard = guarded(handle, access, on_loopback=is_loopback(parse_endpoint(http, None)[0]), hooks=hooks)
            endpoints.append(Endpoint(stack.enter_context(tcp_listener(http)), guard, lambda: access().context))
        server = Server()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(server.serve, endpoints)
            yield
            await server.drain(DRAIN_S)
            nursery.cancel_scope.cancel()
