"""A ring that was founded with tunnels, in a cloud that drops the addresses of containers."""

import json
import shutil
import signal
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from threading import Event
from typing import NamedTuple

import pytest
from daemons import until, warnings
from lab import RINGIPAM, Lab, entering, run
from rulesets import drop_foreign_addresses, forward_chain, nft
from tunnelling import (
    INTERFACE,
    MARKS,
    SECRET,
    WAIT_S,
    Container,
    TunnelHost,
    arrives,
    await_all_pairs,
    await_answer,
    await_tunnels,
    found_ring,
    recording,
    socket_in,
    start_container,
    stretched,
    transfer,
    tunnel_lab,
)

from ringipam.features import FEATURES
from ringipam.features.routes.host import LEARN_S
from ringipam.model.lease import TUNNEL

pytestmark = MARKS

DNS = ("--dns",) if "dns" in FEATURES else ()


class Cloud(NamedTuple):
    lab: Lab
    hosts: list[TunnelHost]
    containers: list[Container]
    """One on each host."""
    stranger: TunnelHost
    """A machine of the same network without a daemon."""


@contextmanager
def in_a_cloud(directory: Path, *, has_iptables: bool) -> Iterator[Cloud]:
    """The first host has no firewall. The others forward nothing by default, as with Docker."""
    with tunnel_lab(directory, 4) as lab:
        *hosts, stranger = lab.hosts
        drop_foreign_addresses(lab)
        for host in hosts:
            host.run("ip route add default via 192.168.77.254")
            if not has_iptables:
                host.hide_iptables()
        for host in hosts[1:]:
            if has_iptables:
                host.run("iptables -w -P FORWARD DROP")
                host.run("ip6tables -w -P FORWARD DROP")
            else:
                nft(host, f"table inet firewall {{ {forward_chain('policy drop')}; }}")
        found_ring(hosts, "--tunnels", *DNS)
        containers = list(map(start_container, hosts))
        await_tunnels(hosts)
        await_all_pairs(containers)
        yield Cloud(lab, hosts, containers, stranger)


@pytest.fixture(scope="module")
def cloud(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cloud]:
    with in_a_cloud(tmp_path_factory.mktemp("cloud"), has_iptables=True) as made:
        yield made


def test_containers_keep_their_addresses_and_the_network_reads_nothing(cloud: Cloud) -> None:
    _, sender, receiver = cloud.containers

    with recording(cloud.hosts[2]) as frames:
        seen = tuple(transfer(sender.namespace, receiver.namespace, address) for address in receiver.addresses)

    assert seen == sender.addresses
    assert len(frames) > 2_000_000
    assert frames.count(SECRET) == 0


def test_tcp_works_for_containers_that_drop_icmp_errors(cloud: Cloud) -> None:
    sender, receiver = (start_container(host, "deaf") for host in cloud.hosts[:2])
    deaf = "icmp type destination-unreachable drop; icmpv6 type packet-too-big drop"
    for container in sender, receiver:
        rules = f"table inet deaf {{ chain arriving {{ type filter hook input priority 0; {deaf}; }}; }}"
        run(*entering(container.namespace), "nft", "--file", "-", input_text=rules)
    await_all_pairs([sender, receiver])

    for address in receiver.addresses:
        transfer(sender.namespace, receiver.namespace, address)


def test_large_datagrams_arrive_once_the_sender_knows_the_mtu(cloud: Cloud) -> None:
    sender, _, receiver = cloud.containers

    for address in receiver.addresses:
        send = partial(arrives, sender.namespace, receiver.namespace, address, size=8_000)
        assert send() or send(wait_s=WAIT_S)


def test_a_host_reaches_the_containers_of_other_hosts(cloud: Cloud) -> None:
    host, receiver = cloud.hosts[1], cloud.containers[2]
    own = host.tunnels()["addresses"]
    await_answer(host.namespace, *receiver.addresses)

    assert [transfer(host.namespace, receiver.namespace, address) for address in receiver.addresses] == own
    assert transfer(host.namespace, receiver.namespace, receiver.addresses[0], source=host.address) == own[0]


