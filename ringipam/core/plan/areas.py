"""Divides the ranges into the areas whose usage is counted, and limits each host's figures to what it owns.

Hosts count at different times. If h1 reports 128 free addresses and then grants 32 to h2, which reports them too, the
sum has these 32 twice. But the ring names one owner for each address. So the figures of each host are cut down to what
it owns. Then no sum exceeds the area, however old its parts are.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from ringipam.core.ownership.ranges import Ranges
from ringipam.core.plan.pools import Pools
from ringipam.core.ring.intervals import difference
from ringipam.core.wire.members import AreaUsage
from ringipam.model.address import Cidr, Range
from ringipam.model.closed import RETIRED, Closed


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


def areas_of(ranges: Ranges, pools: Pools) -> list[Area]:
    """All ranges and pools, in the order of their addresses. A range comes before its pools."""

    def area(pool: str, cidr: Cidr, whole: list[Range], holes: list[Range]) -> Area:
        state = next((state for closed, state in pools.closed.items() if cidr.start in closed.range), None)
        is_closed = state == RETIRED or cidr in pools.closed
        issuable = [] if is_closed else difference(whole, [*holes, *ranges.excluded.within(*cidr.range)])
        return Area(pool, cidr, tuple(issuable), tuple(difference(whole, issuable)), state)

    def found() -> Iterator[Area]:
        named = [pool.subnet.range for pool in pools.all.values()]
        for cidr in ranges.all:
            if rest := difference([cidr.range], named):
                yield area("", cidr, rest, ranges.reserved[cidr])
        for name, pool in pools.all.items():
            whole = [pool.subnet.range]
            yield area(name, pool.subnet, whole, [*difference(whole, [pool.subnet.issuable]), *pool.never_issued])

    return sorted(found(), key=lambda area: (area.cidr.start, area.cidr.prefix_len, area.pool))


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

    Free addresses are cut first, as a host grants them first.
    """
    surely_reserved = max(usage.leased_reserved, usage.leased - issuable)  # it may have owned more then
    in_reserved = min(surely_reserved, usage.leased, reserved)
    leased, resting, free = cut_down(issuable, usage.leased - in_reserved, usage.resting, usage.free)
    return AreaUsage(usage.cidr, leased + in_reserved, resting, free, in_reserved)
