"""Reads the file of a deployment, and refuses what cannot be played (docs/simulate.md)."""

from bisect import bisect
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from ringipam import features
from ringipam.errors import RequestError
from ringipam.model.address import Cidr
from ringipam.model.config import parse_ranges
from ringipam.model.forming import check_ranges
from ringipam.model.plan import Plan, read_plan
from ringipam.model.text import typed
from ringipam.model.times import check_timeout
from sim.play.deployment import Deployment, Event, Kind, Load, rates_of
from sim.play.pools import NO_POOL, check_quotes, is_by_host, parse_pools, pool_names, read_networks
from sim.play.roster import HOSTS_MAX, TOO_MANY, Roster
from sim.play.site import TIMEOUT_MS
from sim.play.tables import Table, parse_count, parse_text
from sim.play.times import HOUR_MS, parse_ms, time_text

DURATION_MS_MAX = 24 * HOUR_MS
STARTS_MAX = 500_000
BURST_MAX = 5_000
EVENTS_MAX = 200
DELAY_MS_MAX = 10_000
OFF_MS = 60_000
"""How long a machine is off, unless its event says."""

KEYS = (
    "iprange",
    "hosts",
    "founders",
    "duration",
    "starts_per_minute",
    "lifetime",
    "timeout",
    "plan",
    "networks",
    "pool",
    "expect",
    "event",
)
OPTIONS = {
    Kind.SPLIT: ("for",),
    Kind.CRASH: ("for", "every"),
    Kind.REBOOT: ("for", "every"),
    Kind.LOSE_DISK: ("for", "every"),
    Kind.JOIN: ("every",),
    Kind.LEAVE: ("every",),
    Kind.REMOVE: ("every",),
    Kind.BURST: ("on",),
    Kind.LOSS: ("for",),
    Kind.DELAY: ("for",),
    Kind.LOAD: ("for", "on"),
}
"""The keys that an event can have beside `at` and its kind."""


def load(path: Path) -> Deployment:
    """Return the deployment in a file, or raise RequestError."""
    top = Table.read(path)
    top.allow(KEYS)
    roster = Roster()
    ranges = top.need("iprange", _ranges, '"10.32.0.0/22"')
    hosts = tuple(top.need("hosts", roster.add, "3"))
    founders = top.get("founders", partial(check_founders, hosts), len(hosts))
    duration_ms = top.need("duration", _length, '"30m"')
    if duration_ms > DURATION_MS_MAX:
        raise top.error(["duration"], f"duration: at most {time_text(DURATION_MS_MAX)} can be simulated")
    plan = top.get("plan", lambda value: load_plan(path.parent / parse_text(value)), None)
    events = _events(top, roster, duration_ms)
    rates = _by_host(top, "starts_per_minute", roster, _rate, 0.0)
    lifetimes = _by_host(top, "lifetime", roster, _length, 0)
    networks = read_networks(top, ranges)
    pools = _pools(top, roster, pool_names(plan, networks, ranges))
    loads = {
        host: Load(rates_of(host, rates[host], events, duration_ms), rates[host], lifetimes[host], pools[host])
        for host in roster.group_of
    }
    timeout_ms = top.get("timeout", lambda value: round(check_timeout(_length(value) / 1_000) * 1_000), TIMEOUT_MS)
    expect = top.table("expect")
    expect.allow(("refused", "delayed"))
    most = {key: expect.need(key, partial(parse_count, least=0, most=STARTS_MAX), "") for key in expect.values}
    deployment = Deployment(
        ranges, roster, hosts, founders, loads, duration_ms, timeout_ms, plan, networks, events, most
    )
    _check_size(top, deployment)
    return deployment


def load_plan(path: Path) -> Plan:
    """Return the address plan in a file, or raise RequestError."""
    features.modules("requests")  # they add their tables to the plan
    file = Table.read(path)
    try:
        return read_plan(file.values)
    except RequestError as error:
        keys = error.details.get("keys")
        raise file.error(keys if isinstance(keys, list) else [], error.message) from None


def read_ranges(value: object) -> tuple[Cidr, ...]:
    """Return the ranges of `iprange` as `Config` reads them, or raise RequestError."""
    ranges = parse_ranges(value)
    if not ranges:
        raise RequestError('iprange needs at least one range, such as "10.32.0.0/22"')
    check_ranges(ranges, "iprange")
    return ranges


