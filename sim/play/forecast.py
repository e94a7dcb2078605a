"""Works out how many addresses some hosts will use, from the load in the file and the lifetime of containers.

For example, 20 containers a minute start, and each runs for 3 minutes. The use rises for 3 minutes, and then stays at
60. A side that has 100 addresses never runs dry, and a side that has 40 runs dry after 2 minutes.

A start comes at a random moment of its slot: at 20 a minute, a slot is 3 seconds. So a host can be up to one start
ahead now, and up to one behind a lifetime ago. A side that has less than this `margin` to spare might run dry.

The quarantine of released addresses does not count, as a host that has no others issues them and passes them on.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby
from math import inf, sqrt
from operator import attrgetter

from sim.play.deployment import MINUTE_MS, Deployment, Kind, rates_of
from sim.play.times import HOUR_MS

FOREVER_MS = 48 * HOUR_MS
"""A load that lasts until then has no end."""
WAIT_MS = 1_500
"""About how long the starts of a dry host pile up, if it asks a host of another side first."""
SPREAD = 4
"""Many hosts are seldom all ahead. By Hoeffding's bound, n hosts are 4 * sqrt(n) ahead once in 9 million moments."""


@dataclass(frozen=True, slots=True)
class _Change:
    """At this time, the use jumps, or its slope changes."""

    at_ms: int
    containers: float = 0
    per_minute: float = 0


class Use:
    """The containers of some hosts in one pool from `from_ms` on, also beyond the end of the run.

    `ends_ms` has an entry for each container that runs at `from_ms`: when it stops, or None if it never does.
    """

    def __init__(
        self, deployment: Deployment, hosts: Sequence[str], pool: str, from_ms: int, ends_ms: Iterable[int | None] = ()
    ) -> None:
        self._uneven = 0
        self._per_minute = 0.0
        changes = [_Change(from_ms)]
        for end_ms in ends_ms:
            changes.append(_Change(from_ms, containers=1))
            if end_ms is not None:
                changes.append(_Change(max(from_ms, end_ms), containers=-1))
        for host in hosts:
            load = deployment.loads[host]
            starts = list(_starts(deployment, host, pool, from_ms))
            changes += starts
            if load.lifetime_ms:
                changes += [_Change(at.at_ms + load.lifetime_ms, -at.containers, -at.per_minute) for at in starts]
            if fastest := max((change.per_minute for change in starts), default=0):
                self._per_minute += fastest
                self._uneven += 1
            if starts and len(load.pools) > 1:  # the turns of a host's pools are as uneven as its starts
                self._uneven += 1
        self._line = list(_summed(changes))

    def margin(self, *, has_peers: bool) -> float:
        """The real use stays less than this above the line. Only a host with peers on its side waits for addresses."""
        ahead = min(2 * self._uneven, SPREAD * sqrt(self._uneven))
        waiting = self._per_minute * WAIT_MS / MINUTE_MS if has_peers else 0
        return ahead + waiting

    def peak(self, until_ms: float = inf) -> float:
        """The most containers at one time. It is infinite if the use grows without end."""
        most = 0.0
        for point, next_ms in self._pieces():
            if point.at_ms <= until_ms:
                growth = point.per_minute * (min(next_ms, until_ms) - point.at_ms) if point.per_minute > 0 else 0
                most = max(most, point.containers + growth / MINUTE_MS)
        return round(most, 6)

    def exceeds_at_ms(self, addresses: int) -> int | None:
        """When there are more containers than addresses for the first time. None if there never are."""
        for point, next_ms in self._pieces():
            left = addresses - point.containers
            if left < 0:
                return point.at_ms
            if point.per_minute > 0 and (at_ms := point.at_ms + left * MINUTE_MS / point.per_minute) < next_ms:
                return round(at_ms)
        return None

    def _pieces(self) -> Iterator[tuple[_Change, float]]:
        return zip(self._line, [*(point.at_ms for point in self._line[1:]), inf], strict=True)


def _starts(deployment: Deployment, host: str, pool: str, from_ms: int) -> Iterator[_Change]:
    load = deployment.loads[host]
    part = load.pools.get(pool)
    if not part:
        return
    for rate in rates_of(host, load.usual_per_minute, deployment.events, FOREVER_MS):
        if rate.per_minute and rate.until_ms > from_ms:
            yield _Change(max(from_ms, rate.from_ms), per_minute=part * rate.per_minute)
            if rate.until_ms < FOREVER_MS:
                yield _Change(rate.until_ms, per_minute=-part * rate.per_minute)
    for event in deployment.events:
        if event.kind is Kind.BURST and host in event.hosts and event.at_ms >= from_ms:
            yield _Change(event.at_ms, containers=part * event.amount)


def _summed(changes: Iterable[_Change]) -> Iterator[_Change]:
    """Yield the use and its slope after each moment that has changes."""
    containers = 0.0
    per_minute = 0.0
    before_ms = 0
    for at_ms, together in groupby(sorted(changes, key=attrgetter("at_ms")), attrgetter("at_ms")):
        containers += per_minute * (at_ms - before_ms) / MINUTE_MS
        for change in together:
            containers += change.containers
            per_minute += change.per_minute
        before_ms = at_ms
        yield _Change(at_ms, round(containers, 6), round(per_minute, 9))  # slopes that cancel out must give 0
