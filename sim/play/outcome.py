"""What a played deployment has shown. `--json` prints these structs as they are, with times in milliseconds."""

from __future__ import annotations

from msgspec import Struct

DELAYED_MS = 1_000
"""A start that waits longer for its address is delayed."""


class Side(Struct):
    """The starts of one phase on hosts that reach each other. Each is counted once."""

    name: str
    hosts: list[str]
    served: int = 0
    delayed: int = 0
    refused: int = 0
    longest_wait_ms: int = 0
    """Of a start that got an address."""


class Phase(Struct):
    from_ms: int
    until_ms: int
    what: str
    sides: list[Side]


class Refusal(Struct):
    """The first start that was refused with an error of this code."""

    code: str
    host: str
    at_ms: int
    message: str
    count: int = 0


class Healing(Struct):
    after: str
    at_ms: int
    took_ms: int | None = None
    """None if the run ended first."""
    waits_for: str = ""
    """The last error of an operator's command that has not succeeded."""


class Sample(Struct):
    """By group, or by host where there are no groups."""

    at_ms: int
    free: dict[str, int]
    refused: dict[str, int]
    """Since the sample before."""


class Outcome(Struct):
    iprange: str
    hosts: int
    founders: int
    equal_shares: bool
    """Several hosts have formed the ring, and none has joined before the run."""
    seed: int
    played_ms: int
    violation: str | None
    """It ends the run."""
    served: int
    delayed: int
    refused: int
    most_containers: int
    phases: list[Phase]
    ran_dry_ms: dict[str, int]
    """Host → its first start that found no free address there, and was delayed or refused. Earliest first."""
    refusals: list[Refusal]
    healings: list[Healing]
    expect: dict[str, int]
    unmet: list[str]
    """The keys of `expect` that do not hold."""
    samples: list[Sample]