def check_founders(hosts: Sequence[str], value: object) -> int:
    """Return how many of these hosts form the ring, or raise RequestError."""
    return parse_count(value, least=1, most=len(hosts))


def _check_size(top: Table, deployment: Deployment) -> None:
    starts = sum(rate.starts for load in deployment.loads.values() for rate in load.rates)
    starts += sum(event.amount * len(event.hosts) for event in deployment.events if event.kind is Kind.BURST)
    if round(starts) > STARTS_MAX:
        advice = f"at most {STARTS_MAX:,} can be simulated"
        raise top.error(["starts_per_minute"], f"the file has {starts:,.0f} starts, and {advice}")


def _by_host[T](top: Table, key: str, roster: Roster, parse: Callable[[object], T], default: T) -> dict[str, T]:
    """Read one value for all hosts, or a table with values for hosts and groups. A host's own value counts."""
    if not isinstance(top.values.get(key), dict):
        return dict.fromkeys(roster.group_of, top.get(key, parse, default))
    return dict.fromkeys(roster.group_of, default) | _of_named_hosts(top.table(key), roster, parse)


def _pools(top: Table, roster: Roster, known: Collection[str]) -> dict[str, dict[str, float]]:
    top.get("pool", partial(check_quotes, known), None)
    parse = partial(parse_pools, known)
    if is_by_host(top.values.get("pool")):
        return _by_host(top, "pool", roster, parse, {NO_POOL: 1.0})
    return dict.fromkeys(roster.group_of, top.get("pool", parse, {NO_POOL: 1.0}))


def _of_named_hosts[T](table: Table, roster: Roster, parse: Callable[[object], T]) -> dict[str, T]:
    found: dict[str, T] = {}
    named = {}
    for name in table.values:
        with table.at(name):
            named[name] = roster.find(name)
    for name in sorted(named, key=lambda name: -len(named[name])):
        found |= dict.fromkeys(named[name], table.need(name, parse, ""))
    return found


# ── events ────────────────────────────────────────────────────────────────────────────────────────


def _events(top: Table, roster: Roster, duration_ms: int) -> tuple[Event, ...]:
    tables = top.tables("event")
    if len(tables) > EVENTS_MAX:
        raise tables[EVENTS_MAX].error([], f"a file has at most {EVENTS_MAX} events")
    since_ms = dict.fromkeys(roster.group_of, 0)
    until_ms: dict[str, int] = {}
    timed = [(table, _timed(table, duration_ms)) for table in tables]
    timed.sort(key=lambda table_and_event: table_and_event[1].at_ms)
    # A split also places the hosts that join while it lasts, so all hosts get their names first.
    joining: list[list[str]] = [table.get(Kind.JOIN, roster.add, []) for table, _ in timed]
    events = []
    for (table, begun), new in zip(timed, joining, strict=True):
        since_ms |= {host: begun.at_ms + turn * begun.every_ms for turn, host in enumerate(new)}
        present = [host for host, ms in since_ms.items() if ms <= begun.at_ms < until_ms.get(host, duration_ms)]
        event = replace(begun, hosts=tuple(new)) if new else _filled(table, begun, roster, present)
        if event.at_ms + event.every_ms * (len(event.hosts) - 1) >= duration_ms:
            raise table.error(["every"], f"every: the turn of {event.hosts[-1]} comes after the end of the run")
        if event.kind in (Kind.LEAVE, Kind.REMOVE):
            until_ms |= {host: event.at_ms + turn * event.every_ms for turn, host in enumerate(event.hosts)}
            if until_ms.keys() >= {*present}:
                raise table.error([event.kind], f"{event.kind}: at least one host must stay")
        events.append(event)
    begins, ends = sorted(since_ms.values()), sorted(until_ms.values())
    for (table, _), new in zip(timed, joining, strict=True):
        if any(bisect(begins, since_ms[host]) - bisect(ends, since_ms[host]) > HOSTS_MAX for host in new):
            raise table.error([Kind.JOIN], f"{Kind.JOIN}: {TOO_MANY}")
    return tuple(events)


