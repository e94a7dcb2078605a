"""The order in which ranges serve requests that name no pool or subnet."""

from __future__ import annotations

from collections.abc import Container, Iterable, Sequence

from ringipam.model.address import Cidr


def by_preference(ranges: Iterable[Cidr], pools: Container[Cidr]) -> tuple[Cidr, ...]:
    """Return IPv4 ranges first, and in each family the lowest first. A range that is a pool's subnet comes last."""
    return tuple(sorted(ranges, key=lambda cidr: (cidr.family, cidr in pools, cidr.start)))


def passed_over(default: Sequence[Cidr]) -> Cidr | None:
    """Return the default subnet that would be the first if no pool covered it; None if that is the first."""
    lowest = min(default, key=lambda cidr: cidr.start, default=None)
    return lowest if lowest in default[1:] else None
