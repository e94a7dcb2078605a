"""What a user's file describes: hosts, their load, and events. All times are in milliseconds."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum
from itertools import pairwise

from ringipam.model.plan import Plan
from sim.play.roster import Roster
from sim.play.site import Sides, sides_of
from sim.play.times import time_text

CALM = "calm"
"""The title of a period without events."""


class Kind(StrEnum):
    """The kinds of events, by their keys in the file."""

    SPLIT = "split"
    CRASH = "crash"
    REBOOT = "reboot"
    LOSE_DISK = "lose_disk"
    JOIN = "join"
    LEAVE = "leave"
    REMOVE = "remove"
    BURST = "burst"
    LOSS = "loss"
    DELAY = "delay"


NOUNS = {Kind.LOSE_DISK: "lost disk", Kind.LEAVE: "departure", Kind.REMOVE: "removal"}


@dataclass(frozen=True, slots=True)
class Event:
    kind: Kind
    at_ms: int
    for_ms: int
    """0 for an event that has no end, such as a join."""
    hosts: tuple[str, ...] = ()
    every_ms: int = 0
    """The time from one host to the next."""
    sides: Sides = ()
    amount: int = 0
    """The starts of a burst on each host, the loss per mille, or the delay."""

    def title(self, hosts: str) -> str:
        """Such as "reboot of rack1"."""
        match self.kind:
            case Kind.SPLIT:
                return "split"
            case Kind.BURST:
                return f"burst of {self.amount} on {hosts}"
            case Kind.LOSS:
                return f"loss of {self.amount / 10:g}%"
            case Kind.DELAY:
                return f"delay of {time_text(self.amount)}"
            case _:
                return f"{NOUNS.get(self.kind, self.kind)} of {hosts}"

    def heading(self, hosts: str) -> str:
        """The title of the time from this event until the next change."""
        if self.every_ms and len(self.hosts) > 1:
            return f"{self.title(hosts)} in turn"
        return self.title(hosts) if self.for_ms else f"after {self.title(hosts)}"

    @property
    def end_ms(self) -> int:
        return self.at_ms + self.every_ms * (len(self.hosts) - 1) + self.for_ms


@dataclass(frozen=True, slots=True)
class Load:
    """The containers of one host."""

    starts_per_minute: float
    lifetime_ms: int
    """0 if containers never stop."""
    pool: str


@dataclass(frozen=True, slots=True)
class Period:
    """A time in which no event begins or ends."""

    from_ms: int
    until_ms: int
    title: str
    sides: list[list[str]]


@dataclass(frozen=True, slots=True)
class Deployment:
    iprange: str
    roster: Roster
    """Also has the hosts that join later."""
    hosts: tuple[str, ...]
    """Those that are in the ring when the run begins."""
    founders: int
    """How many of the first `hosts` have formed the ring. The others have joined it."""
    loads: Mapping[str, Load]
    """By host."""
    duration_ms: int
    timeout_ms: int
    plan: Plan | None
    events: tuple[Event, ...]
    """In the order of time."""
    expect: Mapping[str, int]
    """The most starts that may be `refused` or `delayed`."""

    def periods(self) -> list[Period]:
        edges = {time for event in self.events for time in (event.at_ms, event.end_ms) if time < self.duration_ms}
        return [self._period(*span) for span in pairwise(sorted({0, *edges, self.duration_ms}))]

    def _period(self, begin: int, end: int) -> Period:
        begun = [event for event in self.events if event.at_ms <= begin]
        current = [event for event in begun if begin < event.end_ms or begin == event.at_ms]
        joined = [host for event in begun if event.kind is Kind.JOIN for host in event.hosts]
        gone = {host for e in begun if e.kind in (Kind.LEAVE, Kind.REMOVE) and e not in current for host in e.hosts}
        hosts = [host for host in (*self.hosts, *joined) if host not in gone]
        sides = sides_of(hosts, [event.sides for event in current])
        title = "; ".join(dict.fromkeys(event.heading(self.roster.describe(event.hosts)) for event in current))
        return Period(begin, end, title or CALM, sides)