def _timed(table: Table, duration_ms: int) -> Event:
    """Read the kind and the times of an event."""
    kinds = [kind for kind in Kind if kind in table.values]
    if misplaced := [key for key in table.values if key in KEYS and [key] != kinds]:
        advice = "move it above the first [[event]]"
        if misplaced[0] == Kind.LOAD:
            raise table.error(misplaced[:1], f"`{Kind.LOAD}` needs an event of its own, or {advice}")
        raise table.error(misplaced[:1], f"`{misplaced[0]}` is no key of an event: {advice}")
    table.allow(("at", "for", "every", "on", *Kind))
    if len(kinds) != 1:
        raise table.error(kinds[1:2], f"an event has exactly one of {', '.join(Kind)}")
    [kind] = kinds
    if wrong := [key for key in table.values if key not in ("at", kind, *OPTIONS[kind])]:
        raise table.error(wrong[:1], f"`{wrong[0]}` does not go with `{kind}`")
    at_ms = table.need("at", parse_ms, '"5m"')
    if at_ms >= duration_ms:
        raise table.error(["at"], f"at: the run ends at {time_text(duration_ms)}")
    usual_ms = OFF_MS if kind in (Kind.REBOOT, Kind.LOSE_DISK) else 2 * DURATION_MS_MAX  # or beyond any end
    for_ms = table.get("for", _length, usual_ms) if "for" in OPTIONS[kind] else 0
    return Event(kind, at_ms, for_ms, every_ms=table.get("every", _length, 0))


def _filled(table: Table, event: Event, roster: Roster, present: list[str]) -> Event:
    """Read whom an event strikes, and how hard."""

    def hosts(names: object) -> tuple[str, ...]:
        if found := tuple(host for host in roster.find(names) if host in present):
            return found
        raise RequestError(f"{roster.describe(roster.find(names))} is not in the cluster at {time_text(event.at_ms)}")

    match event.kind:
        case Kind.SPLIT:
            return replace(event, sides=table.need(event.kind, roster.sides, ""))
        case Kind.BURST:
            starts = table.need(event.kind, partial(parse_count, least=1, most=BURST_MAX), "")
            return replace(event, amount=starts, hosts=table.get("on", hosts, tuple(present)))
        case Kind.LOSS:
            return replace(event, amount=table.need(event.kind, parse_loss, ""))
        case Kind.DELAY:
            return replace(event, amount=table.need(event.kind, parse_delay, ""))
        case Kind.LOAD:
            rates = _rates(table, roster)
            return replace(event, hosts=tuple(rates), rates=rates)
        case _:
            return replace(event, hosts=table.need(event.kind, hosts, ""))


def _rates(table: Table, roster: Roster) -> dict[str, float]:
    """Read the starts per minute of an event. They also count for hosts that join while it lasts."""
    if not isinstance(table.values[Kind.LOAD], dict):
        return dict.fromkeys(table.get("on", roster.find, list(roster.group_of)), table.need(Kind.LOAD, _rate, ""))
    if "on" in table.values:
        raise table.error(["on"], f"`on` does not go with a table in `{Kind.LOAD}`, which names the hosts")
    if not table.values[Kind.LOAD]:
        raise table.error([Kind.LOAD], f"{Kind.LOAD}: name a host or a group: {{ rack1 = 20 }}")
    return _of_named_hosts(table.table(Kind.LOAD), roster, _rate)


# ── values ────────────────────────────────────────────────────────────────────────────────────────


def _ranges(value: object) -> tuple[Cidr, ...]:
    if not isinstance(value, str | list):
        raise RequestError(f'write a range in quotes, "10.32.0.0/22", or a list of ranges, not {value!r:.40}')
    return read_ranges(value)


def _length(value: object) -> int:
    if not (ms := parse_ms(value)):
        raise RequestError("write a time above 0")
    return ms


def parse_delay(value: object) -> int:
    """Return the milliseconds of a delay, or raise RequestError."""
    if (ms := _length(value)) > DELAY_MS_MAX:
        raise RequestError(f"a delay is at most {time_text(DELAY_MS_MAX)}")
    return ms


def _rate(value: object) -> float:
    if isinstance(value, bool) or not isinstance(value, int | float) or not 0 <= value <= STARTS_MAX:
        raise RequestError(f"write a number from 0 to {STARTS_MAX}, not {value!r:.40}")
    return value


def parse_loss(value: object) -> int:
    """Return a share such as `10%` per mille, or raise RequestError."""
    number, sign, rest = typed(str(value)).partition("%")
    try:
        if sign and not rest and 0.1 <= float(number) <= 100:
            return round(float(number) * 10)
    except ValueError:
        pass
    raise RequestError(f'write a share from "0.1%" to "100%", not {value!r:.40}')
