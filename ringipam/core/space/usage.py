"""How full the ranges and pools are: on each host, how fast that changes, and when to warn the operator."""

from __future__ import annotations

from collections import deque
from typing import NamedTuple

from ringipam.api.views import AreaReport, HostUsageReport, UsageReport
from ringipam.core.part import Part
from ringipam.core.ring.intervals import difference
from ringipam.core.settings import name_of
from ringipam.core.state import State
from ringipam.core.wire.members import AreaUsage
from ringipam.model.address import Cidr, Range

INTERVAL_MS = 1_000
MEASURE_MS = 10_000
SAMPLE_MS = 60_000
SAMPLES = 60
"""The rate of change is that of the last hour."""
SAMPLES_MIN = 10
"""No forecast is made before so many minutes have passed."""
SOON_H = 24
"""The operator is warned of a range or pool that will be full within this time."""
ALMOST_FULL = 8
"""A range or pool is almost full if at most an eighth of it is free."""
ALMOST_FULL_MS = 5_000
"""How long it must be almost full before the operator is warned."""

ByHost = dict[str, AreaUsage]


class Area(NamedTuple):
    """A pool, or the part of a range that belongs to no pool."""

    pool: str
    cidr: Cidr
    whole: list[Range]
    """All its addresses."""
    issuable: list[Range]
    """Those that some host may issue."""

    @property
    def title(self) -> str:
        return f"the pool {self.pool}" if self.pool else str(self.cidr)


