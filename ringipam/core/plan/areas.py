"""Divides the ranges into the areas whose usage is counted, and limits each host's figures to what it owns.

Hosts count at different times. If h1 reports 128 free addresses and then grants 32 to h2, which reports them too, the
sum has these 32 twice. But the ring names one owner for each address. So the figures of each host are cut down to what
it owns. Then no sum exceeds the area, however old its parts are.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from ringipam.core.ownership.ranges import Ranges
from ringipam.core.plan.pools import Pools
from ringipam.core.ring.intervals import difference, merged
from ringipam.core.wire.members import AreaUsage
from ringipam.model.address import Cidr, Range
from ringipam.model.closed import RETIRED, Closed
from ringipam.model.plan import Pool


class Area(NamedTuple):
    """A pool, or the part of a range that belongs to no pool."""

    pool: str
    cidr: Cidr
    issuable: tuple[Range, ...]
    """The addresses that some host may issue."""
    reserved: tuple[Range, ...]
    """The other addresses, such as the network address. They can be claimed, or lie in a leased block."""
    state: Closed | None = None
    """That of its range."""

    @property
    def title(self) -> str:
        return f"the pool {self.pool}" if self.pool else str(self.cidr)


class Areas:
    """The areas of the plan in effect. Each is worked out when it is first needed, and stays until it changes."""

    def __init__(self, ranges: Ranges, pools: Pools) -> None:
        self._ranges = ranges
        self._pools = pools
        self._frame: object = None
        """What all areas depend on."""
        self._seen: Mapping[str, Pool] = {}
        self._of_pools: dict[str, Area] = {}
        self._of_ranges: list[Area] | None = None
        self._issuable: dict[Cidr, tuple[Range, ...]] = {}

    def all(self) -> list[Area]:
        return self.with_pools(self._pools.all)

    def with_pools(self, names: Iterable[str]) -> list[Area]:
        """All ranges and these pools, in the order of their addresses. A range comes before its pools."""
        self._forget_changed()
        if self._of_ranges is None:
            self._of_ranges = list(self._rests())
        found = [*self._of_ranges, *map(self._of_pool, names)]
        return sorted(found, key=lambda area: (area.cidr.start, area.cidr.prefix_len, area.pool))

    def issuable_in(self, range_: Cidr) -> tuple[Range, ...]:
        """The addresses of a range and its pools that some host may issue."""
        self._forget_changed()
        if range_ not in self._issuable:
            pieces = (piece for area in self.all() for piece in area.issuable if piece.start in range_.range)
            self._issuable[range_] = tuple(merged(sorted(pieces)))
        return self._issuable[range_]

    def _forget_changed(self) -> None:
        pools = self._pools.all
        if self._frame != (frame := (self._ranges.reserved, dict(self._pools.closed), self._pools.foreign)):
            self._frame = frame
            self._of_pools = {}
            self._issuable = {}
            self._of_ranges = None
        if self._seen is not pools:
            self._of_pools = {
                name: area for name, area in self._of_pools.items() if pools.get(name) is self._seen[name]
            }
            self._of_ranges = None
            self._issuable = {}
            self._seen = pools

    def _rests(self) -> Iterator[Area]:
        for cidr in self._ranges.all:
            if rest := self._pools.gaps(cidr.range):
                yield self._area("", cidr, rest, self._ranges.reserved[cidr])

    def _of_pool(self, name: str) -> Area:
        if name not in self._of_pools:
            pool = self._pools.all[name]
            whole = [pool.subnet.range]
            holes = [*difference(whole, [pool.subnet.issuable]), *pool.never_issued]
            self._of_pools[name] = self._area(name, pool.subnet, whole, holes)
        return self._of_pools[name]

    def _area(self, pool: str, cidr: Cidr, whole: list[Range], holes: list[Range]) -> Area:
        state = next((state for closed, state in self._pools.closed.items() if cidr.start in closed.range), None)
        is_closed = state == RETIRED or cidr in self._pools.closed
        issuable = [] if is_closed else difference(whole, [*holes, *self._foreign(cidr)])
        return Area(pool, cidr, tuple(issuable), tuple(difference(whole, issuable)), state)

    def _foreign(self, cidr: Cidr) -> list[Range]:
        """The foreign prefixes in an area. A LAN counts as usable if this host's `--subnet` lies in it."""
        foreign = self._pools.foreign
        subnets = [source.subnet.range for source in self._ranges.default if cidr.range.covers(source.subnet.range)]
        of_others = (span for span in foreign.of_others(cidr.range) if not any(map(span.covers, subnets)))
        return [*of_others, *foreign.excluded]


def cut_down(room: int, *counts: int) -> list[int]:
    """Reduce counts, the last one first, until their sum fits into `room`.

    >>> cut_down(96, 10, 2, 116)
    [10, 2, 84]
    """
    found = []
    for count in counts:
        found.append(min(count, room))
        room -= found[-1]
    return found


def fitted(usage: AreaUsage, issuable: int, reserved: int) -> AreaUsage:
    """Cut a host's figures down to the `issuable` and `reserved` addresses that it owns now.

    Free addresses are cut first, as a host grants them first. The addresses of strangers are not free in the result.
    """
    surely_reserved = max(usage.leased_reserved, usage.leased - issuable)  # it may have owned more then
    in_reserved = min(surely_reserved, usage.leased, reserved)
    leased, resting, free = cut_down(issuable, usage.leased - in_reserved, usage.resting, usage.free)
    return AreaUsage(usage.cidr, leased + in_reserved, resting, max(0, free - usage.strangers), in_reserved)
