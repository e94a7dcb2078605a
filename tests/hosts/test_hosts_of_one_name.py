"""The containers of two hosts with one name reach all others, and the commands tell the two hosts apart."""

import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple, override

import pytest
from daemons import until
from lab import RINGIPAM, Lab, run
from reaching import RANGES
from tunnelling import INTERFACE, MARKS, WAIT_S, Container, TunnelHost, await_all_pairs, found_ring, start_container

from ringipam.model.peers import peer_id

pytestmark = [*MARKS, pytest.mark.long]


@dataclass
class FreshMachine(TunnelHost):
    @property
    @override
    def name(self) -> str:
        return "h1" if self.number == 1 else "debian"


class Ring(NamedTuple):
    hosts: Sequence[FreshMachine]
    containers: list[Container]
    namesakes: list[str]
    """The ids of the second and the third host."""


@pytest.fixture(scope="module")
def ring(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Ring]:
    with Lab(tmp_path_factory.mktemp("names"), 3, *RANGES, host_type=FreshMachine) as lab:
        for host in lab.hosts:
            host.run("sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1")
        found_ring(lab.hosts)
        containers = list(map(start_container, lab.hosts))
        yield Ring(lab.hosts, containers, [peer_id(host.view("status")["peer"]) for host in lab.hosts[1:]])


def routes(host: TunnelHost, *options: str) -> Any:
    return json.loads(run(*host.inside, *RINGIPAM, "routes", "--json", "--socket", str(host.socket), *options))


def results(host: TunnelHost) -> set[tuple[str, str]]:
    return {(test["host"], test["result"]) for test in routes(host)["tests"]}


@pytest.mark.parametrize("tunnels", ["off", "on"])
def test_both_hosts_are_reached_and_tested(ring: Ring, tunnels: str) -> None:
    first, second, _ = ring.hosts
    first.cli("tunnels", tunnels)
    address = ring.containers[2].addresses[0]
    device = INTERFACE if tunnels == "on" else "br0"
    for host in first, second:
        until(f"the route leads into {device}", lambda host=host: host.device_towards(address) == device, WAIT_S)

    await_all_pairs(ring.containers)

    assert {route["host"] for route in first.view("routes")["routes"]} == {*ring.namesakes}
    assert {path["host"] for path in routes(first, "--check")["paths"]} == {*ring.namesakes}
    passed = {("h1", "ok"), (ring.namesakes[1], "ok")}
    until("`routes` reaches the containers of both other hosts", lambda: results(second) == passed, WAIT_S)
