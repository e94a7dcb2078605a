"""A container cannot pose as an outside machine at a published port of any host. A second uplink stays open."""

import socket
from contextlib import ExitStack
from functools import partial

import pytest
from daemons import until, warnings
from lab import Lab, entering, run

from ringipam.kernel.namespaces import inside

pytestmark = [pytest.mark.root, pytest.mark.needs("nft", "ip"), pytest.mark.feature("routes")]
STRANGER = {4: "203.0.113.7", 6: "2001:db8:9::7"}
SERVICES = {1: 11, 2: 211}
"""Host → the number of the subnets of its service, which lie in its share of the ring."""
PUBLISHED = """
table inet operator {{
    chain translating {{
        type nat hook prerouting priority -100
        fib daddr type local udp dport 8080 dnat ip to 10.32.{0}.2:80
        fib daddr type local udp dport 8080 dnat ip6 to [fd32:{0}::2]:80
    }}
    chain marking {{
        type filter hook prerouting priority -150
        iifname "second" ct mark set 2; iifname != "second" meta mark set ct mark
    }}
}}
"""


def shell(namespace, script):
    return run(*entering(namespace), "sh", "-ec", script)


def attach(host, number, bridge=""):
    """Return a namespace with the second address of 10.32.NUMBER.0/24 and of fd32:NUMBER::/64."""
    port = bridge or f"veth{len(host.containers)}"
    if bridge:
        shell(host.namespace, f"ip link add {bridge} up type bridge")
        until("the bridge counts as a switch", lambda: bridge in shell(host.namespace, "nft list ruleset"))
    namespace = host.start_container(f"10.32.{number}.2/24", f"fd32:{number}::2/64", bridge=bridge)
    shell(host.namespace, f"ip address add 10.32.{number}.1/24 dev {port}")
    shell(host.namespace, f"ip address add fd32:{number}::1/64 dev {port} nodad")
    shell(namespace, f"ip route add default via 10.32.{number}.1; ip route add default via fd32:{number}::1")
    return namespace


def bound(namespace, address, port=0):
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    opened = inside(namespace, partial(socket.socket, family, socket.SOCK_DGRAM))
    opened.bind((address, port))
    opened.settimeout(10)
    return opened


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    """Two hosts without networks. Each publishes the port 8080 of its first container."""
    with Lab(tmp_path_factory.mktemp("sources"), 2, "10.32.0.0/16", "fd32::/22") as lab:
        for host in lab.hosts:
            shell(host.namespace, "cd /proc/sys/net; echo 0 | tee ipv4/conf/*/rp_filter ipv6/conf/*/accept_dad")
            shell(host.namespace, "sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1")
            shell(host.namespace, f"ip address add fd77::{host.number}/64 dev br0 nodad")
            shell(host.namespace, "ip route add default via 192.168.77.9; ip route add default via fd77::9")
            run(*host.inside, "nft", "--file", "-", input_text=PUBLISHED.format(SERVICES[host.number]))
        lab.launch_all("--docker-api", "none", "--init", "seed=h1,h2")
        lab.hosts[0].cli("prime")
        assert "sources" not in shell(lab.hosts[0].namespace, "nft list tables")
        for host in lab.hosts:
            attach(host, SERVICES[host.number])
        until("the hosts know each other", lambda: "fd77::2" in shell(lab.hosts[0].namespace, "nft list ruleset"))
        yield lab


@pytest.mark.parametrize(("number", "bridge"), [(12, ""), (13, "cni0")], ids=["veth", "bridge"])
def test_a_container_reaches_published_ports_only_from_its_own_address(lab, number, bridge):
    host = lab.hosts[0]
    container = attach(host, number, bridge)
    shell(container, f"ip address add {STRANGER[4]} dev lo; ip address add {STRANGER[6]} dev lo")
    until("the bridge is checked", lambda: "cni0" not in shell(host.namespace, "nft list ruleset"))

    for target in lab.hosts:
        ways = [(f"10.32.{number}.2", STRANGER[4], target.address, f"10.32.{SERVICES[target.number]}.2")]
        ways.append((f"fd32:{number}::2", STRANGER[6], f"fd77::{target.number}", f"fd32:{SERVICES[target.number]}::2"))
        for own, forged, published, inner in ways:
            with ExitStack() as stack:
                service = stack.enter_context(bound(target.containers[0], inner, 80))
                honest, forger = (stack.enter_context(bound(container, source)) for source in (own, forged))
                honest.sendto(b"first", (published, 8080))
                assert service.recv(64) == b"first", published
                forger.sendto(b"forged", (published, 8080))
                honest.sendto(b"last", (published, 8080))
                assert service.recv(64) == b"last"
    assert "sources" not in warnings(host)


def test_a_stranger_reaches_a_published_port_by_a_second_uplink_that_is_routed_by_marks(lab):
    host = lab.hosts[0]
    port = f"veth{len(host.containers)}"
    outside = host.start_container("198.51.100.2/24", f"{STRANGER[4]}/32")
    shell(host.namespace, f"ip link set {port} down; ip link set {port} name second up")
    shell(host.namespace, "ip address add 198.51.100.1/24 dev second; ip rule add fwmark 2 table 2")
    shell(host.namespace, "ip route add default via 198.51.100.2 table 2")
    until("it is an exit", lambda: "second" in shell(host.namespace, "nft list table inet ringipam-6783-sources"))

    with bound(host.containers[0], "10.32.11.2", 80) as service, bound(outside, STRANGER[4]) as stranger:
        stranger.sendto(b"question", ("198.51.100.1", 8080))
        _, sender = service.recvfrom(64)
        assert sender[0] == STRANGER[4]


def test_the_table_returns_after_a_flush(lab):
    host = lab.hosts[0]

    shell(host.namespace, "nft delete table inet ringipam-6783-sources")

    until("it is back", lambda: "ringipam-6783-sources" in shell(host.namespace, "nft list tables"))
