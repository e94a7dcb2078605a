"""Podman 6 keeps the bridges of a host apart. They stay so, and a Podman network still works across hosts."""

from collections.abc import Sequence
from functools import partial
from ipaddress import ip_network
from pathlib import Path

import pytest
from daemons import until
from lab import entering, run
from rulesets import netavark_2, nft
from tunnelling import MARKS, WAIT_S, Container, TunnelHost, arrives, found_ring, transfer, tunnel_lab

from ringipam import Client

pytestmark = MARKS

RANGES = "10.32.0.0/12", "fd32::/48"
BRIDGES = {"podman1": "", "podman2": "", "podman3": "front"}
"""Each with the ringipam network that it has joined."""


def start_on_bridge(host: TunnelHost, bridge: str, blocks: Sequence[str]) -> Container:
    host.run(f"ip link add {bridge} up type bridge")
    subnets = list(map(ip_network, blocks))
    name = host.start_container(*(f"{subnet[2]}/{subnet.prefixlen}" for subnet in subnets), bridge=bridge)
    for subnet in subnets:
        host.run(f"ip address add {subnet[1]}/{subnet.prefixlen} dev {bridge} nodad")
        run(*entering(name), "ip", "route", "add", "default", "via", str(subnet[1]))
    return Container(name, (str(subnets[0][2]), str(subnets[1][2])))


def start_containers(host: TunnelHost, daemon: Client) -> list[Container]:
    """Start a container on each bridge, as Podman does in the blocks of `ringipam podman create --ipv6`."""
    blocks = {}
    for bridge, network in BRIDGES.items():
        lease = partial(daemon.allocate, f"podman:{bridge}")
        if network:
            leases = lease(pool=network, block=24), lease(pool=f"{network}.v6", block=120)
        else:
            leases = lease(RANGES[0], block=24), lease(RANGES[1], block=120)
        blocks[bridge] = [str(lease.subnet) for lease in leases]
    nft(host, f"table inet netavark {{ {netavark_2(blocks)} }}")
    return [start_on_bridge(host, bridge, blocks[bridge]) for bridge in BRIDGES]


@pytest.mark.long
@pytest.mark.feature("networks")
@pytest.mark.parametrize("options", [(), ("--tunnels",)], ids=["routes", "tunnels"])
def test_a_network_crosses_hosts_and_the_bridges_of_a_host_stay_apart(tmp_path: Path, options: tuple[str, ...]) -> None:
    with tunnel_lab(tmp_path, 2, *RANGES) as lab:
        for host in lab.hosts:
            host.run(f"ip address add fd77::{host.number}/64 dev br0 nodad")
        found_ring(lab.hosts, *options)
        plan = tmp_path / "open.toml"
        plan.write_text("[docker.networks]\napart = false\n")  # so that only Podman keeps its bridges apart
        lab.hosts[0].cli("apply", str(plan), "--merge", "--yes")
        with Client(lab.hosts[0].socket) as first, Client(lab.hosts[1].socket) as second:
            first.create_network("front", ipv6=True)
            until("both hosts know the network", lambda: second.plan()["version"] == first.plan()["version"], WAIT_S)
            near, far = map(start_containers, lab.hosts, (first, second), strict=True)
        for host in lab.hosts:
            until("our rules are there", lambda host=host: "ringipam" in nft(host, "list table inet netavark"), WAIT_S)

        for sender, receiver in (*zip(near, far, strict=True), *zip(far, near, strict=True)):
            for source, address in zip(sender.addresses, receiver.addresses, strict=True):
                path = sender.namespace, receiver.namespace, address
                until(f"{source} reaches {address}", partial(arrives, *path), WAIT_S)
                assert transfer(*path) == source

        def is_reached(receiver: Container) -> bool:
            return any(arrives(near[0].namespace, receiver.namespace, at, wait_s=0.3) for at in receiver.addresses)

        assert not any(map(is_reached, (near[1], near[2], far[2])))
        nft(lab.hosts[0], "flush chain inet netavark NETAVARK-ISOLATION-1")
        until("only Podman has kept them apart", partial(is_reached, near[1]), WAIT_S)
