"""What a user's file describes: hosts, their load, and events. All times are in milliseconds."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from itertools import pairwise

from ringipam.features.networks.requests import CreateNetwork
from ringipam.model.address import Cidr
from ringipam.model.plan import Plan
from sim.play.roster import Roster
from sim.play.site import Sides, sides_of
from sim.play.times import time_text

MINUTE_MS = 60_000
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
    LOAD = "starts_per_minute"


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
    rates: Mapping[str, float] = field(default_factory=dict)
    """The starts per minute that the event sets, by host."""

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
            case Kind.LOAD if len({*self.rates.values()}) == 1:
                return f"{self.rates[self.hosts[0]]:g} starts a minute on {hosts}"
            case Kind.LOAD:
                return f"other load on {hosts}"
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
class Rate:
    """A time in which containers start evenly on a host."""

    from_ms: int
    until_ms: int
    per_minute: float

    @property
    def starts(self) -> float:
        return self.per_minute * (self.until_ms - self.from_ms) / MINUTE_MS


def rates_of(host: str, usual: float, events: Sequence[Event], duration_ms: int) -> tuple[Rate, ...]:
    """Return the rates of a host for the whole run. Of events that overlap, the one that began last counts."""
    changes = [event for event in events if host in event.rates]
    rates = []
    for begin, end in _spans(changes, duration_ms):
        current = [event.rates[host] for event in changes if event.at_ms <= begin < event.end_ms]
        rates.append(Rate(begin, end, current[-1] if current else usual))
    return tuple(rates)


def _spans(events: Sequence[Event], duration_ms: int) -> list[tuple[int, int]]:
    """Cut the run wherever one of these events begins or ends."""
    edges = {time for event in events for time in (event.at_ms, event.end_ms) if time < duration_ms}
    return list(pairwise(sorted({0, *edges, duration_ms})))


@dataclass(frozen=True, slots=True)
class Load:
    """The containers of one host."""

    rates: tuple[Rate, ...]
    usual_per_minute: float
    """The rate while no event sets another."""
    lifetime_ms: int
    """0 if containers never stop."""
    pools: Mapping[str, float]
    """Pool → its part of the starts. The parts add up to 1, and "" stands for the addresses outside of pools."""

    def time_of(self, starts: float) -> int | None:
        """When so many starts are due in all; None if the run ends first."""
        for rate in self.rates:
            if starts < rate.starts:
                return rate.from_ms + int(starts * MINUTE_MS / rate.per_minute)
            starts -= rate.starts
        return None


@dataclass(frozen=True, slots=True)
class Period:
    """A time in which no event begins or ends."""

    from_ms: int
    until_ms: int
    title: str
    sides: list[list[str]]
    splits: list[Sides]


@dataclass(slots=True)
class Isolation:
    """A time in which some hosts reach only each other."""

    hosts: list[str]
    """Including those that join or depart meanwhile."""
    from_ms: int
    until_ms: int


@dataclass(frozen=True, slots=True)
class Deployment:
    ranges: tuple[Cidr, ...]
    """Sorted."""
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
    networks: tuple[CreateNetwork, ...]
    """They are created before the run, when the hosts have the plan. Each has a pool with its name."""
    events: tuple[Event, ...]
    """In the order of time."""
    expect: Mapping[str, int]
    """The most starts that may be `refused` or `delayed`."""

    @property
    def default_ranges(self) -> tuple[Cidr, ...]:
        """The ranges for starts that name no pool: those of IPv4, if there are any."""
        family = min(cidr.family for cidr in self.ranges)
        return tuple(cidr for cidr in self.ranges if cidr.family == family)

    def periods(self) -> list[Period]:
        return [self._period(*span) for span in _spans(self.events, self.duration_ms)]

    def isolations(self) -> list[Isolation]:
        """Return the sides of all splits, by their beginning. A side ends when it is split again, or meets another."""
        found: list[Isolation] = []
        latest: dict[tuple[str, ...], Isolation] = {}
        for period in self.periods():
            if len(period.sides) == 1:
                continue
            # A side is known by all hosts that would be on it, so it stays the same when hosts join or depart.
            for side in map(tuple, sides_of(list(self.roster.group_of), period.splits)):
                present = [host for hosts in period.sides for host in hosts if host in side]
                if not present:
                    continue
                if side not in latest or latest[side].until_ms < period.from_ms:
                    latest[side] = Isolation([], period.from_ms, period.until_ms)
                    found.append(latest[side])
                isolation = latest[side]
                isolation.hosts += [host for host in present if host not in isolation.hosts]
                isolation.until_ms = period.until_ms
        return found

    def _period(self, begin: int, end: int) -> Period:
        begun = [event for event in self.events if event.at_ms <= begin]
        current = [event for event in begun if begin < event.end_ms or begin == event.at_ms]
        joined = [host for event in begun if event.kind is Kind.JOIN for host in event.hosts]
        gone = {host for e in begun if e.kind in (Kind.LEAVE, Kind.REMOVE) and e not in current for host in e.hosts}
        hosts = [host for host in (*self.hosts, *joined) if host not in gone]
        splits = [event.sides for event in current if event.sides]
        title = "; ".join(dict.fromkeys(event.heading(self.roster.describe(event.hosts)) for event in current))
        return Period(begin, end, title or CALM, sides_of(hosts, splits), splits)
