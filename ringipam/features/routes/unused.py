"""Keeps an added range without routes until something behind a host has an address there.

The range may be a network of devices behind a router, which an import or a pool is about to record. Routes would cut
the hosts off from it meanwhile. The first host with a container, guest or block there writes the document
`routed/CIDR`, which stays until `range use --undo`. A claim may record a device, so it starts no routes. `range use`
does.
"""

from collections.abc import Iterable
from contextlib import suppress
from typing import override

from ringipam.core.documents.kinds import ADDED, ROUTED
from ringipam.core.part import Part
from ringipam.core.ring.intervals import difference
from ringipam.core.state import State
from ringipam.core.wire.gossip import DocumentVersion
from ringipam.errors import RequestError
from ringipam.model.address import Cidr, Range
from ringipam.model.lease import needs_route

CHECK_MS = 5_000
"""How often a host looks for leases if nobody asks it for routes."""


class UnusedRanges(Part):
    def __init__(self, state: State) -> None:
        super().__init__(state)
        self._soon = self.timers.new(self.note_leases)
        self.shared.on_news.append(self._heard)

    @override
    def enter(self) -> None:
        self.timers.every(CHECK_MS, self.note_leases, slows=True)

    def _heard(self, news: list[DocumentVersion]) -> None:
        """A range that is being added can have leases already, such as those by routes."""
        if ADDED.subjects(news):
            self._soon.within(0)

    def all(self) -> list[Cidr]:
        """The ranges that get no routes yet."""
        return self._unannounced(self.ranges.later)

    def note_leases(self) -> None:
        """Tell all hosts of the ranges that are in use here. Claims, and containers on a LAN, need no routes."""
        for whole in self._unannounced(self.pools.added):
            if any(
                needs_route(lease) for span in self._beside_lans(whole) for lease in self.holders.leases_within(*span)
            ):
                self._announce(whole)

    def note_guest(self, address: int) -> None:
        for whole in self._unannounced(self.pools.added):
            if any(address in span for span in self._beside_lans(whole)):
                self._announce(whole)

    def _beside_lans(self, whole: Cidr) -> list[Range]:
        lans = [pool.subnet.range for pool in self.pools.special.values() if pool.announce or not pool.managed]
        return difference([whole.range], [*lans, *self.pools.foreign.never_routed])

    def _announce(self, whole: Cidr) -> None:
        with suppress(RequestError):  # there are too many documents
            self.shared.of(ROUTED).set(whole, "1")

    def _unannounced(self, added: Iterable[Cidr]) -> list[Cidr]:
        return [whole for whole in added if whole not in self.shared.of(ROUTED)]
