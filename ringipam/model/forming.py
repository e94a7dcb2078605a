"""How a ring is formed: --init, and the limits of its ranges."""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum
from itertools import pairwise

from ringipam.errors import RequestError
from ringipam.model.address import (
    Cidr,
)
from ringipam.model.names import check_name
from ringipam.model.text import typed

RANGES_MAX = 64


class Mode(Enum):
    """How a ring is formed (docs/operations/form-a-ring.md)."""

    LISTED = "listed"
    """By agreement of all PEERs that the host was launched with. The default if there are any."""
    CONSENSUS = "consensus"
    SEED = "seed"
    OBSERVER = "observer"
    ALONE = "alone"


@dataclass(frozen=True, slots=True)
class Init:
    mode: Mode
    electors: int = 0
    """For CONSENSUS: the maximum number of initial hosts."""
    seeds: tuple[str, ...] = ()
    """For SEED: the names of the initial hosts, sorted."""


def parse_init(text: str | None, peers: Sequence[str]) -> Init:
    """Parse the value of --init, or choose the default for None; raises RequestError."""
    if text is None:
        return Init(Mode.LISTED if peers else Mode.ALONE)
    word, _, value = text.partition("=")
    if word == "consensus" and re.fullmatch(r"[0-9]{1,4}", value) and 1 <= int(value) <= 1000:
        return Init(Mode.CONSENSUS, electors=int(value))
    if word == "seed" and value:
        names = list(map(typed, value.split(",")))
        for name in names:
            check_name("a host's name", name)
        if len(set(names)) != len(names):
            raise RequestError(f"--init {text} contains a name twice")
        return Init(Mode.SEED, seeds=tuple(sorted(names)))
    if text in ("observer", "alone"):
        return Init(Mode(text))
    raise RequestError(f"--init takes consensus=N (1 to 1000), seed=NAME,NAME,…, observer or alone, not {text!r}")


def check_ranges(ranges: Sequence[Cidr], option: str) -> None:
    """Raise RequestError unless one ring can have all these sorted ranges. The message names `option`."""
    if len(ranges) > RANGES_MAX:
        raise RequestError(f"{len(ranges)} ranges were given with {option}, at most {RANGES_MAX} are allowed")
    for lower, higher in pairwise(ranges):
        if lower.range.end > higher.start:
            raise RequestError(f"{option} {higher} lies inside {option} {lower}")
