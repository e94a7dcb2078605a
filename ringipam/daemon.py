"""The daemon that `ringipam launch` runs: a node, its features, its API and the runtimes."""

from __future__ import annotations

import gc
import signal
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import fields, replace
from functools import partial
from itertools import starmap
from pathlib import Path

import trio

from ringipam import features
from ringipam.core.durable import Stored
from ringipam.errors import RequestError, RingIpamError
from ringipam.host import Host, open_network
from ringipam.host.journal import WINDOW_S, Journal, open_journal
from ringipam.host.next_start import NextStart
from ringipam.host.sdnotify import is_wanted, notify, watchdog_s
from ringipam.host.upkeep import logger, running
from ringipam.kernel import advertisements
from ringipam.kernel.routes import may_change_routes
from ringipam.kernel.shortage import allow_more_files
from ringipam.model.address import names_first_host, parse_range
from ringipam.model.config import Config
from ringipam.model.counts import count_text
from ringipam.node.clock import next_round_s
from ringipam.node.environment import Environment
from ringipam.node.node import Node, open_node
from ringipam.node.rotation import CHECK_INTERVAL_S, ReloadedFiles
from ringipam.node.store.store import Store
from ringipam.runtimes.cni.service import open_cni
from ringipam.runtimes.docker.service import NONE, open_docker
from ringipam.runtimes.names import ContainerNames
from ringipam.runtimes.watch.watcher import open_watcher
from ringipam.server import access
from ringipam.server.routes import Asker
from ringipam.server.surface import serve_api
from ringipam.server.v1 import daemon_view
from ringipam.version import release

CHANGEABLE = ("subnet", "advertise", "exclude", "tags", "peers", "on_restart", "copies", "quarantine_s", "commands")
"""The settings that SIGHUP changes."""
STATUS_S = 10.0
"""How often the state is reported to the service manager, unless its watchdog expects it more often."""


class DaemonStore(Store):
    """The store of a process that runs for a long time."""

    @classmethod
    def open(cls, directory: Path) -> Store:
        store = super().open(directory)
        store.reserve_log()
        return store

    def load(self) -> Stored:
        """Before a second load, allow the garbage collector to free the objects of the first one."""
        gc.unfreeze()
        return super().load()


ENVIRONMENT = Environment(store_type=DaemonStore)


def run(config: Config, reload: Callable[[], Config], file: Path | None = None) -> int:
    """Run until SIGTERM or SIGINT, and return the exit status. SIGHUP reads the configuration again with `reload`.

    `file` is the configuration file that `reload` reads.

    If the daemon cannot start or cannot continue, it raises RingIpamError if people read its log. Otherwise it logs the
    reason.
    """
    allow_more_files()
    features.modules("requests")  # they add their routes
    journal = open_journal(config.log_format)
    config = _for_this_host(config)
    for text in filter(names_first_host, config.iprange):
        logger.info("--iprange %s means %s", text, parse_range(text))
    failure: RingIpamError | None = None
    try:
        trio.run(_serve, config, reload, file, journal)
    except* RingIpamError as group:
        failure = _first(group)
    journal.write_summaries(all_of_them=True)
    if failure is None:
        return 0
    if not journal.for_machines:
        raise failure  # out here, as `except*` would wrap it in a group again
    logger.critical("%s", " ".join(failure.message.split()))
    return 1


def _for_this_host(config: Config) -> Config:
    """Return the configuration with what the daemon and its features decide for this host. Raises RequestError."""
    config = _with_routes(config)
    for module in features.modules("host"):
        config = module.for_this_host(config) if hasattr(module, "for_this_host") else config
    return config


def _with_routes(config: Config) -> Config:
    """Return the configuration with `routes` decided. Raises RequestError if this daemon cannot follow it."""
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
    if asks_for_routes:
        raise RequestError(
            f"--routes {config.routes} needs the right to change routes: start the daemon as root, or with the"
            " capability CAP_NET_ADMIN, or use --routes off"
        )
    return replace(config, routes="off")


async def _serve(config: Config, reload: Callable[[], Config], file: Path | None, journal: Journal) -> None:
    with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT, signal.SIGHUP) as signals:
        async with (
            open_node(config, ENVIRONMENT, features=features.rules()) as node,
            open_network(node, journal.recent) as host,
            _open_features(host),
            open_watcher(host.asker, config.watched, config.data_dir) as watcher,
            _open_api(config, host, watcher),
            open_docker(host.asker, config, host.surroundings.search_on) as docker_notices,
        ):
            gc.freeze()  # otherwise a collection over 100,000 leases would block all requests for 60 ms
            gc.enable()
            node.warning_sources += [watcher.notices, docker_notices, partial(_router_warnings, node)]
            host.warn_by(NextStart(node, file, lambda: _for_this_host(reload())).warnings)
            await _announce_node(config, node, journal)
            notify("READY=1", await _state(node))
            async with running(partial(_tell_left_out, journal)) as nursery:
                if is_wanted():
                    nursery.start_soon(_report, node)
                while (number := await anext(signals)) == signal.SIGHUP:
                    await _reconfigure(host, reload)
                logger.info("stopping: %s", signal.Signals(number).name)
                notify("STOPPING=1", "STATUS=answering waiting requests")
            for step in host.before_stop:
                await step()
            await node.close()  # while the API is open, so that waiting requests are answered