class Usage(Part):
    def __init__(self, state: State) -> None:
        super().__init__(state)
        self._measured_ms = self.effects.now - MEASURE_MS
        self._measured: tuple[AreaUsage, ...] = ()
        self._areas: list[Area] = []
        self._areas_of: tuple[object, object] = ((), {})
        """The ranges and pools for which `_areas` was computed."""
        self._watching = self.timers.new(self._watch, INTERVAL_MS)
        self._samples: deque[dict[Cidr, int]] = deque(maxlen=SAMPLES)
        """The leased addresses of each area on all hosts, minute by minute."""
        self._own_samples: deque[int] = deque(maxlen=SAMPLES)
        """The same for this host, in all areas."""
        self._almost_full_ms: dict[Cidr, int] = {}
        """Range or pool → when to warn that it is almost full."""

    # ── this host ────────────────────────────────────────────────────────────────────────────────

    def areas(self) -> list[Area]:
        """All ranges and pools, in the order of their addresses. A range comes before its pools."""
        ranges, pools = self.ranges.all, self.pools.all
        if self._areas_of[0] is not ranges or self._areas_of[1] is not pools:
            self._areas_of, self._measured_ms = (ranges, pools), self.effects.now - MEASURE_MS
            named = [pool.subnet.range for pool in pools.values()]
            rest = {one: difference([one.range], named) for one in ranges}
            found = [Area("", one, left, left) for one, left in rest.items() if left]
            for name, pool in pools.items():
                whole = pool.subnet.range
                found.append(Area(name, pool.subnet, [whole], difference([pool.subnet.issuable], pool.never_issued)))
            self._areas = sorted(found, key=lambda area: (area.cidr.start, area.cidr.prefix_len, area.pool))
        return self._areas

    def of_this_host(self, *, latest: bool = False) -> tuple[AreaUsage, ...]:
        """What this host has in each area. Counted every few seconds only, as that is slow in fragmented space."""
        areas = self.areas()
        if latest or self.effects.now >= self._measured_ms + MEASURE_MS:
            self._measured_ms = self.effects.now
            self._measured = tuple(found for area in areas if (found := self._count(area)) is not None)
        return self._measured

    def _count(self, area: Area) -> AreaUsage | None:
        space, owned, leased, free, resting = self.use.space, False, 0, 0, 0
        withheld = (self.possession.in_conflict, self.possession.suspended, self.ranges.excluded)
        for piece in area.whole:
            holes = [one for ones in withheld for one in ones.within(*piece)]
            mine = difference(self.possession.ring.ranges_of(self.me, *piece), holes)
            owned = owned or bool(mine)
            leased += sum(one.size for one in mine) - space.count(*piece)
            leased += sum(space.count(*block) for block in self.leases.in_blocks(*piece))  # a leased block is not free
        for piece in area.issuable if owned else ():
            for start, end in difference([piece], self.leases.in_blocks(*piece)):
                free += space.count_free(start, end)
                resting += sum(rest.end - rest.start for rest in space.resting(start, end))
        return AreaUsage(area.cidr, leased, resting, free) if owned else None

    # ── all hosts ────────────────────────────────────────────────────────────────────────────────

    def _by_area(self) -> dict[Cidr, ByHost]:
        """The last known usage by all hosts, including those that cannot be reached."""
        found: dict[Cidr, ByHost] = {area.cidr: {} for area in self.areas()}
        for member in self.members.all():
            usage = self.of_this_host(latest=True) if member.peer == self.me else member.usage
            for one in usage if not member.standing.gone else ():
                if one.cidr in found:
                    found[one.cidr][member.peer] = one
        return found

    def show(self) -> UsageReport:
        """All ranges and pools with their hosts, as in `ringipam usage --json`."""
        shown, by_area = [], self._by_area()
        for area in self.areas():
            hosts = by_area[area.cidr]
            each = [
                HostUsageReport(name_of(peer), self.members.reachable(peer), one.leased, one.resting, one.free)
                for peer, one in sorted(hosts.items())
            ]
            rate, free = self._rate(area), sum(one.free for one in each)
            shown.append(
                AreaReport(
                    area.pool,
                    str(area.cidr),
                    managed=not area.pool or self.pools.all[area.pool].managed,
                    leased=sum(one.leased for one in each),
                    resting=sum(one.resting for one in each),
                    free=free,
                    leased_per_hour=None if rate is None else round(rate, 1),
                    full_in_hours=_full_in_h(rate, free),
                    hosts=each,
                )
            )
        return UsageReport(shown)

    def _rate(self, area: Area) -> float | None:
        """How many more addresses were leased in an hour, judging by the last one; None if that is not known yet."""
        return _per_hour([sample[area.cidr] for sample in self._samples if area.cidr in sample])

    def own_share_lasts_h(self) -> float | None:
        """When this host will have issued all that it owns, judging by the last hour. IPv4 runs out first."""
        return _full_in_h(_per_hour(list(self._own_samples)), sum(one.free for one in self._scarce()))

    def _scarce(self) -> list[AreaUsage]:
        own = self.of_this_host()
        return [one for one in own if one.cidr.family == 4] or list(own)

    # ── time ─────────────────────────────────────────────────────────────────────────────────────

    def enter(self) -> None:
        self.timers.every(SAMPLE_MS, self._sample).after(SAMPLE_MS)
        self._watching.within()

    def _sample(self) -> None:
        by_area = self._by_area()
        self._samples.append({cidr: sum(one.leased for one in hosts.values()) for cidr, hosts in by_area.items()})
        self._own_samples.append(sum(one.leased for one in self._scarce()))

    def _watch(self) -> None:
        by_area = {}
        if self.pools.all:
            by_area = self._by_area()
            self._watching.at(self._watching.due_ms + MEASURE_MS - INTERVAL_MS)
        for area in self.areas():
            # Without pools, the free space of the member records is more recent.
            free = self._free(area, by_area[area.cidr]) if self.pools.all else self.use.free_of(area.cidr)
            known = bool(area.issuable) and bool(self.possession.ring.at(area.issuable[0].start).owner)
            self._warn(area, free if known and not self.history.on_hold else None)  # on hold, nothing counts as free
        known_keys = {_warning(area) for area in self.areas()}
        for key in [key for key in self.effects.warnings if key.startswith("space ") and key not in known_keys]:
            del self.effects.warnings[key]

    def _free(self, area: Area, hosts: ByHost) -> int | None:
        """How much of an area is free on the reachable hosts; None if one of them has not reported that yet."""
        reachable = {peer: usage.free for peer, usage in hosts.items() if self.members.reachable(peer)}
        owners = {owner for piece in area.issuable for owner in self.possession.ring.owners(*piece)}
        return None if any(map(self.members.reachable, owners - reachable.keys())) else sum(reachable.values())

    def _warn(self, area: Area, free: int | None) -> None:
        """Warn of an area that is almost full, or soon will be. Says nothing while `free` is not known."""
        key, due_ms = _warning(area), self.effects.now + ALMOST_FULL_MS
        usable = sum(piece.size - self.ranges.excluded.count(*piece) for piece in area.issuable)
        if free is not None and free * ALMOST_FULL <= usable:
            if self.effects.now >= self._almost_full_ms.setdefault(area.cidr, due_ms):
                self.effects.warn(
                    key,
                    f"no more than an eighth of {area.title} is free on the hosts that can be reached:"
                    " see `ringipam usage`",
                )
            return
        self._almost_full_ms[area.cidr] = due_ms
        full_in_h = _full_in_h(self._rate(area), free or 0)
        if free is not None and full_in_h is not None and full_in_h <= SOON_H and free * 2 < usable:
            self.effects.warn(key, f"{area.title} will be full within a day at the current rate: see `ringipam usage`")
        else:
            self.effects.warnings.pop(key, None)


def _warning(area: Area) -> str:
    """The key of the warning about an area."""
    return f"space {area.cidr} {area.pool}"


def _per_hour(samples: list[int]) -> float | None:
    if len(samples) < SAMPLES_MIN:
        return None
    return (samples[-1] - samples[0]) * 3_600_000 / ((len(samples) - 1) * SAMPLE_MS)


def _full_in_h(rate: float | None, free: int) -> float | None:
    return round(free / rate, 1) if rate is not None and rate > 0 else None
