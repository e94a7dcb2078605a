"""Measures the costs of very large, fragmented and scarce address space.

    python -m benchmarks.space [fragments|donors|week …] [--json]

*fragments*: the CPU time of allocate, claim and release in the core, with up to 1,000,000 single free addresses in a /8
and a /48, and a start with as many leases. *donors*: the requests per granted block when 100 hosts run out of a subnet
at the same time. *week*: the tokens of a ring over seven simulated days. Without a name, all three are measured.
"""

import argparse
import json
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass

from benchmarks.figures import shown
from benchmarks.space import donors, fragments, week


@dataclass(frozen=True, slots=True)
class Extent:
    """The extent of the measurements."""

    fragments: tuple[int, ...]
    rounds: int
    started: int
    """The number of leases in the data directory for the measured start."""
    hosts: int
    rushes: tuple[donors.Rush, ...]
    patterns: tuple[week.Pattern, ...]
    hours: int


WHOLE = Extent(fragments.SIZES, fragments.ROUNDS, fragments.SIZES[-1], donors.HOSTS, donors.RUSHES, week.PATTERNS, 168)
SMOKE = Extent((0, 2_000, 4_000), 1, 2_000, 12, donors.RUSHES[:1], (week.Pattern(3, 1, 10),), 6)
FLAT = 1.15
"""Target: the cost with most fragments, relative to none or few."""
COMPARED_WITH_FRESH = ("allocate", "release", "claim", "block of 16")
"""Compared with unfragmented space. Grants work differently there, so they are compared with few fragments."""
REQUESTS_A_GRANT = 4.0
"""Target: requests per granted block, if there is enough space for all."""
GROWTH = 1.2
"""Target: the tokens of the last three days, relative to days 1 to 3."""


def verdict(value: float, limit: float) -> str:
    return f"{shown(value)} | ≤ {shown(limit)} | {'reached' if value <= limit else 'not reached'}"


def of_fragments(found: Sequence[fragments.Found], begun: fragments.Start) -> list[str]:
    names = [*found[-1].cpu_us]
    lines = [
        "| CPU µs | " + " | ".join(names) + " | load, s | bytes a lease | full collection, ms |",
        "|---" * (4 + len(names)) + "|",
    ]
    for ring in found:
        cells = [shown(ring.cpu_us[name]) if name in ring.cpu_us else "–" for name in names]
        weight = f"{ring.bytes_each:,.0f}" if ring.bytes_each is not None else "–"
        lines.append(
            f"| {ring.iprange}, {ring.fragments:,} | {' | '.join(cells)} | {shown(ring.load_s)} | {weight} |"
            f" {shown(ring.collection_ms)} |"
        )
    lines += ["", "| | measured | bar | |", "|---|---|---|---|"]
    for iprange in dict.fromkeys(ring.iprange for ring in found):
        none, few, *_, most = (ring for ring in found if ring.iprange == iprange)
        for name in names:
            base = none if name in COMPARED_WITH_FRESH else few
            ratio = most.cpu_us[name] / base.cpu_us[name]
            compared = f"{most.fragments:,} ÷ {base.fragments:,}"
            lines.append(f"| {iprange}, {name}: {compared} | {verdict(ratio, FLAT)} |")
    return [
        *lines,
        "",
        f"{begun.leases:,} leases on disk ({begun.disk_mib:,.0f} MiB): first allocation after {begun.wall_s:.1f} s,"
        f" {begun.cpu_s:.1f} s of CPU",
    ]


def of_donors(found: Sequence[donors.Served]) -> list[str]:
    lines = [
        "| | wanted, leased | requests (ahead) | granted | denied | by host, median and most | relayed | ms p50, last |"
        " later | a granted block | bar | |",
        "|---" * 12 + "|",
    ]
    for served in found:
        middle, most = served.per_host
        bar = verdict(served.per_grant, REQUESTS_A_GRANT)
        if served.leased < served.wanted:
            bar = f"{shown(served.per_grant)} | – | refusals: a request to each owner"
        lines.append(
            f"| {served.name} | {served.wanted}, {served.leased} | {served.requests} ({served.ahead}) |"
            f" {served.grants} | {served.denials} | {middle:g}, {most} | {served.relayed} |"
            f" {served.answer_ms['p50']}, {served.all_ms} | {served.later} | {bar} |"
        )
    return lines


def of_week(found: Sequence[week.Week]) -> list[str]:
    lines = [
        "| hosts | starts | refused | kills | tokens, mean of each day | most | at rest | last ÷ early days | bar | |",
        "|---" * 10 + "|",
    ]
    for run in found:
        days = ", ".join(f"{run.of_day(day):.0f}" for day in range(run.days))
        lines.append(
            f"| {run.hosts} | {run.starts:,} | {run.refused} | {run.kills} | {days} |"
            f" {max(run.tokens)} | {run.tokens_at_rest} | {verdict(run.growth, GROWTH)} |"
        )
    return lines


Part = tuple[list[object], list[str]]


def _fragments(extent: Extent) -> Part:
    found = fragments.fragments(extent.fragments, extent.rounds)
    begun = fragments.start(extent.started)
    return [*found, begun], of_fragments(found, begun)


def _donors(extent: Extent) -> Part:
    found = donors.rushes(extent.hosts, extent.rushes)
    return [*found], of_donors(found)


def _week(extent: Extent) -> Part:
    found = [week.week(pattern, extent.hours) for pattern in extent.patterns]
    return [*found], of_week(found)


PARTS: dict[str, Callable[[Extent], Part]] = {"fragments": _fragments, "donors": _donors, "week": _week}


def main(arguments: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.space", description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="part", help=f"of {', '.join(PARTS)}; all if none is named")
    parser.add_argument("--json", action="store_true", help="print one JSON object instead of tables")
    parser.add_argument("--smoke", action="store_true", help="a little of each, to see that it runs")
    options = parser.parse_args(arguments)
    unknown = [name for name in options.parts if name not in PARTS]
    if unknown:
        parser.error(f"there is no part {unknown[0]}; there are {', '.join(PARTS)}")
    extent = SMOKE if options.smoke else WHOLE
    figures: dict[str, object] = {}
    for name in options.parts or PARTS:
        found, lines = PARTS[name](extent)
        figures[name] = [asdict(result) for result in found]  # type: ignore[call-overload]
        if not options.json:
            print(f"### {name}\n", *lines, "", sep="\n", flush=True)
    if options.json:
        print(json.dumps(figures))


if __name__ == "__main__":
    main()
