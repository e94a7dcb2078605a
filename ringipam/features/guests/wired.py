"""Notices whether any program has wired a container to this host. Until then, plain leases need no sweep.

    nothing is wired ── another program has a route for a part of the ranges ──▶ wired, until the next start

A container needs such a route: one of its own, or that of its bridge. Guests, CNI and Docker are known by their leases.
"""

from collections.abc import Collection, Iterable
from contextlib import suppress

import trio

from ringipam.kernel.netlink import Netlink
from ringipam.kernel.prefixes import ForeignRouteChanges
from ringipam.kernel.routes import Route, unicast_routes
from ringipam.kernel.workers import in_worker
from ringipam.model.address import Cidr
from ringipam.node.node import Node


async def until_wired(node: Node) -> None:
    """Returns at once if it cannot tell."""
    news = node.watch(lambda peer: peer.state.ranges.all)
    with suppress(OSError), ForeignRouteChanges() as changes:
        while True:
            routes: Iterable[Route] | None = changes.read()
            if news.take():
                routes = await in_worker(_all_routes, abandon_on_cancel=True)
            if routes is None or any(leads_to_containers(route, node.ranges) for route in routes):
                return
            with news.until_changed():
                await trio.lowlevel.wait_readable(changes)


def leads_to_containers(route: Route, ranges: Collection[Cidr]) -> bool:
    destination = route.destination
    if any(whole.range.covers(destination.range) for whole in ranges):
        return True
    is_on_link = route.gateway is None and destination.prefix_len > 0
    return is_on_link and any(destination.range.covers(whole.range) for whole in ranges)


def _all_routes() -> list[Route]:
    with Netlink() as netlink:
        return unicast_routes(netlink)
