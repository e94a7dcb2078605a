"""Says when the firewalls may open the paths between the engines' containers and this host's pods and guests.

Docker closes these paths by default. Once they are open, only our own filters keep projects and guests apart. So the
paths open after each of these filters is written. Until a filter was tried, the firewalls stay as the last run has left
them: a restart must lose no packet.
"""

from collections.abc import Callable, Sequence


class Engines:
    def __init__(self) -> None:
        self.on_change: list[Callable[[], None]] = []
        self.bridges: Sequence[str] = ()
        """Those of Docker and Podman that have addresses of the ranges, and are in no network."""
        self._has_networks = False
        self._has_all_filters = False
        self._filters: dict[str, bool | None] = {}
        """Whether each was ever written, or None before its first try."""

    @property
    def may_open(self) -> bool | None:
        """None while that is not known."""
        if not self._has_all_filters or (self._has_networks and None in self._filters.values()):
            return None
        return self._has_networks and all(self._filters.values())

    def expect_filter(self, name: str) -> None:
        self._filters[name] = None

    def expect_no_more(self) -> None:
        self._has_all_filters = True
        self._notify()

    def note_filter(self, name: str, *, is_written: bool) -> None:
        """A failed change leaves the old filter in force."""
        if name in self._filters and self._filters[name] not in (True, is_written):
            self._filters[name] = is_written
            self._notify()

    def note_networks(self, bridges: Sequence[str], *, has_any: bool) -> None:
        """Only a host that filters calls this. The paths stay open between the last network and the next."""
        if (has_any and not self._has_networks) or bridges != self.bridges:
            self._has_networks |= has_any
            self.bridges = bridges
            self._notify()

    def _notify(self) -> None:
        for note in self.on_change:
            note()