@pytest.mark.parametrize("through", [0, 1], ids=["without a firewall", "with a firewall"])
def test_a_stranger_who_routes_through_a_host_reaches_no_container_of_another(cloud: Cloud, through: int) -> None:
    host, receiver, stranger = cloud.hosts[through], cloud.containers[2], cloud.stranger
    address = receiver.addresses[0]
    stranger.run(f"ip route replace {address} via {host.address}")
    counting = f"type filter hook prerouting priority -400; ip saddr {stranger.address} ip daddr {address} counter"
    nft(host, f"table ip counting {{ chain arriving {{ {counting}; }}; }}")
    run(*entering(cloud.lab.switch), "nft", "delete table bridge cloud")
    try:
        assert not arrives(stranger.namespace, receiver.namespace, address, wait_s=stretched(1))
        assert "counter packets 1 " in nft(host, "list table ip counting")
    finally:
        drop_foreign_addresses(cloud.lab)
        nft(host, "delete table ip counting")


@pytest.mark.long
def test_with_nftables_alone(tmp_path: Path) -> None:
    with in_a_cloud(tmp_path, has_iptables=False) as cloud:
        test_containers_keep_their_addresses_and_the_network_reads_nothing(cloud)
        test_tcp_works_for_containers_that_drop_icmp_errors(cloud)
        test_large_datagrams_arrive_once_the_sender_knows_the_mtu(cloud)
        test_a_host_reaches_the_containers_of_other_hosts(cloud)
        for through in 0, 1:
            test_a_stranger_who_routes_through_a_host_reaches_no_container_of_another(cloud, through)
        test_no_packet_is_lost_while_a_daemon_restarts(cloud)
        assert not any("RINGIPAM" in host.run("iptables-save") for host in cloud.hosts)


def test_the_commands_show_the_tunnels(cloud: Cloud) -> None:
    host, *others = cloud.hosts

    shown = host.cli("tunnels")

    assert f"the tunnels are on: {INTERFACE}" in shown
    assert all(other.endpoint in shown for other in others)
    assert f"dev {INTERFACE}" in host.cli("routes", "--no-test")
    assert "tunnel" not in warnings(host)


def test_the_metrics_count_the_tunnels(cloud: Cloud) -> None:
    lines = cloud.hosts[0].http("GET", "/metrics")[1].splitlines()

    assert [line for line in lines if line.startswith("ringipam_tunnel")] == [
        "ringipam_tunnels 1.0",
        'ringipam_tunnel_hosts{state="up"} 2.0',
        'ringipam_tunnel_hosts{state="no_handshake"} 0.0',
    ]


def test_cni_install_gives_containers_the_mtu_of_the_tunnel(cloud: Cloud, tmp_path: Path) -> None:
    host = cloud.hosts[0]
    places = [f"--{name}-dir={tmp_path / name}" for name in ("bin", "conf", "cni")]

    run(*host.inside, *RINGIPAM, "cni", "install", f"--socket={host.socket}", *places)

    (network,) = (tmp_path / "conf").iterdir()
    assert json.loads(network.read_text())["plugins"][0]["mtu"] == 1420
    assert " mtu 1420 " in host.run(f"ip link show {INTERFACE}")


def test_a_guest_gets_the_mtu_of_the_tunnel(cloud: Cloud) -> None:
    host = cloud.hosts[0]
    host.allocate("guest")

    assert host.view("guest?id=guest")["mtu"] == 1420
    assert host.http("DELETE", "/v1/leases/guest")[0] == 200


def test_the_address_in_the_tunnel_is_neither_released_nor_reconciled(cloud: Cloud) -> None:
    host = cloud.hosts[0]
    own = host.tunnels()["addresses"]
    live = sorted({lease["id"] for lease in host.view("leases")["leases"]} - {TUNNEL})

    status, said = host.fails("release", TUNNEL, own[0])
    answer = host.http("POST", "/v1/reconcile", json.dumps({"live": live, "older_than_s": 0}))

    assert status
    assert "in its tunnel" in said
    assert answer[0] == 200, answer
    assert [lease["address"] for lease in host.view("leases")["leases"] if lease["id"] == TUNNEL] == own


