"""The states of a range that the cluster is leaving. The shared document `range/CIDR` has the state."""

from collections.abc import Iterable, Mapping
from typing import Any, Final, Literal

from ringipam.model.address import Cidr, parse_cidr

DRAINING: Final = "draining"
"""Only claims, and requests for a smaller subnet, get addresses. Routes stay."""
RETIRED: Final = "retired"
"""Nothing is issued, claimed or routed."""
Closed = Literal["draining", "retired"]
STATES: dict[str, Closed] = {DRAINING: DRAINING, RETIRED: RETIRED}


def open_ranges(shown: Iterable[Mapping[str, Any]]) -> list[Cidr]:
    """Return those of the `ranges` in a status that are neither draining nor retired."""
    return [parse_cidr(report["range"]) for report in shown if "state" not in report]


def closed_ranges(shown: Iterable[Mapping[str, Any]]) -> tuple[Cidr, ...]:
    """Return those of the `ranges` in a status that are draining or retired."""
    return tuple(parse_cidr(report["range"]) for report in shown if "state" in report)
