"""The rules for hosts cost a packet between containers nothing, and their place changes no verdict. No I/O."""

import json
from collections.abc import Iterator
from functools import cache
from itertools import product
from random import Random
from typing import NamedTuple

import pytest

from ringipam.kernel.filter import iptables
from ringipam.kernel.filter.iptables import CONNECTED, ROUTED, SEPARATIONS, Chains
from ringipam.kernel.filter.opening import Opening
from ringipam.model.address import Cidr, parse_cidr

NAME = "RINGIPAM-6783"
DEVICES = "eth0", "eth1", "wg0", "veth7", "podman1", "docker0"
SUBNETS = {
    4: ("10.32.0.0/16", "10.40.0.0/16", "192.168.0.0/16"),
    6: ("fd32::/112", "fd40::/112", "fd77::/112"),
}
"""The last one is never a range."""


class Packet(NamedTuple):
    source: int
    target: int
    arriving: str
    leaving: str


@cache
def parsed(rule: str) -> tuple[list[tuple[str, object]], str]:
    """Return the tests of a rule, and its target."""
    words = [word.strip('"') for word in rule.split()]
    *tests, (_, target) = zip(words[::2], words[1::2], strict=True)
    return [(option, parse_cidr(value).range if option in ("-s", "-d") else value) for option, value in tests], target


def holds(option: str, value, packet: Packet) -> bool:
    if option in ("-s", "-d"):
        return (packet.source if option == "-s" else packet.target) in value
    device = {"-i": packet.arriving, "-o": packet.leaving}[option]
    return device.startswith(value[:-1]) if value.endswith("+") else device == value


def walk(chains: Chains, name: str, packet: Packet, passed: list[str]) -> Iterator[str]:
    """Yield the targets outside `chains` that a packet meets, and note each rule that it is tested against."""
    for rule in chains[name]:
        passed.append(rule)
        tests, target = parsed(rule)
        if not all(holds(option, value, packet) for option, value in tests):
            continue
        if target == "RETURN":
            return
        if target in chains:
            yield from walk(chains, target, packet, passed)
        else:
            yield target


def follow(chains: Chains, packet: Packet) -> tuple[list[str], list[str]]:
    """Return the verdict, with Docker's chains that can drop the packet before it, and the rules on the way."""
    targets, passed = [], []
    for target in walk(chains, NAME, packet, passed):
        targets.append(target)
        if target == "ACCEPT":
            break
    return targets, passed


def hosts_first(table: str, opening: Opening, separations: tuple[str, ...]) -> Chains:
    """The plain order, which release 0.5 has: all hosts, then the unrouted parts, then the ranges."""
    sides = ("-i", "-o") if table == "filter" else ("-i",)
    ways = [f"{side} {json.dumps(device)}" for side in sides for device in opening.devices]
    local_ways = [f"-i {ROUTED} -o {ROUTED}"] if table == "filter" else []
    hosts = opening.hosts if ways else ()
    targets = *separations, "ACCEPT"
    return {
        NAME: [
            *(f"-i {card} -j RETURN" for card in opening.cards),
            *(f"{side} {device} -j {NAME}-NET" for side in sides for device in CONNECTED),
            *(f"-s {host} {way} -j {NAME}-TO" for way in ways for host in hosts),
            *(f"-s {part} -j RETURN" for part in opening.unrouted),
            *(f"-s {managed} {way} -j {NAME}-TO" for way in ways + local_ways for managed in opening.ranges),
        ],
        f"{NAME}-TO": [
            *(f"-d {host} -j {target}" for host in hosts for target in targets),
            *(f"-d {part} -j RETURN" for part in opening.unrouted),
            *(f"-d {managed} -j {target}" for managed in opening.ranges for target in targets),
        ],
        f"{NAME}-NET": [f"-s {source} -d {target} -j ACCEPT" for source, target in opening.networks],
    }


def drawn(chance: Random) -> tuple[Opening, list[int]]:
    """Return an opening and some addresses. Hosts lie in the ranges, in their unrouted parts, and outside."""
    subnets = [parse_cidr(subnet) for subnet in SUBNETS[chance.choice([4, 6])]]
    ranges = subnets[: chance.randint(1, 2)]
    length = subnets[0].prefix_len
    parts = [Cidr(subnet.start + 256 * number, length + 8) for subnet in subnets for number in range(3)]
    addresses = [part.start + number for part in parts for number in (1, 2)]
    managed_parts = parts[: 3 * len(ranges)]
    opening = Opening(
        port=6783,
        ranges=ranges,
        hosts=[Cidr(address, length + 16) for address in chance.sample(addresses, chance.randint(0, 10))],
        devices=chance.sample(DEVICES[:3], chance.choice([0, 1, 1, 2])),
        unrouted=chance.sample(managed_parts, chance.randint(0, 2)),
        cards=chance.sample(DEVICES[:2], chance.choice([0, 0, 1])),
        networks=[(part, part) for part in chance.sample(managed_parts, chance.randint(0, 1))],
    )
    return opening, addresses


@pytest.mark.long
@pytest.mark.parametrize("table", ["filter", "raw"])
def test_each_packet_gets_the_same_verdict_as_with_all_hosts_in_front(table: str) -> None:
    verdicts = set()
    for seed in range(100):
        chance = Random(seed)
        opening, addresses = drawn(chance)
        separations = SEPARATIONS[: chance.randint(0, 2)] if table == "filter" else ()
        old = hosts_first(table, opening, separations)
        new = iptables._between_hosts(NAME, table, opening, separations)
        for source, target in product(addresses, repeat=2):
            packet = Packet(source, target, chance.choice(DEVICES), chance.choice(DEVICES))
            verdict, _ = follow(new, packet)
            assert verdict == follow(old, packet)[0], (seed, packet)
            verdicts.add("ACCEPT" in verdict)
    assert verdicts == {True, False}


def cluster(hosts: int) -> Opening:
    first = parse_cidr("172.20.0.9/32").start
    addresses = [Cidr(first + number, 32) for number in range(hosts)]
    return Opening(6783, [parse_cidr("10.32.0.0/12")], addresses, ["eth0"], [parse_cidr("10.33.0.0/24")])


@pytest.mark.parametrize("table", ["filter", "raw"])
def test_a_packet_between_containers_passes_the_same_rules_with_3_hosts_and_with_1000(table: str) -> None:
    small, large = (iptables._between_hosts(NAME, table, cluster(hosts), SEPARATIONS[:1]) for hosts in (3, 1000))
    source, target = (parse_cidr(f"10.32.{number}.2/32").start for number in (1, 2))
    for arriving, leaving in product(DEVICES, repeat=2):
        packet = Packet(source, target, arriving, leaving)
        assert follow(small, packet) == follow(large, packet)
