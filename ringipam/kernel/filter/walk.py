"""Follows the first packet of a connection through a firewall: it passes, a rule drops it, or that is unknown.

A `Packet` stands for many, such as all from 10.32.0.0/12. If a rule holds for only some of them, or has a test that we
cannot judge, the walk goes both ways. The outcome is unknown if the ways end differently. A ban does not count: a rule
that drops only 10.32.0.7 closes that address on purpose, and is no closed firewall.

Unknown is never taken for an answer. A warning that packets *are* dropped needs `dropped_by`. A warning that they
*may* be dropped ends only with `passes`, or with a rule that names our port or address for chosen senders.
"""

from collections.abc import Iterator, Sequence
from enum import IntEnum, auto
from fnmatch import fnmatchcase
from ipaddress import ip_network
from typing import NamedTuple

from ringipam.kernel.filter.read import Condition, Field, Hook, Rule, RulesOf, Verdict
from ringipam.model.address import Cidr, Range, number_of, parse_cidr

ANYWHERE = {4: parse_cidr("0.0.0.0/0"), 6: parse_cidr("::/0")}
PRIVATE = [parse_cidr(text).range for text in ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "fc00::/7")]
"""Where containers and hosts usually are. 100.64.0.0/10 is left out, as Tailscale bans it on every host."""
SOURCE_PORTS = Range(32_768, 61_000)
END = Rule("", Verdict.RETURN)


class Packet(NamedTuple):
    source: Cidr
    target: Cidr
    arrival: str
    exit: str = ""
    protocol: str = "tcp"
    port: int | None = None
    """None for a port that no rule names."""


class Outcome(NamedTuple):
    """The rules at which the packet may end, in the order of the walk. A policy counts as a rule."""

    accepting: Sequence[Rule]
    dropping: Sequence[Rule]

    @property
    def passes(self) -> bool:
        return not self.dropping

    @property
    def dropped_by(self) -> Rule | None:
        return None if self.accepting else self.dropping[-1]

    def accepted(self, field: Field) -> list[str]:
        """The values of a field, such as the ports, that the accepting rules name."""
        conditions = (condition for rule in self.accepting for condition in rule.conditions if not condition.is_negated)
        return [value for condition in conditions if condition.field is field for value in condition.values]


class Match(IntEnum):
    """For how many of the packets a condition holds. A rule has the least of its conditions."""

    NONE = auto()
    FEW = auto()
    UNKNOWN = auto()
    ALL = auto()


def verdict(rules_of: RulesOf, hook: Hook, packet: Packet) -> Outcome:
    """Follow a packet through the chains of one hook. Other tables can still drop what passes here."""
    policy = Verdict.DROP if hook.drop_policy else Verdict.ACCEPT
    left = _ends(rules_of, hook, hook.chain, packet)
    ends = [Rule(rule.text or hook.drop_policy, policy) if rule.verdict is Verdict.RETURN else rule for rule in left]
    accepting = [rule for rule in ends if rule.verdict is not Verdict.DROP]
    return Outcome(accepting, [rule for rule in ends if rule.verdict is not Verdict.ACCEPT])


def dropping_all(rules_of: RulesOf, hook: Hook, packets: Sequence[Packet]) -> list[Rule]:
    """Return the rule that drops each packet, or nothing if any packet may pass."""
    found = []
    for packet in packets:
        if (rule := verdict(rules_of, hook, packet).dropped_by) is None:
            return []
        found.append(rule)
    return found


def _ends(rules_of: RulesOf, hook: Hook, chain: str, packet: Packet) -> Iterator[Rule]:
    """Yield the rules by which the packet may leave a chain, with the conditions of the calls that lead to them."""
    for rule in rules_of(chain):
        match = min((_match(condition, hook, packet) for condition in rule.conditions), default=Match.ALL)
        if match is Match.NONE or rule.verdict is Verdict.NONE:
            continue
        goes_on = match is not Match.ALL
        ends = _ends(rules_of, hook, rule.called, packet) if rule.called else [rule]
        for end in ends:
            if end.verdict is Verdict.RETURN and rule.verdict is Verdict.JUMP:
                goes_on = True
            elif end.verdict is not Verdict.DROP or match is not Match.FEW:
                # `--dport 53 -j REFUSE` tells an operator more than the bare DROP in that chain.
                is_call_the_cause = not end.text or (rule.conditions and not end.conditions)
                text = rule.text if is_call_the_cause else end.text
                yield Rule(text, end.verdict, [*rule.conditions, *end.conditions])
        if not goes_on:
            return
    yield END


def _match(condition: Condition, hook: Hook, packet: Packet) -> Match:
    values = condition.values
    match condition.field:
        case Field.SOURCE | Field.TARGET:
            found = _addresses(values, packet.source if condition.field is Field.SOURCE else packet.target)
        case field if field is Field.OPAQUE or any(value.startswith("@") for value in values):
            found = Match.UNKNOWN
        case Field.PORT:
            found = Match.NONE if packet.port is None else _ports(values, Range(packet.port, packet.port + 1))
        case Field.SOURCE_PORT:
            found = _ports(values, SOURCE_PORTS)
        case field:
            names = _names(field, hook, packet)
            found = Match.ALL if any(fnmatchcase(name, value) for name in names for value in values) else Match.NONE
    if condition.is_negated:
        return {Match.NONE: Match.ALL, Match.ALL: Match.NONE}.get(found, Match.UNKNOWN)
    return found


def _names(field: Field, hook: Hook, packet: Packet) -> Sequence[str]:
    """Return the words with which a rule can name this field of the packet."""
    return {
        Field.ARRIVAL: [packet.arrival],
        Field.EXIT: [packet.exit],
        Field.STATE: ["new"],
        Field.FAMILY: [f"ipv{packet.source.family}"],
        Field.PROTOCOL: [packet.protocol, "6" if packet.protocol == "tcp" else "17"],
        Field.TARGET_TYPE: ["local" if hook.name == "input" else "unicast"],
    }.get(field, ())


def _addresses(values: Sequence[str], whole: Cidr) -> Match:
    if any(value.startswith("@") for value in values):  # a list of bans, or of friends
        return Match.FEW
    try:
        spans = [_span(value) for value in values]
    except ValueError:
        return Match.UNKNOWN
    found = _overlap(spans, whole.range)
    has_private_network = any(span.size > 1 and span.intersect(private) for span in spans for private in PRIVATE)
    return Match.UNKNOWN if found is Match.FEW and has_private_network and whole.prefix_len == 0 else found


def _span(value: str) -> Range:
    """Read an address, a prefix or `FIRST-LAST`. Raises ValueError."""
    ends = [ip_network(end, strict=False) for end in value.split("-")]
    return Range(number_of(ends[0].network_address), number_of(ends[-1].broadcast_address) + 1)


def _ports(values: Sequence[str], whole: Range) -> Match:
    spans = [value.split("-") for value in values]
    if not all(end.isdecimal() for ends in spans for end in ends):
        return Match.UNKNOWN
    return _overlap([Range(int(ends[0]), int(ends[-1]) + 1) for ends in spans], whole)


def _overlap(spans: Sequence[Range], whole: Range) -> Match:
    if any(span.covers(whole) for span in spans):
        return Match.ALL
    return Match.FEW if any(span.intersect(whole) for span in spans) else Match.NONE
