"""The states of a range that the cluster is leaving. The shared document `range/CIDR` has the state."""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any, Final, Literal

from ringipam.errors import RequestError
from ringipam.model.address import Cidr, parse_cidr

RANGE = "range/"
DRAINING: Final = "draining"
"""Only claims, and requests for a smaller subnet, get addresses. Routes stay."""
RETIRED: Final = "retired"
"""Nothing is issued, claimed or routed."""
Closed = Literal["draining", "retired"]


def read_closed(contents: Mapping[str, str]) -> dict[Cidr, Closed]:
    """Return the ranges that are draining or retired. What no correct member writes is left out."""
    found: dict[Cidr, Closed] = {}
    for name in sorted(name for name in contents if name.startswith(RANGE) and contents[name] in (DRAINING, RETIRED)):
        with suppress(RequestError):
            found[parse_cidr(name.removeprefix(RANGE))] = RETIRED if contents[name] == RETIRED else DRAINING
    return found


def open_ranges(shown: Iterable[Mapping[str, Any]]) -> list[Cidr]:
    """Return those of the `ranges` in a status that are neither draining nor retired."""
    return [parse_cidr(report["range"]) for report in shown if "state" not in report]


def closed_ranges(shown: Iterable[Mapping[str, Any]]) -> tuple[Cidr, ...]:
    """Return those of the `ranges` in a status that are draining or retired."""
    return tuple(parse_cidr(report["range"]) for report in shown if "state" in report)