@pytest.mark.feature("dns")
def test_the_address_in_the_tunnel_has_no_name(cloud: Cloud) -> None:
    host = cloud.hosts[0]

    def name_of(address: str) -> str:
        return host.run(f"dig +short +time=20 @169.254.53.53 -x {address}").strip()

    until("a container has a name", partial(name_of, cloud.containers[2].addresses[0]), WAIT_S)

    assert not any(name_of(address) for one in cloud.hosts for address in one.tunnels()["addresses"])


@pytest.mark.long
@pytest.mark.feature("virtual")
def test_virtual_addresses_are_reached_after_a_move(cloud: Cloud, tmp_path: Path) -> None:
    """One is routed. The other is on the hosts' network, which containers reach with their host's address."""
    routed, on_the_network = "10.40.0.100", "192.168.77.100"
    first, client, last = cloud.hosts
    plan = tmp_path / "plan.toml"
    plan.write_text(f'[group.web]\naddresses = ["{routed}/32@br0", "{on_the_network}/24"]\nprefer = "h1"\n')
    client.run("iptables -w -t nat -A POSTROUTING -s 10.32.0.0/12 ! -d 10.32.0.0/12 -j MASQUERADE")
    sender = cloud.containers[1].namespace

    def await_on(host: TunnelHost) -> None:
        for address in routed, on_the_network:
            until(f"{host.name} has {address}", lambda at=address: f" {at}/" in host.run("ip address"), WAIT_S)
            until(f"{address} is reached", partial(arrives, sender, host.namespace, address), WAIT_S)
            transfer(sender, host.namespace, address)

    first.cli("apply", str(plan), "--yes")
    await_on(first)
    first.cli("move", "web", last.name)
    await_on(last)


@pytest.mark.long
def test_no_packet_is_lost_while_a_daemon_restarts(cloud: Cloud) -> None:
    host, (_, sender, receiver) = cloud.hosts[2], cloud.containers
    key, address, is_over = host.key(), receiver.addresses[0], Event()

    def keep_sending() -> int:
        with socket_in(sender.namespace, address) as sending, socket_in(receiver.namespace, address) as receiving:
            receiving.bind((address, 0))
            for count in range(50_000):
                sending.sendto(SECRET, receiving.getsockname())
                receiving.sendto(*receiving.recvfrom(100))  # a lost packet is a timeout
                sending.recv(100)
                if is_over.wait(0.005):
                    return count
        return 0

    with ThreadPoolExecutor(1) as pool:
        answered = pool.submit(keep_sending)
        try:
            host.stop(signal.SIGKILL)
            host.launch(cloud.hosts[0].endpoint)
            learned_s = time.monotonic() + LEARN_S + 1  # the daemon deletes no route before
            await_tunnels(cloud.hosts)
            until("the daemon has learned the ring", lambda: answered.done() or time.monotonic() > learned_s, WAIT_S)
        finally:
            is_over.set()

    assert answered.result() > 0
    assert host.key() == key


def await_repair(cloud: Cloud) -> None:
    """Wait for the last host's container, and for one peer per host on each interface."""
    await_answer(cloud.containers[0].namespace, *cloud.containers[2].addresses, timeout_s=stretched(10))
    await_all_pairs(cloud.containers)
    keys = {host.key() for host in cloud.hosts}
    for host in cloud.hosts:
        until("one peer per host", lambda host=host: host.peer_keys() == sorted(keys - {host.key()}), WAIT_S)


def test_a_deleted_interface_comes_back(cloud: Cloud) -> None:
    host = cloud.hosts[2]
    own = host.tunnels()["addresses"]

    host.run(f"ip link delete {INTERFACE}")

    await_repair(cloud)
    until("it has its addresses", lambda: all(f" {address}/" in host.run("ip address") for address in own))


@pytest.mark.long
@pytest.mark.parametrize("has_rebooted", [False, True], ids=["same key", "new key"])
def test_a_host_with_a_lost_disk_is_reached_again(cloud: Cloud, has_rebooted: bool) -> None:
    host = cloud.hosts[2]
    host.stop()
    shutil.rmtree(host.data)
    if has_rebooted:
        host.run(f"ip link delete {INTERFACE}")

    host.launch(cloud.hosts[0].endpoint)

    await_repair(cloud)
    await_tunnels(cloud.hosts)
    await_answer(host.namespace, *cloud.containers[0].addresses)
