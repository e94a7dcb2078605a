"""Chooses the changes of a deployment that might give a side more addresses, and judges whether they do.

What a side owns follows from the shares of the core, from the pools and from the load before the split. So the player
tries each change, and no formula repeats those rules here.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from ringipam.core.ownership.fairshare import SHARES_PER_MEMBER
from ringipam.core.ownership.search import SHARE_MIN
from ringipam.errors import RequestError
from ringipam.model.address import enclosing, parse_cidr, parse_range
from ringipam.model.config import parse_ranges
from sim.play.deployment import Deployment
from sim.play.outcome import Alternative, Change, Reserve

PREFIX_LEN_MIN = 8
"""No private range is larger."""
NOISE = 8
"""Up to an eighth more addresses can come from other timings alone."""


@dataclass(frozen=True, slots=True)
class Trial:
    change: Change
    title: str
    deployment: Deployment

    def judge(self, reserve: Reserve, free: int) -> Alternative:
        """`free` is what the side of `reserve` has in this trial when its split begins."""
        helps = free - reserve.free_at_start > 1 + reserve.free_at_start // NOISE
        iprange = str(self.deployment.default_ranges[0])
        return Alternative(self.change, iprange, self.deployment.founders, free, helps)


def trials(deployment: Deployment, dry: Sequence[Reserve]) -> list[Trial]:
    """Return a trial with a larger range, and one with all hosts as founders, where these are possible."""
    found = []
    if larger := _larger_range(deployment, dry):
        cidr = parse_cidr(larger)
        others = [other for other in deployment.ranges if not cidr.range.covers(other.range)]
        found.append(Trial("iprange", larger, replace(deployment, ranges=parse_ranges(map(str, (cidr, *others))))))
    if deployment.founders < len(deployment.hosts):
        found.append(Trial("founders", "all hosts as founders", replace(deployment, founders=len(deployment.hosts))))
    return found


def _larger_range(deployment: Deployment, dry: Sequence[Reserve]) -> str:
    """A range in which hosts get shares, and each side has enough if its part grows with the range; or ""."""
    cidr = deployment.default_ranges[0]
    if cidr.prefix_len <= PREFIX_LEN_MIN:
        return ""
    size = 2 * cidr.size
    if deployment.founders < len(deployment.loads):
        size = max(size, SHARE_MIN * SHARES_PER_MEMBER * len(deployment.loads))
    for reserve in dry:
        if owned := reserve.free_at_start + reserve.running_at_start:
            size = max(size, cidr.size + cidr.size * reserve.lacked // owned)
    doublings = ((size - 1) // cidr.size).bit_length()
    try:
        return str(parse_range(str(enclosing(cidr.start, max(PREFIX_LEN_MIN, cidr.prefix_len - doublings)))))
    except RequestError:
        return ""
