"""Follows the prefixes that this host reaches without ringipam, for the core's table of foreign prefixes."""

from collections.abc import Callable, Sequence

import trio

from ringipam.kernel.addresses import AddressTable
from ringipam.kernel.links import Link
from ringipam.kernel.prefixes import PathChanges
from ringipam.kernel.routes import Route, unicast_routes
from ringipam.model.other_paths import other_paths
from ringipam.model.prefixes import OtherPath

PAUSE_S = 0.25
"""The least time between two looks. Each container brings routes, which are no paths."""


class OtherPaths:
    def __init__(self, table: AddressTable, changed: Callable[[], None]) -> None:
        self._table = table
        self._changed = changed
        self._routes: list[Route] | None = None
        self._paths: tuple[OtherPath, ...] = ()
        self._links: Sequence[Link] | None = None
        """The reading of the links from which `_paths` was made."""

    def read(self, links: Sequence[Link]) -> tuple[OtherPath, ...]:
        """The routes are read again only after a notice or `forget`, as a host can have thousands. Raises OSError."""
        if self._routes is None or self._has_lost_link(links):
            self._routes = unicast_routes(self._table.netlink)
            self._links = None
        if links is not self._links:
            self._paths = tuple(other_paths(self._routes, links, self._table.read()))
            self._links = links
        return self._paths

    def _has_lost_link(self, links: Sequence[Link]) -> bool:
        """Whether the device of a path has gone down. The kernel then deletes its routes without a notice."""
        if self._links is None or links is self._links:
            return False
        lost = _running(self._links) - _running(links)
        return any(path.device in lost for path in self._paths)

    def forget(self) -> None:
        self._routes = None

    async def notice_changes(self) -> None:
        with PathChanges() as changes:
            has_changed = True  # before this socket was open
            while True:
                if has_changed:
                    self.forget()
                    self._changed()
                await trio.sleep(PAUSE_S)
                await trio.lowlevel.wait_readable(changes.fileno())
                has_changed = changes.any()


def _running(links: Sequence[Link]) -> set[str]:
    return {link.name for link in links if link.is_running}
