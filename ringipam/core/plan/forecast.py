"""Says how fast a range or pool fills, and when it will be full. Every forecast that users see is made here.

Only growth that goes on counts. For example, 2,000 leases in one minute, and none since, say nothing about the next
hour. So a period is cut into thirds, and its growth is *steady* only as far as each third has it. A burst lies in one
third, or in two. The periods are the last hour, for slow growth, and the last minutes, for growth that has just begun.
Containers that come and go make the count swing, so growth beside a burst must also exceed these swings.
"""

from collections import deque
from collections.abc import Mapping, Sequence
from itertools import pairwise

from ringipam.model.address import Cidr

SAMPLE_MS = 60_000
SAMPLES = 60
SAMPLES_MIN = 10
"""No forecast is made before this many minutes have passed. It is also the shorter period."""
PARTS = 3
UNEVEN = 2
"""Up to this many times the steady growth, the average is taken as it is. Leases never come quite evenly."""


class Trend:
    """The leased addresses of each area, minute by minute."""

    def __init__(self) -> None:
        self._samples: deque[Mapping[Cidr, int]] = deque(maxlen=SAMPLES)
        self._rates: dict[Cidr, float] = {}

    def add(self, leased: Mapping[Cidr, int]) -> None:
        self._samples.append(leased)
        self._rates.clear()

    def per_hour(self, area: Cidr) -> float | None:
        """The growth in leased addresses per hour, without bursts; None if it is not known yet."""
        if len(self._samples) < SAMPLES_MIN:
            return None
        if area not in self._rates:
            self._rates[area] = _without_bursts([sample.get(area, 0) for sample in self._samples])
        return self._rates[area]

    def is_growing(self, area: Cidr) -> bool:
        return (self.per_hour(area) or 0) > 0

    def full_in_h(self, area: Cidr, unleased: int) -> float | None:
        """When so many free and resting addresses will be leased; None without growth."""
        rate = self.per_hour(area) or 0
        return round(unleased / rate, 1) if rate > 0 else None


def _without_bursts(leased: Sequence[int]) -> float:
    """The steady growth, or else the steady decline."""
    return _growth(leased) or 0.0 - _growth([-count for count in leased])


def _growth(leased: Sequence[int]) -> float:
    periods = leased, leased[-SAMPLES_MIN:]
    swing = _swing(leased)
    certain = max(_beyond_chance(period, swing) for period in periods)
    average = _per_hour(leased)
    has_no_burst = average <= UNEVEN * max(map(_slowest_part, periods))
    return max(average, certain) if has_no_burst else certain


def _swing(leased: Sequence[int]) -> int:
    """How far the count falls in a minute. The largest fall is left out, as it can be the end of one large job."""
    falls = sorted(max(0, before - after) for before, after in pairwise(leased))
    return falls[-2]


def _beyond_chance(leased: Sequence[int], swing: int) -> float:
    """The steady growth per hour, or 0 if a third grows by no more than a swing."""
    rate = _slowest_part(leased)
    part_h = (len(leased) - 1) // PARTS * SAMPLE_MS / 3_600_000
    return rate if rate * part_h > swing else 0.0


def _slowest_part(leased: Sequence[int]) -> float:
    bounds = [part * (len(leased) - 1) // PARTS for part in range(PARTS + 1)]
    return min(_per_hour(leased[first : last + 1]) for first, last in pairwise(bounds))


def _per_hour(leased: Sequence[int]) -> float:
    return (leased[-1] - leased[0]) * 3_600_000 / ((len(leased) - 1) * SAMPLE_MS)
