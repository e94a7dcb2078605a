"""Finds a rule ahead of ours that drops the traffic between the containers of this host and those of others.

It follows a new TCP connection from any container to any other, in both directions. A rule for some containers or ports
closes them on purpose, and is not reported. Neither is a rule behind one that may let the traffic pass, as by a set.
"""

import socket
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from typing import NamedTuple

from ringipam.errors import RequestError
from ringipam.kernel.addresses import LOOPBACK, addresses
from ringipam.kernel.filter.opening import Opening
from ringipam.kernel.filter.read import Condition, Field, Rule, RulesOf, Verdict
from ringipam.kernel.netlink import Netlink
from ringipam.model.address import Cidr, Range, parse_span

ANY_CONTAINER = "veth0"
"""Stands for the interfaces of containers while the host has none."""
PASSES = Rule("", Verdict.ACCEPT)


class Block(NamedTuple):
    rule: str
    place: str
    """Where an operator finds it."""


class Packet(NamedTuple):
    within: Cidr
    """The range of both addresses."""
    arrival: str
    exit: str


class Walk(NamedTuple):
    rules_of: RulesOf
    places: Mapping[str, int]
    """Chain → how many rules come before ours."""
    chain: str
    """Where the packets begin."""
    has_drop_policy: bool

    def blocking(self, wanted: Opening) -> Iterator[Rule]:
        """Yield the rules that cut all containers of a range off from an interface to other hosts. Raises OSError."""
        local_devices = _local_devices(wanted)
        for whole in wanted.ranges:
            if any(part.range.covers(whole.range) for part in wanted.unrouted):
                continue
            for device in wanted.devices:
                yield from self._dropping_all([Packet(whole, device, local) for local in local_devices])
                yield from self._dropping_all([Packet(whole, local, device) for local in local_devices])

    def _dropping_all(self, packets: Sequence[Packet]) -> list[Rule]:
        found = []
        for packet in packets:
            rule = self._deciding(self.chain, packet)
            if rule is None or rule.verdict is not Verdict.DROP:
                return []
            found.append(rule)
        return found

    def _deciding(self, chain: str, packet: Packet) -> Rule | None:
        """Return the rule that drops a packet, `PASSES` if it may pass, or None if it comes back from the chain."""
        rules = self.rules_of(chain)
        for rule in rules[: self.places.get(chain)]:
            matches = _matches(rule.conditions, packet)
            if matches is False or rule.verdict is Verdict.NONE:
                continue
            outcome = self._outcome(rule, packet)
            if outcome is None and rule.verdict is Verdict.JUMP:
                continue
            if matches and outcome is None and chain == self.chain and self.has_drop_policy:
                return rule._replace(verdict=Verdict.DROP)  # it leads past our rules, to the policy
            if matches:
                return outcome
            if outcome is None or outcome is PASSES:
                return outcome
        return PASSES if chain in self.places else None

    def _outcome(self, rule: Rule, packet: Packet) -> Rule | None:
        if rule.called:
            inner = self._deciding(rule.called, packet)
            is_plain_drop = inner is not None and inner is not PASSES and not inner.conditions
            return rule._replace(verdict=Verdict.DROP) if is_plain_drop and rule.conditions else inner
        if rule.verdict is Verdict.RETURN:
            return None
        return rule if rule.verdict is Verdict.DROP else PASSES


def _matches(conditions: Sequence[Condition], packet: Packet) -> bool | None:
    """Return None if the conditions hold for only some of these packets, or are not understood."""
    results = {_holds(condition, packet) for condition in conditions}
    if False in results:
        return False
    return None if None in results else True


def _holds(condition: Condition, packet: Packet) -> bool | None:
    values = condition.values
    match condition.field:
        case Field.SOURCE | Field.TARGET:
            found = _covers(values, packet.within.range)
        case Field.ARRIVAL:
            found = any(fnmatchcase(packet.arrival, pattern) for pattern in values)
        case Field.EXIT:
            found = any(fnmatchcase(packet.exit, pattern) for pattern in values)
        case Field.STATE:
            found = "new" in values
        case Field.FAMILY:
            found = f"ipv{packet.within.family}" in values
        case Field.PROTOCOL:
            found = "tcp" in values or "6" in values
        case Field.SERVICE:
            found = False
        case _:
            found = None
    return None if found is None else found != condition.is_negated


def _covers(values: Sequence[str], whole: Range) -> bool | None:
    try:
        spans = [parse_span(value, None) for value in values]
    except RequestError:
        return None
    if any(span.covers(whole) for span in spans):
        return True
    return None if any(span.intersect(whole) for span in spans) else False


def _local_devices(wanted: Opening) -> list[str]:
    """Return the interfaces of this host's containers. They have the address of a gateway."""

    def is_within(address: int, prefixes: Sequence[Cidr]) -> bool:
        return any(address in prefix.range for prefix in prefixes)

    with Netlink() as netlink:
        gateways = [interface for interface in addresses(netlink) if is_within(interface.address, wanted.ranges)]
    numbers = {device for device, address, _ in gateways if not is_within(address, wanted.unrouted)} - {LOOPBACK}
    names = set()
    for number in numbers:
        with suppress(OSError):  # it was removed just now
            names.add(socket.if_indextoname(number))
    return sorted(names - {*wanted.devices, *wanted.cards}) or [ANY_CONTAINER]
