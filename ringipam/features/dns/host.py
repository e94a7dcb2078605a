"""Runs the DNS server, and tells the core what container engines call their containers."""

__lazy_modules__ = [  # loaded at the start, with --dns
    "ringipam.features.dns.askers",
    "ringipam.features.dns.docker_watch",
    "ringipam.features.dns.precedence",
    "ringipam.features.dns.server",
    "ringipam.kernel.bridge_ports",
]

from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from operator import attrgetter

import trio

from ringipam.errors import RingIpamError
from ringipam.features.dns import weave
from ringipam.features.dns.askers import Askers
from ringipam.features.dns.docker_watch import DockerWatch
from ringipam.features.dns.loopback import keep_address
from ringipam.features.dns.precedence import Precedence
from ringipam.features.dns.requests import AwaitNamesWanted, NameContainers, ServeNames
from ringipam.features.dns.resolvers import PORT
from ringipam.features.dns.server import Server
from ringipam.features.dns.sockets import close_kept, listening
from ringipam.host import Host, Resolver, Routing
from ringipam.host.upkeep import answer_to, logger, running
from ringipam.kernel.bridge_ports import BridgePorts
from ringipam.model.address import parse_address, to_address
from ringipam.model.docker import NONE
from ringipam.model.endpoint import Endpoint
from ringipam.model.hostport import format_endpoint
from ringipam.node.watches import Watch

RETRY_S = 1.0


@asynccontextmanager
async def open_host(host: Host) -> AsyncIterator[None]:
    async with AsyncExitStack() as stack:
        if host.config.dns:
            await stack.enter_async_context(_serving(host))
        elif host.is_service:
            close_kept()
        await stack.enter_async_context(running(partial(_name_containers, host)))
        yield


@asynccontextmanager
async def _serving(host: Host) -> AsyncIterator[None]:
    node, config = host.node, host.config
    domain, (address, port) = config.domain, config.dns_endpoint
    with (
        listening(address, port, host.table, is_service=host.is_service) as (udp, tcp),
        BridgePorts(host.table) as ports,
    ):
        docker = DockerWatch(host)
        askers = Askers(host, docker, ports)
        host.asker = precedence = Precedence(host.asker)
        server = Server(domain, askers, precedence, lambda: node.ranges)
        request = ServeNames(
            domain,
            format_endpoint(address, port),
            None if config.docker_api == NONE else str(config.docker_api.absolute()),
            lambda: [local.host for local in askers.only_local()],
            lambda: [part.range for part in (host.routing or Routing()).unrouted],
        )
        new_peer = node.watch(attrgetter("state"))

        async def follow_peer() -> None:
            """After a reload or a failed commit, the core begins anew."""
            while True:
                new_peer.take()
                try:
                    askers.lookups = (await answer_to(node, request)).lookups
                    await new_peer.wait()
                except RingIpamError:
                    await trio.sleep(RETRY_S)

        if port == PORT and not to_address(parse_address(address)).is_loopback:
            host.dns = Resolver(address, domain)
        host.routes += weave.routes(domain, address)
        logger.info("serving DNS for %s at %s", domain, request.server)
        host.warn_by(docker.warnings)
        host.warn_by(server.upstream.warnings)
        host.before_stop.insert(0, server.finish)
        serving = partial(server.serve_udp, udp), partial(server.serve_tcp, tcp), server.upstream.keep_probing
        async with running(follow_peer, docker.run, partial(keep_address, host), *serving):
            yield


async def _name_containers(host: Host) -> None:
    """Read the engines only while a host asks for names."""
    await _until_wanted(host, is_wanted=True)
    changed = host.node.watch(attrgetter("state"))
    while True:
        async with running(partial(_tell_containers, host, changed)):
            await _until_wanted(host, is_wanted=False)
        await _until_wanted(host, is_wanted=True)


async def _until_wanted(host: Host, is_wanted: bool) -> None:
    while True:
        with suppress(RingIpamError):  # the disk fails, or the core begins anew
            await host.node.ask(AwaitNamesWanted(is_wanted))
            return
        await trio.sleep(RETRY_S)


async def _tell_containers(host: Host, changed: Watch) -> None:
    """Tell the core the names after each change, and again if it has begun anew."""
    latest: list[NameContainers] = []

    def note(names: Mapping[int, Endpoint]) -> None:
        latest[:] = [NameContainers(names)]
        changed.wake()

    async with running(partial(host.follow_containers, note)):
        while True:
            changed.take()
            try:
                if latest:
                    await host.node.ask(latest[0])
                await changed.wait()
            except RingIpamError:
                await trio.sleep(RETRY_S)
