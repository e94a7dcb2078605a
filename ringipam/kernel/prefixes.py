"""Reads the prefixes that this host reaches without ringipam (model/other_paths.py). It needs no privileges."""

from collections.abc import Iterator
from typing import override

from ringipam.kernel.addresses import present_addresses
from ringipam.kernel.bpf import ignore
from ringipam.kernel.links import links
from ringipam.kernel.netlink import HEADER, ROUTES, Changes, Netlink, messages
from ringipam.kernel.routes import MAIN, PROTOCOL, TABLE_AT, Route, is_foreign_unicast, read_route, unicast_routes
from ringipam.model.other_paths import is_path, other_paths
from ringipam.model.prefixes import OtherPath


def read_paths(netlink: Netlink) -> list[OtherPath]:
    """Raises OSError."""
    return other_paths(unicast_routes(netlink), links(netlink), present_addresses(netlink))


class ForeignRouteChanges(Changes):
    """Tells which routes of other programs come or go. If a link goes down, its routes go without a notice."""

    def __init__(self) -> None:
        super().__init__(ROUTES)
        ignore(self._socket, HEADER.size + TABLE_AT, bytes([MAIN, PROTOCOL]))

    def read(self) -> Iterator[Route] | None:
        """Return the routes that have changed since the last call, or None if some were missed."""
        if (received := self._receive()) is None:
            return None
        entries = (entry for data in received for _, _, entry in messages(data))
        return map(read_route, filter(is_foreign_unicast, entries))


class PathChanges(ForeignRouteChanges):
    """Notices when a path comes or goes."""

    @override
    def any(self) -> bool:
        routes = self.read()
        return routes is None or any(map(is_path, routes))
