"""The table of foreign prefixes: the parts of the ranges that something else uses (docs/foreign-prefixes.md).

`table_of` makes it from what all hosts have reported. Whatever chooses an address or sets a route reads this table, and
decides nothing of the kind by itself (safety.md S37).

    reason      found by                            new addresses go to           routes
    card        a host's network card or VPN        requests for a subnet inside  only to containers
    router      a host's route through a router     requests for a subnet inside  only to containers
    bridge      a bridge of Docker, libvirt, ...    requests for a subnet inside  yes
    subnet      a runtime that has named it         requests for a subnet inside  yes
    excluded    `--exclude` on any host             claims                        only to leases
    covered     a range made inside a card's LAN    all requests                  none

A host never routes into a prefix that it reaches otherwise, whatever this says. If that prefix is a whole range, the
host keeps it to itself, and it may tell at most half of a range. So one laptop cannot take a range from the others.

The table only restricts: no lease ends because of it, and a claim gets any address.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from typing import NamedTuple, cast, get_args

from ringipam.core.ring.intervals import Intervals, merged
from ringipam.errors import RequestError
from ringipam.model.address import Cidr, Range, parse_cidr
from ringipam.model.prefixes import Reason

TOLD_REASONS = "card", "router", "bridge", "subnet"
TOLD_MAX = 200
"""How many prefixes of one host count."""
NAMED_MAX = 3
"""How many prefixes or hosts a message names."""
WHY: dict[Reason, str] = {
    "excluded": "excluded by {}",
    "covered": "inside the network of {}",
    "card": "the network of {}",
    "router": "behind a router of {}",
    "bridge": "a foreign bridge of {}",
    "subnet": "a runtime's subnet on {}",
}


class Foreign(NamedTuple):
    """One host's report of one prefix."""

    prefix: Cidr
    reason: Reason
    host: str
    device: str = ""
    gone_s: int = 0
    """The date since which the host has not seen the prefix, or 0."""

    @property
    def word(self) -> str:
        """As the host tells it in `told/prefixes/`."""
        return f"{self.reason},{self.prefix},{self.gone_s},{self.device}"

    @property
    def source(self) -> str:
        place = f"{self.host} ({self.device})" if self.device else self.host
        return f"{place}, lately" if self.gone_s else place


def read_words(host: str, words: Iterable[str]) -> Iterator[Foreign]:
    """Leave out what only a later release understands, and what no correct member writes."""
    for word in words:
        with suppress(RequestError, ValueError):
            reason, prefix, gone_s, device, *_ = word.split(",")
            if reason in TOLD_REASONS:
                yield Foreign(parse_cidr(prefix), cast(Reason, reason), host, device, int(gone_s))


def read_prefixes(texts: Iterable[str]) -> Iterator[Cidr]:
    for text in texts:
        with suppress(RequestError):  # no correct member writes that
            yield parse_cidr(text)


def is_part(prefix: Cidr, ranges: Iterable[Cidr]) -> bool:
    """Whether a prefix lies in one of the ranges, and is smaller."""
    return any(whole != prefix and whole.range.covers(prefix.range) for whole in ranges)


def tellable(reports: Iterable[Foreign], ranges: Collection[Cidr]) -> list[Foreign]:
    """Return the reports of one host that bind the others: up to half of each range, the present and small first."""
    taken = Intervals()
    found: list[Foreign] = []
    for report in sorted(reports, key=lambda report: (bool(report.gone_s), -report.gone_s, report.prefix.size)):
        span = report.prefix.range
        whole = next((whole for whole in ranges if whole.range.covers(span)), None)
        if whole is not None and taken.count(*whole.range) + span.size - taken.count(*span) <= whole.size // 2:
            taken.add(*span)
            found.append(report)
    return found[:TOLD_MAX]


