"""Nodes whose addresses are unique by routes, in a network namespace."""

import os
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from unittest.mock import patch

import trio
from support.verbs import answer, answer_or_refusal, until
from support.worlds import world_of
from trio.testing import MockClock

from ringipam.api.cluster import Apply, PlanReport, ShowPlan
from ringipam.api.leases import Allocate, Leased
from ringipam.api.request import Answer, Verb
from ringipam.api.views import ExplanationReport, Why
from ringipam.errors import RingIpamError, StoreError
from ringipam.features.by_routes.holdings import Holdings
from ringipam.features.by_routes.host import ByRoutesAsker
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import PROTOCOL, Route, put_route, routes
from ringipam.model.address import Cidr, parse_cidr
from ringipam.model.lease import Lease
from ringipam.model.plan import Plan, Pool
from ringipam.model.tickets import Ticket
from sim.assembly import World

LOOPBACK = 1
BIRD = 12
"""The protocol number of its routes."""
STEP_MS = 100


class Node:
    """A simulated host, as seen by its daemon."""

    def __init__(self, world: World, host: str) -> None:
        self._world = world
        self._host = host
        self.fails = False

    async def ask(self, verb: Verb) -> Answer:
        if self.fails:
            raise StoreError("the disk is full")
        host = self._world.hosts[self._host]
        until(self._world, lambda: host.up, 20_000, STEP_MS)  # it may be becoming a new peer
        found = answer_or_refusal(self._world, self._host, verb)
        if isinstance(found, RingIpamError):
            raise found
        if isinstance(verb, Why):
            return ExplanationReport(**found)
        return PlanReport(**found) if isinstance(verb, ShowPlan) else found


@asynccontextmanager
async def daemon(world: World, host: str, boot: str = "boot", node: type[Node] = Node) -> AsyncIterator[ByRoutesAsker]:
    """Look after the routes of a host during the block."""
    core = node(world, host)
    asker = ByRoutesAsker(core, Holdings(core, boot, is_able=True))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(asker.holdings.run)
        yield asker
        nursery.cancel_scope.cancel()


async def pass_time(world: World, seconds: int) -> None:
    for _ in range(seconds * 1000 // STEP_MS):
        world.run_for(STEP_MS)
        await trio.sleep(STEP_MS / 1000)


def run_ip(*commands: str) -> None:
    for command in commands:
        subprocess.run(["ip", *command.split()], check=True)


def in_own_network(play: Callable[[], Awaitable[None]]) -> None:
    """Run a function in a network namespace that ends with it."""

    async def in_this_thread(function: Callable[..., object], *arguments: object, **_: object) -> object:
        """The clock would jump while a thread works."""
        await trio.lowlevel.checkpoint()
        return function(*arguments)

    def run() -> None:
        os.unshare(os.CLONE_NEWNET)
        run_ip("link set lo up", "address add 10.99.0.1/24 dev lo")  # otherwise it has no routing table
        trio.run(play, clock=MockClock(autojump_threshold=0))

    with patch("trio.to_thread.run_sync", in_this_thread), ThreadPoolExecutor(1) as thread:
        thread.submit(run).result()


def routed(protocol: int = PROTOCOL) -> set[int]:
    """The single addresses to which this host has a route."""
    with Netlink() as netlink:
        return {route.destination.start for route in routes(netlink, protocol) if route.destination.size == 1}


EDGE = Plan(pool={"edge": Pool("10.60.0.0/25", unique_by="routes", settle=0.1)})


def site() -> World:
    """Hosts with a ring, and a pool that is unique by routes."""
    world = world_of(checked=False)
    answer(world, "h2", Apply(EDGE))
    return world


async def lease(asker: ByRoutesAsker, holder: str) -> Lease:
    """Allocate an address as CNI does, which needs no plan."""
    leased = await asker.ask(Allocate(holder, parse_cidr("10.60.0.0/25"), 20_000, settle_ms=100))
    assert isinstance(leased, Leased)
    return leased.lease


def flush() -> None:
    """Delete the routes of this host, as an operator does."""
    for family in "-4", "-6":
        subprocess.run(["ip", family, "route", "flush", "proto", str(PROTOCOL)], check=True)


def publish_elsewhere(address: int, ticket: Ticket) -> None:
    """Make the routes of another host arrive here, as if a routing daemon brought them."""
    with Netlink() as netlink:
        for destination in Cidr(address, 32), Cidr(ticket.route, 128):
            put_route(netlink, Route(destination, LOOPBACK, protocol=BIRD, metric=32))
