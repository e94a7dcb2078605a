"""Runs the Docker plugin in the daemon: opens its socket and starts the reconciler."""

import os
from collections.abc import AsyncIterator, Callable
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path

import trio

from ringipam.errors import StoreError
from ringipam.log import get_logger
from ringipam.model.config import Config
from ringipam.model.docker import NONE, DockerNetwork
from ringipam.model.locations import SYSTEM_SOCKET
from ringipam.runtimes.apiclient import ApiError
from ringipam.runtimes.docker.driver import Driver
from ringipam.runtimes.docker.parents import DockerParents
from ringipam.runtimes.docker.plugin import Plugin
from ringipam.runtimes.docker.reconciler import DRIVER, Reconciler
from ringipam.runtimes.engine import Engine, UntilSocket, at_once
from ringipam.runtimes.parents import SearchOn, search_nowhere
from ringipam.server.connection import Endpoint, Server
from ringipam.server.listener import unix_listener
from ringipam.server.routes import Asker

SOCKET = Path("/run/docker/plugins/ringipam.sock")
"""Docker looks for the driver `ringipam` at this path."""
DRAIN_S = 1.0
Notices = Callable[[], list[str]]
ENGINE_FILE = "docker-engine"
"""File in the data directory that names the engine whose containers have addresses from this host."""

_log = get_logger(__name__)


def _no_notices() -> list[str]:
    return []


def plugin_socket(config: Config) -> Path:
    """Return where this daemon serves Docker, or `NONE`."""
    # A second daemon on the host, for example a trial, must not serve Docker while the first one is down.
    is_usual = os.geteuid() == 0 and config.socket == SYSTEM_SOCKET
    return config.docker_plugin or (SOCKET if is_usual else NONE)


async def list_networks(path: Path) -> list[DockerNetwork]:
    """Return the networks of the Docker at a socket. Raises OSError."""
    try:
        networks = await Engine(path).networks()
    except ApiError as error:
        raise OSError(f"{path}: {error}") from None
    return [DockerNetwork(found.name, found.ipam, found.is_bridge, tuple(found.gateways)) for found in networks]


@asynccontextmanager
async def open_docker(
    asker: Asker, config: Config, search_on: SearchOn = search_nowhere, until_socket: UntilSocket = at_once
) -> AsyncIterator[Notices]:
    """Serve Docker until the block ends, if the configuration says so or this is the host's main daemon.

    Yields a function that returns notices for the operator. Raises StoreError if the socket cannot be opened.
    """
    with ExitStack() as stack:
        path = plugin_socket(config)
        listener = None
        try:
            if path != NONE:
                listener = stack.enter_context(unix_listener(path, option="--docker-plugin"))
        except StoreError as error:
            if config.docker_plugin is not None:
                raise
            _log.info("Docker is not served: %s", error.message)
        if listener is None:
            yield _no_notices
            return
        engine = Engine(config.docker_api, until_socket)
        parents = DockerParents(engine, (DRIVER, path.stem), search_on) if config.docker_api != NONE else None
        driver = Driver(asker, parents, path)
        await driver.start()
        reconciler = Reconciler(driver, engine, path.stem, config.data_dir / ENGINE_FILE)
        server = Server()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(server.serve, [Endpoint(listener, Plugin(driver).handle)])
            if config.docker_api != NONE:
                nursery.start_soon(reconciler.run)
            yield reconciler.notices
            await server.drain(DRAIN_S)
            nursery.cancel_scope.cancel()