class Table:
    """It never changes. Each change of a report makes a new table."""

    def __init__(
        self, reports: Iterable[Foreign] = (), ranges: Collection[Cidr] = (), reached: Iterable[Cidr] = ()
    ) -> None:
        self.reports = tuple(sorted(set(reports), key=_order))
        self.reached = frozenset(reached)
        """The prefixes that this host reaches otherwise."""
        self.excluded = tuple(merged(report.prefix.range for report in self.reports if report.reason == "excluded"))
        self.avoided = tuple(
            report for report in self.reports if report.reason == "excluded" or is_part(report.prefix, ranges)
        )
        """The reports that keep addresses from requests."""

    def __bool__(self) -> bool:
        return bool(self.reports)

    def says_the_same_as(self, other: Table) -> bool:
        return (self.reports, self.avoided, self.reached) == (other.reports, other.avoided, other.reached)

    def closing(self, subnet: Range) -> list[Foreign]:
        """The reports whose addresses a request for this subnet does not get."""
        touching = (report for report in self.avoided if report.prefix.range.intersect(subnet))
        return [report for report in touching if report.reason == "excluded" or not report.prefix.range.covers(subnet)]

    def closed_in(self, subnet: Range) -> list[Range]:
        return [report.prefix.range for report in self.closing(subnet)]

    def of_others(self, subnet: Range) -> list[Range]:
        """The part of `closed_in` that is not for containers, either."""
        return [report.prefix.range for report in self.closing(subnet) if report.reason != "subnet"]

    @cached_property
    def of_devices(self) -> tuple[Cidr, ...]:
        """The prefixes in which only leases keep routes, once their owner agrees (features/routes/strays.py)."""
        reasons = "excluded", "card", "router"
        return tuple(dict.fromkeys(report.prefix for report in self.avoided if report.reason in reasons))

    @cached_property
    def never_routed(self) -> tuple[Range, ...]:
        """Where this host sets no route, not even for a lease."""
        covered = (report.prefix for report in self.reports if report.reason == "covered")
        return tuple(merged(prefix.range for prefix in (*self.reached, *covered)))

    def explain(self, subnets: Iterable[Range]) -> str:
        """Name the largest prefixes that requests for these subnets lack, and who has reported them. "" if none."""
        grouped = by_prefix(report for subnet in subnets for report in self.closing(subnet))
        largest = sorted(grouped, key=lambda prefix: -prefix.size)
        named = [f"{prefix} is {describe(grouped[prefix])}" for prefix in largest[:NAMED_MAX]]
        if len(largest) > NAMED_MAX:
            named.append(f"`ringipam status` has {len(largest) - NAMED_MAX} more foreign prefixes")
        return f"{', '.join(named)} (see `ringipam range use`)" if named else ""


def table_of(
    ranges: Collection[Cidr],
    told: Mapping[str, Sequence[Foreign]],
    own: Collection[Foreign],
    declared: Collection[Foreign],
    used: Collection[Cidr],
) -> Table:
    """Make the table of one host.

    `told` has the list of each member. `own` is what this host sees now, told or not. `declared` are the exclusions and
    the covered ranges. `used` are the prefixes of `range use`, which overrules all but an exclusion.
    """
    of_members = (report for reports in told.values() for report in tellable(reports, ranges))
    covered = (report for report in declared if report.reason == "covered" and report.prefix in ranges)
    reports = [report for report in (*of_members, *own, *covered) if report.prefix not in used]
    reports += [report for report in declared if report.reason == "excluded"]
    reached = (report.prefix for report in own if report.reason != "subnet" and report.prefix not in used)
    return Table(reports, ranges, reached)


def by_prefix(reports: Iterable[Foreign]) -> dict[Cidr, list[Foreign]]:
    found: dict[Cidr, list[Foreign]] = {}
    for report in dict.fromkeys(reports):
        found.setdefault(report.prefix, []).append(report)
    return found


def describe(reports: Sequence[Foreign]) -> str:
    """Say why a prefix is foreign, as in `the network of h2 (eth0)`. The strongest reason is enough."""
    sources = list(dict.fromkeys(report.source for report in reports if report.reason == reports[0].reason))
    more = f" and {len(sources) - NAMED_MAX} more" if len(sources) > NAMED_MAX else ""
    return WHY[reports[0].reason].format(", ".join(sources[:NAMED_MAX]) + more)


def _order(report: Foreign) -> tuple[object, ...]:
    return report.prefix.start, report.prefix.prefix_len, get_args(Reason).index(report.reason), *report[2:]
