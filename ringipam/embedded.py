"""`open_host`: a whole host in the process of a program.

The host runs the daemon's assembly in a thread of its own, so a blocked event loop does not stop it. The program gets a
client on the host's socket. So its requests wait for the filter, and are counted and audited, like everybody else's.
"""

import os
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from dataclasses import replace
from pathlib import Path

from ringipam.assembly import HostStore, for_this_host, open_assembly
from ringipam.client.blocking import Client
from ringipam.client.concurrent import AsyncClient
from ringipam.errors import NotReadyError, RequestError
from ringipam.host.journal import RecentLines
from ringipam.log import get_logger
from ringipam.model.arguments import as_flag, wrong_type
from ringipam.model.config import ARGUMENTS, Config
from ringipam.model.docker import NONE
from ringipam.model.flags import naming_arguments
from ringipam.model.options import FOR_RUNTIMES, options_in_use
from ringipam.node.environment import Environment
from ringipam.node.thread import TrioThread

ENVIRONMENT = Environment(store_type=HostStore)
SOCKET_BYTES_MAX = 107
CLOSING_S = 3.0
"""A host that fails closes its socket first. A call that finds it closed waits this long for the cause."""

logger = get_logger()
_running: dict[int, threading.Lock] = {}
"""By process id, as a forked child runs no host of its parent."""


def open_host(config: Config, *, runtimes: bool = False) -> OpeningHost:
    """Be a whole host in this process: with routes, tunnels, networks, names, events, metrics and the socket.

    `with` gives a `Client`, and `async with` an `AsyncClient`, under asyncio or trio. The command line and forked
    children can ask at `config.socket`. Routes and guests need root. Guests keep their links after the block.

    Raises RequestError if the configuration cannot be followed or this process is a host already, and StoreError if the
    data directory or the socket cannot be used. If the host fails later, calls and the end of the block name the cause.

    :param config: It means the same as for the daemon, except that `log_format` is left to your `logging`.
    :param runtimes: Also serve Docker and CNI, and watch the container engines, as the daemon does.
    """
    if not isinstance(config, Config):
        raise wrong_type("config", "a Config", config)
    return OpeningHost(config, as_flag("runtimes", runtimes))


class OpeningHost:
    """What `open_host` returns. It does nothing until its block is entered."""

    def __init__(self, config: Config, runtimes: bool) -> None:
        self._config = replace(config, socket=_independent_of_directory(config.socket))
        self._runtimes = runtimes
        self._blocks: list[tuple[TrioThread[None], Client]] = []
        self._async_blocks: list[tuple[TrioThread[None], AsyncClient]] = []

    def _new_thread(self) -> TrioThread[None]:
        journal = RecentLines()
        return TrioThread(_hosting(self._config, self._runtimes, journal), "host", journal.handle)

    def __enter__(self) -> Client:
        thread = self._new_thread()
        client = Client(self._config.socket)
        client._daemon._why_unreachable = lambda: _why_ended(thread)
        thread.open_blocking()
        self._blocks.append((thread, client))
        return client

    def __exit__(self, kind: object, error: object, at: object) -> None:
        thread, client = self._blocks.pop()
        client.close()
        thread.close_blocking()

    async def __aenter__(self) -> AsyncClient:
        thread = self._new_thread()
        client = AsyncClient(self._config.socket)
        client._why_unreachable = lambda: _why_ended(thread)
        await thread.open()
        self._async_blocks.append((thread, client))
        return client

    async def __aexit__(self, kind: object, error: object, at: object) -> None:
        thread, client = self._async_blocks.pop()
        try:
            if not thread.is_forked:  # the event loop of a child would take the parent's connections out of their poll
                await client.aclose()
        finally:
            await thread.close()


def _independent_of_directory(socket: Path) -> Path:
    """The program may change its directory. Only a path that would get too long for a socket stays relative."""
    absolute = socket.absolute()
    return absolute if len(bytes(absolute)) <= SOCKET_BYTES_MAX else socket


def _why_ended(thread: TrioThread[None]) -> NotReadyError | None:
    if thread.is_forked:
        return None
    thread.join(CLOSING_S)
    return None if thread.is_alive() else thread.refusal()


@asynccontextmanager
async def _hosting(config: Config, runtimes: bool, journal: RecentLines) -> AsyncIterator[None]:
    with _as_the_only_host():
        ignored = [] if runtimes else options_in_use(config, FOR_RUNTIMES)
        if not runtimes:
            config = replace(config, docker_plugin=NONE, docker_api=NONE, watch=("none",))
        async with AsyncExitStack() as stack:
            with naming_arguments(ARGUMENTS):
                config = for_this_host(config)
                assembly = open_assembly(config, ENVIRONMENT, journal, is_service=False, serves_cni=runtimes)
                host = await stack.enter_async_context(assembly)
            if ignored:
                warning = f"open_host ignores {', '.join(ignored)}: to serve container engines, give runtimes=True"
                logger.warning("%s", warning)
                host.warn_by(lambda: [warning])
            yield


@contextmanager
def _as_the_only_host() -> Iterator[None]:
    lock = _running.setdefault(os.getpid(), threading.Lock())
    if not lock.acquire(blocking=False):
        raise RequestError("this process is a host already: use that one, or give each host a process of its own")
    try:
        yield
    finally:
        lock.release()