@asynccontextmanager
async def _open_features(host: Host) -> AsyncIterator[None]:
    names = ContainerNames(path for path in (host.config.docker_api, *host.config.watched) if path != NONE)
    host.follow_containers = names.follow
    host.warn_by(names.notices)
    async with AsyncExitStack() as stack:
        for module in features.modules("host"):
            await stack.enter_async_context(module.open_host(host))
        yield


async def _reconfigure(host: Host, reload: Callable[[], Config]) -> None:
    """Read the configuration again. What cannot change while the daemon runs waits for its next start."""
    node = host.node
    try:
        new = _for_this_host(await trio.to_thread.run_sync(reload))
        changed = [one.name for one in fields(Config) if getattr(new, one.name) != getattr(node.config, one.name)]
        live = {name: getattr(new, name) for name in changed if name in CHANGEABLE}
        config = replace(node.config, **live)
    except RingIpamError as error:
        logger.error("the configuration was not changed: %s", " ".join(error.message.split()))
        return
    if later := ", ".join(name for name in changed if name not in CHANGEABLE):
        logger.warning("restart the daemon to apply the new values of: %s", later)
    for step in host.on_reload:
        step(config)
    if live.keys() <= {"commands"}:
        node.config = config
    else:
        await node.reconfigure(config)
    logger.info("the configuration was read again, and changed: %s", ", ".join(live) or "nothing")


@asynccontextmanager
async def _open_api(config: Config, host: Host, asker: Asker) -> AsyncIterator[None]:
    """Serve the API through `asker`. Credentials are read again when their files change."""
    rotated = ReloadedFiles("the credentials of --http", access.files(config), lambda _: access.read_access(config))
    host.warn_by(lambda: [*access.notice(config), *filter(None, [rotated.problem])])
    async with (
        open_cni(
            config, host.asker, search_on=host.surroundings.search_on, resolver=host.dns, warn_by=host.warn_by
        ) as cni,
        serve_api(
            asker,
            config.socket,
            config.http,
            release(),
            permissions=config.socket_permissions,
            access=lambda: rotated.current,
            more=(*cni, *starmap(daemon_view, host.views.items()), *host.routes),
            hooks=host.api_hooks,
        ),
        running() as nursery,
    ):
        if access.files(config):
            nursery.start_soon(_reload_credentials, rotated)
        yield


async def _reload_credentials(rotated: ReloadedFiles[access.Access]) -> None:
    while True:
        await trio.sleep_until(next_round_s(CHECK_INTERVAL_S))
        await rotated.look(trio.to_thread.run_sync)


async def _report(node: Node) -> None:
    """Report the state to the service manager while the node answers. If the node hangs, the watchdog hears nothing.

    A node whose disk fails refuses requests, but still reports its state: a restart would not repair the disk.
    """
    interval_s = watchdog_s()
    alive = ("WATCHDOG=1",) if interval_s is not None else ()
    while True:
        await trio.sleep(STATUS_S if interval_s is None else interval_s / 2)
        with suppress(RingIpamError):
            notify(await _state(node), *alive)


async def _state(node: Node) -> str:
    """Return the node's state as one line. It is not cached, as the answer shows that the node is alive."""
    status = await node.status()
    leases, free = count_text(status["leases"], "lease"), count_text(status["free"], "address")
    text = f"{status['state']}: {leases}, {free} free, {count_text(status['peers']['alive'], 'peer')} alive"
    return "STATUS=" + " ".join(f"{text}; {status['reason']}".split() if status["reason"] else [text])


def _router_warnings(node: Node) -> list[str]:
    """Warn if containers cost this host its IPv6 default route. Only those with IPv6 switch its forwarding on."""
    has_ipv6 = any(one.family == 6 for one in (*node.config.ranges, *node.ranges))
    return advertisements.warnings() if has_ipv6 else []


async def _tell_left_out(journal: Journal) -> None:
    while True:
        await trio.sleep_until(next_round_s(WINDOW_S))
        journal.write_summaries()


async def _announce_node(config: Config, node: Node, journal: Journal) -> None:
    """Announce the node's name and addresses: to people on standard output, to programs in the log.

    If it formed a ring alone, also say how others join.
    """
    peer = (await node.status())["peer"]
    managed = " and ".join(map(str, config.ranges)) or "as in its ring"
    name = f"{peer['name']}.{peer['uid']}"
    lines = [f"{name}: range {managed}, socket {config.socket}, listening on {node.listening}"]
    if not config.peers and config.init is None:
        lines.append(_invitation(config, node))
    for line in lines:
        if journal.for_machines:
            logger.info("%s", line)
        else:
            print(line, flush=True)


def _invitation(config: Config, node: Node) -> str:
    join = "ringipam launch"
    port = node.listening.rpartition(":")[2]
    if config.password_file is not None:
        return f"others join with: {join} --password-file FILE {config.name}:{port}"
    if config.ca is not None:
        return f"others join with: {join} --ca FILE --cert FILE --key FILE {config.name}:{port}"
    if config.insecure:
        return f"others join, unprotected, with: {join} --insecure {config.name}:{port}"
    return (
        "without credentials no other host can join; to allow it, restart this host with --password-file FILE, and run"
        f" on each other host: {join} --password-file FILE {config.name}:{port}"
    )


def _first(error: RingIpamError | BaseExceptionGroup[RingIpamError]) -> RingIpamError:
    return _first(error.exceptions[0]) if isinstance(error, BaseExceptionGroup) else error
