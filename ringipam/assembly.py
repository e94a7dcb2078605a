"""Puts a whole host together: a node, its features, its API and the runtimes.

The daemon (daemon.py) and a host in a program (embedded.py) both run this. So nothing here touches what belongs to the
process: signals, the garbage collector, limits, the log's format, standard output and the service manager.
"""

from collections.abc import AsyncIterator, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, nullcontext, suppress
from dataclasses import replace
from functools import partial
from itertools import starmap
from pathlib import Path
from typing import override

import trio

from ringipam import features
from ringipam.errors import RequestError
from ringipam.host import Host, open_network, routers
from ringipam.host.journal import WINDOW_S, RecentLines
from ringipam.host.upkeep import running
from ringipam.kernel import advertisements
from ringipam.kernel.routes import may_change_routes
from ringipam.model.config import Config
from ringipam.model.docker import NONE
from ringipam.node.environment import Environment
from ringipam.node.file_changes import FileChanges
from ringipam.node.node import open_node
from ringipam.node.rotation import CHECK_INTERVAL_S, ReloadedFiles
from ringipam.node.store.store import Store
from ringipam.node.watches import Watch
from ringipam.runtimes.cni.service import open_cni
from ringipam.runtimes.cni.uplinks import Uplinks
from ringipam.runtimes.docker.bridge_blocks import UnusedBridgeBlocks
from ringipam.runtimes.docker.service import list_networks, open_docker, plugin_socket
from ringipam.runtimes.names import ContainerNames
from ringipam.runtimes.watch.watcher import open_watcher
from ringipam.server import access
from ringipam.server.routes import Asker, Route
from ringipam.server.surface import serve_api
from ringipam.server.v1 import daemon_view
from ringipam.version import __version__


class HostStore(Store):
    """The store of a host that runs for a long time."""

    @classmethod
    @override
    def open(cls, directory: Path) -> Store:
        store = super().open(directory)
        store.reserve_log()
        return store


@asynccontextmanager
async def open_assembly(
    config: Config, environment: Environment, journal: RecentLines, *, is_service: bool, serves_cni: bool
) -> AsyncIterator[Host]:
    """Run a host during the block. `config` is the result of `for_this_host`. Errors come in groups."""
    features.modules("requests")  # they add their routes
    async with (
        open_node(config, environment, features=features.rules()) as node,
        open_network(node, journal.recent, is_service=is_service) as host,
        _open_features(host),
        open_watcher(host.asker, config.watched, config.data_dir, node.files.until_socket) as watcher,
        _open_cni(host) if serves_cni else nullcontext(()) as cni,
        _open_api(config, host, watcher, cni),
        open_docker(host.asker, config, host.surroundings.search_on, node.files.until_socket) as docker_notices,
    ):
        node.warning_sources += [watcher.notices, docker_notices, partial(_router_warnings, host)]
        async with running(partial(_tell_left_out, journal)):
            yield host
        for step in host.before_stop:
            await step()
        await node.close()  # while the API is open, so that waiting requests are answered


def for_this_host(config: Config) -> Config:
    """Return the configuration with what is decided for this host. Raises RequestError."""
    config = _with_routes(config)
    for module in features.modules("host"):
        if hasattr(module, "for_this_host"):
            config = module.for_this_host(config)
    return config


