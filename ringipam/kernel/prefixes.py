"""Reads the prefixes that this host reaches without ringipam (model/other_paths.py). It needs no privileges."""

from typing import override

from ringipam.kernel.addresses import present_addresses
from ringipam.kernel.bpf import ignore
from ringipam.kernel.links import links
from ringipam.kernel.netlink import HEADER, ROUTES, Changes, Netlink, messages
from ringipam.kernel.routes import MAIN, PROTOCOL, TABLE_AT, is_foreign_unicast, read_route, unicast_routes
from ringipam.model.other_paths import is_path, other_paths
from ringipam.model.prefixes import OtherPath


def read_paths(netlink: Netlink) -> list[OtherPath]:
    """Raises OSError."""
    return other_paths(unicast_routes(netlink), links(netlink), present_addresses(netlink))


class PathChanges(Changes):
    """Notices when a path comes or goes. If a link goes down, the kernel deletes routes without a notice."""

    def __init__(self) -> None:
        super().__init__(ROUTES)
        ignore(self._socket, HEADER.size + TABLE_AT, bytes([MAIN, PROTOCOL]))

    @override
    def any(self) -> bool:
        if (received := self._receive()) is None:
            return True
        entries = (entry for data in received for _, _, entry in messages(data))
        return any(is_foreign_unicast(entry) and is_path(read_route(entry)) for entry in entries)
