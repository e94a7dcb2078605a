"""Runs the DNS server, and tells the core what container engines call their containers."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from operator import attrgetter

import trio

from ringipam.api.leases import Leases
from ringipam.errors import RingIpamError
from ringipam.features.dns.dockerd import CONFIG, HOLDER, bridge_of, read_settings
from ringipam.features.dns.requests import AwaitNamesWanted, NameContainers, ServeNames
from ringipam.host import Host, Resolver
from ringipam.host.upkeep import answer_to, logger, running
from ringipam.model.address import parse_address, to_address
from ringipam.model.config import format_endpoint
from ringipam.model.endpoint import Endpoint
from ringipam.node.clock import next_round_s
from ringipam.node.watches import Watch

RETRY_S = 1.0
LOOK_S = 5.0


@asynccontextmanager
async def open_host(host: Host) -> AsyncIterator[None]:
    async with AsyncExitStack() as stack:
        if host.config.dns:
            await stack.enter_async_context(_serving(host))
        await stack.enter_async_context(running(partial(_name_containers, host)))
        yield


@asynccontextmanager
async def _serving(host: Host) -> AsyncIterator[None]:
    # Here, as only a daemon with --dns needs dnspython.
    from ringipam.features.dns import weave
    from ringipam.features.dns.answers import Answers
    from ringipam.features.dns.server import Server, listening
    from ringipam.features.dns.upstream import PORT

    node, domain, (address, port) = host.node, host.config.domain, host.config.dns_endpoint
    with listening(address, port, host.table) as (udp, tcp):
        request = ServeNames(domain, format_endpoint(*udp.getsockname()[:2]))
        answers = Answers(domain)
        server = Server(answers, address, host.table, lambda: node.ranges)
        new_peer = node.watch(attrgetter("state"))

        async def follow_peer() -> None:
            """After a reload or a failed commit, the core begins anew."""
            while True:
                new_peer.take()
                try:
                    answers.lookups = (await answer_to(node, request)).lookups
                    await new_peer.wait()
                except RingIpamError:
                    await trio.sleep(RETRY_S)

        if port == PORT and not to_address(parse_address(address)).is_loopback:
            host.dns = Resolver(address, domain)
        host.routes += weave.routes(domain, address)
        logger.info("serving DNS for %s at %s", domain, request.server)
        tasks = partial(server.serve_udp, udp), partial(server.serve_tcp, tcp), partial(_watch_bridge, host)
        async with running(follow_peer, *tasks):
            yield


async def _name_containers(host: Host) -> None:
    """Read the engines only while a host asks for names."""
    await _until_wanted(host, True)
    changed = host.node.watch(attrgetter("state"))
    while True:
        async with running(partial(_tell_containers, host, changed)):
            await _until_wanted(host, False)
        await _until_wanted(host, True)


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


async def _watch_bridge(host: Host) -> None:
    """Warn if Docker's default bridge has addresses of the cluster without a lease, as after a lost disk."""
    found: list[str] = []
    host.warn_by(lambda: found)
    while True:
        with suppress(RingIpamError):
            block, is_lost = bridge_of(read_settings(CONFIG)), False
            if block and any(one.range.intersect(block.range) for one in host.node.ranges):
                leases = (await answer_to(host.node, Leases(HOLDER, own=True))).leases
                is_lost = all(lease.block != block for lease in leases)
            found[:] = is_lost * [
                f"Docker's default bridge has no lease for {block}, so others can get its addresses:"
                " `ringipam dns connect-docker` leases that again"
            ]
        await trio.sleep_until(next_round_s(LOOK_S))
