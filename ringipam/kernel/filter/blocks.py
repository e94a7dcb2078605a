"""Finds a rule ahead of ours that drops the traffic between the containers of this host and those of others.

It follows a new TCP connection from any container to any other, in both directions. A rule for some containers or ports
closes them on purpose, and is not reported. Neither is a rule behind one that may let the traffic pass, as by a set.
"""

import socket
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from ringipam.kernel.addresses import LOOPBACK, addresses
from ringipam.kernel.filter.opening import Opening
from ringipam.kernel.filter.read import Hook, Rule, RulesOf, Verdict
from ringipam.kernel.filter.walk import Packet, dropping_all
from ringipam.kernel.netlink import Netlink
from ringipam.model.address import Cidr

ANY_CONTAINER = "veth0"
"""Stands for the interfaces of containers while the host has none."""
OURS = Rule("", Verdict.ACCEPT)


class Block(NamedTuple):
    rule: str
    place: str
    """Where an operator finds it."""


def blocking(rules_of: RulesOf, places: Mapping[str, int], hook: Hook, wanted: Opening) -> Iterator[Rule]:
    """Yield the rules that cut all containers of a range off from an interface to other hosts. Raises OSError.

    `places` says for each chain how many rules come before ours.
    """

    def with_ours(chain: str) -> Sequence[Rule]:
        return [*rules_of(chain)[: places[chain]], OURS] if chain in places else rules_of(chain)

    local_devices = _local_devices(wanted)
    for whole in wanted.ranges:
        if any(part.range.covers(whole.range) for part in wanted.unrouted):
            continue
        for device in wanted.devices:
            yield from dropping_all(with_ours, hook, [Packet(whole, whole, device, local) for local in local_devices])
            yield from dropping_all(with_ours, hook, [Packet(whole, whole, local, device) for local in local_devices])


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
