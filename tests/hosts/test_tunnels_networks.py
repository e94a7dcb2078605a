"""Tunnels across routers and NAT, and between hosts with unusual addresses."""

import json
import signal
from collections.abc import Iterator, Sequence
from functools import partial
from ipaddress import ip_address
from itertools import permutations
from pathlib import Path
from typing import NamedTuple

import pytest
from daemons import until
from reaching import connect, lease
from tunnelling import (
    MARKS,
    WAIT_S,
    Container,
    TunnelHost,
    arrives,
    await_all_pairs,
    await_answer,
    await_tunnels,
    found_ring,
    start_container,
    stretched,
    transfer,
    tunnel_lab,
)

pytestmark = [pytest.mark.long, *MARKS]


class Sites(NamedTuple):
    hosts: list[TunnelHost]
    containers: list[Container]


def readdress(host: TunnelHost, address: str, gateway: str = "") -> None:
    host.run("ip -4 address flush dev br0")
    host.run(f"ip address add {address} dev br0{' nodad' * (':' in address)}")
    if gateway:
        host.run(f"ip route add default via {gateway} dev br0 onlink")


def plug(host: TunnelHost, router: TunnelHost, bridge: str) -> None:
    """Move the host's cable from the switch to a bridge of the router."""
    host.run("ip link delete eth0")
    host.run(f"ip link add eth0 type veth peer name to-{host.name} netns {router.namespace}")
    host.run("ip link set eth0 master br0 up")
    router.run(f"ip link set to-{host.name} master {bridge} up")


def add_network(router: TunnelHost, bridge: str, address: str) -> None:
    router.run(f"ip link add {bridge} up type bridge")
    router.run(f"ip address add {address} dev {bridge}")


@pytest.fixture(scope="module")
def sites(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sites]:
    """h1 ─ switch ┬ router ─ h2, with a /32 and an MTU of 1460
    └ NAT ─ h3 and h4, which only dial out"""
    with tunnel_lab(tmp_path_factory.mktemp("sites"), 6) as lab:
        *hosts, router, nat = lab.hosts
        first, routed, *hidden = hosts
        for host in first, nat:
            host.run(f"ip route add default via {router.address}")
        add_network(router, "cloud", "198.51.100.254/24")
        plug(routed, router, "cloud")
        readdress(routed, "198.51.100.2/32", "198.51.100.254")
        routed.run("ip link set br0 mtu 1460")
        router.run("ip link set cloud mtu 1460")
        add_network(nat, "office", "172.20.0.254/24")
        nat.run("iptables -w -t nat -A POSTROUTING -o br0 -j MASQUERADE --random")
        for host in hidden:
            plug(host, nat, "office")
            readdress(host, f"172.20.0.{host.number}/24", "172.20.0.254")
        found_ring(hosts, "--tunnels")
        yield Sites(hosts, list(map(start_container, hosts)))


def assert_transfers(containers: Sequence[Container]) -> None:
    await_all_pairs(containers)
    for sender, receiver in permutations(containers, 2):
        assert (
            tuple(transfer(sender.namespace, receiver.namespace, at) for at in receiver.addresses) == sender.addresses
        )


def test_containers_reach_each_other_across_a_router_and_nat(sites: Sites) -> None:
    assert_transfers(sites.containers[:3])

    assert sites.hosts[1].tunnels()["mtu"] == 1380


def test_two_hosts_behind_one_nat_reach_each_other(sites: Sites) -> None:
    assert_transfers(sites.containers[2:])


def test_the_tunnels_follow_an_address_to_another_host(sites: Sites) -> None:
    host = sites.hosts[2]
    address = str(ip_address(sites.containers[0].addresses[0]) + 200)

    status, text = host.http("PUT", f"/v1/leases/moved/{address}/12")

    assert status == 201, text
    moved = connect(host, (json.loads(text)["address"], lease(host, "other-family")[1]))
    for container in sites.containers[:2]:
        await_answer(container.namespace, address)
        assert transfer(container.namespace, moved, address) == container.addresses[0]


def test_a_removed_host_is_shut_out(sites: Sites) -> None:
    first, *_, removed = sites.hosts
    receiver, *_, sender = sites.containers
    send = partial(arrives, sender.namespace, receiver.namespace, receiver.addresses[0])
    await_all_pairs([sender, receiver])
    key = removed.key()
    removed.stop(signal.SIGKILL)
    assert send(wait_s=WAIT_S)

    until("it is removed", lambda: not first.fails("remove-peer", removed.name, "--off", "--yes")[0], 2 * WAIT_S)

    until("all have deleted its key", lambda: all(key not in host.peer_keys() for host in sites.hosts[:3]), WAIT_S)
    assert not send(wait_s=stretched(1))
    await_all_pairs(sites.containers[:3])


@pytest.mark.parametrize(
    ("network", "first"),
    [("fd77::{}/64", "[fd77::1]:6783"), ("10.32.200.{}/24", "10.32.200.1:6783")],
    ids=["only IPv6", "inside the range"],
)
def test_hosts_with_unusual_addresses_have_tunnels(tmp_path: Path, network: str, first: str) -> None:
    with tunnel_lab(tmp_path, 2) as lab:
        for host in lab.hosts:
            readdress(host, network.format(host.number))
        found_ring(lab.hosts, at=first)
        lab.hosts[0].cli("tunnels", "on")
        containers = list(map(start_container, lab.hosts))

        await_tunnels(lab.hosts)

        assert_transfers(containers)
        for host, remote in zip(lab.hosts, reversed(containers), strict=True):
            await_answer(host.namespace, *remote.addresses)
            assert host.alive() == 1