def _with_routes(config: Config) -> Config:
    """Return the configuration with `routes` decided. Raises RequestError if this process cannot follow it."""
    asks_for_routes = config.routes not in (None, "off")
    needs = (
        ("--dhcp", config.dhcp, "machines"),
        ("--routes", asks_for_routes, "routes"),
        ("--tunnels", config.tunnels, "routes"),
        ("--dns", config.dns, "dns"),
        ("--http-shared-tokens", config.http_shared_tokens, "tenants"),
        ("--audit", config.audit, "tenants"),
        ("--kubernetes-peers", config.kubernetes_peers, "nodes"),
        ("--kubernetes-remove-deleted", config.kubernetes_remove_deleted, "nodes"),
    )
    for option, is_set, feature in needs:
        if is_set and feature not in features.FEATURES:
            raise RequestError(f"{option} needs the feature {feature}, which this build of ringipam does not have")
    if config.routes != "off" and "routes" in features.FEATURES and may_change_routes():
        return replace(config, routes=config.routes or "direct")
    if config.tunnels and config.routes == "off":
        raise RequestError("--tunnels cannot be used with --routes off, as containers' packets would not be encrypted")
    if config.tunnels:
        raise RequestError(
            "--tunnels needs the right to make tunnels: start the daemon as root, or with the capability CAP_NET_ADMIN"
        )
    if asks_for_routes:
        raise RequestError(
            f"--routes {config.routes} needs the right to change routes: start the daemon as root, or with the"
            " capability CAP_NET_ADMIN, or use --routes off"
        )
    return replace(config, routes="off")


@asynccontextmanager
async def _open_features(host: Host) -> AsyncIterator[None]:
    sockets = (path for path in (host.config.docker_api, *host.config.watched) if path != NONE)
    names = ContainerNames(sockets, host.config.data_dir, host.node.files.until_socket)
    host.follow_containers = names.follow
    host.serves_docker = plugin_socket(host.config) != NONE
    host.list_docker_networks = list_networks
    host.warn_by(names.notices)
    host.asker = unused = UnusedBridgeBlocks(host)
    host.warn_by(unused.warnings)
    async with AsyncExitStack() as stack:
        for module in features.modules("host"):
            await stack.enter_async_context(module.open_host(host))
        host.engines.expect_no_more()
        yield


def _open_cni(host: Host) -> AbstractAsyncContextManager[Sequence[Route]]:
    return open_cni(
        host.config,
        host.asker,
        search_on=host.surroundings.search_on,
        resolver=host.dns,
        warn_by=host.warn_by,
        wait_after_reboot=host.node.wait_after_reboot,
        files=host.node.files,
        uplinks=Uplinks(),
        before_pod=host.before_pod,
    )


@asynccontextmanager
async def _open_api(config: Config, host: Host, asker: Asker, cni: Sequence[Route]) -> AsyncIterator[None]:
    """Serve the API through `asker`. Credentials are read again when their files change."""
    rotated = ReloadedFiles("the credentials of --http", access.files(config), lambda _: access.read_access(config))

    def warnings() -> list[str]:
        problems = [rotated.problem] if rotated.problem else []
        return [*access.notice(config), *problems]

    host.warn_by(warnings)
    async with (
        serve_api(
            asker,
            config.socket,
            config.http,
            __version__,
            permissions=config.socket_permissions,
            access=lambda: rotated.current,
            more=(*cni, *starmap(daemon_view, host.views.items()), *host.routes),
            hooks=host.api_hooks,
        ),
        running() as nursery,
    ):
        if access.files(config):
            nursery.start_soon(_reload_credentials, rotated, host.node.files)
        yield


async def _reload_credentials(rotated: ReloadedFiles[access.Access], files: FileChanges) -> None:
    watch = Watch()
    with files.watching(rotated.files, watch.wake):
        while True:
            await watch.next_round(CHECK_INTERVAL_S)
            await rotated.look(trio.to_thread.run_sync)


def _router_warnings(host: Host) -> list[str]:
    """Warn if containers cost this host its router. Only those with IPv6 switch its IPv6 forwarding on."""
    planned = host.node.read(lambda peer: tuple(peer.planned.pools.routers)) or ()
    found = routers.warnings(host.table, host.surroundings.next_hops, planned)
    if any(cidr.family == 6 for cidr in (*host.config.ranges, *host.node.ranges)):
        found += advertisements.warnings(serves_docker=host.serves_docker)
    return found


async def _tell_left_out(journal: RecentLines) -> None:
    watch = Watch()
    token = trio.lowlevel.current_trio_token()

    def wake() -> None:
        with suppress(trio.RunFinishedError):
            token.run_sync_soon(watch.wake)

    journal.limit.on_left_out = wake
    while True:
        await watch.next_round(WINDOW_S)
        journal.write_summaries()
