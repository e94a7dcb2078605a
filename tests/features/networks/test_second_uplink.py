"""A member's published port is open on a second uplink whose answers are routed by marks, and only for strangers."""

import os
import socket
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from ipaddress import ip_address

import pytest
from lab import entering, run

from ringipam.features.networks.filter import Filter
from ringipam.features.networks.table import ZonesTable
from ringipam.kernel.filter.table import OwnTable
from ringipam.kernel.namespaces import add_namespace, inside, remove_namespace
from ringipam.model.address import parse_address, parse_cidr
from ringipam.model.networks import Network, Networks

pytestmark = [pytest.mark.root, pytest.mark.needs("nft")]

IP_TRANSPARENT, IPV6_TRANSPARENT = 19, 75
PUBLISHED = """
    chain translating {
        type nat hook prerouting priority -100
        udp dport 8080 dnat ip to 10.32.16.2:80; udp dport 8080 dnat ip6 to [fd32:0:0:16::2]:80
    }
    chain marking {
        type filter hook prerouting priority -150
        iifname second ct mark set 2; iifname member meta mark set ct mark
    }
"""
IPV4 = {
    "published": "198.51.100.1",
    "member": "10.32.16.2",
    "stranger": "203.0.113.9",
    "another member": "10.32.16.3",
    "a container in no network": "10.32.0.9",
    "a host that filters": "192.168.77.2",
    "a host that is left out": "192.168.77.3",
    "this host": "192.168.77.1",
}
IPV6 = {
    "published": "2001:db8:2::1",
    "member": "fd32:0:0:16::2",
    "stranger": "2001:db8:9::9",
    "another member": "fd32:0:0:16::3",
    "a container in no network": "fd32::9",
    "a host that filters": "fd77::2",
    "a host that is left out": "fd77::3",
    "this host": "fd77::1",
}


def chain() -> str:
    networks = Networks({"shop": Network(("10.32.16.0/24", "fd32:0:0:16::/64"))})
    ranges = [parse_cidr(text).range for text in ("10.32.0.0/16", "fd32::/48")]
    hosts = [parse_address(family["a host that filters"]) for family in (IPV4, IPV6)]
    left_out = [parse_address(family["a host that is left out"]) for family in (IPV4, IPV6)]
    return ZonesTable(Filter(networks, ranges, (), hosts, ["first"], hosts + left_out)).content()


@pytest.fixture(scope="module")
def places() -> Iterator[dict[str, str]]:
    """A host, and the namespaces behind its interfaces: two uplinks, a member, and another container."""
    names = {place: f"ri{os.getpid()}-{place}" for place in ("host", "first", "second", "member", "container")}

    def shell(place: str, script: str) -> None:
        run(*entering(names[place]), "sh", "-ec", script)

    def connect(place: str, four: str, six: str) -> None:
        """The host gets the first address of each network, and the other end gets the second one."""
        addresses = "ip address add {0}{2}/24 dev {3}; ip address add {1}{2}/64 dev {3} nodad; ip link set {3} up"
        shell("host", f"ip link add name {place} type veth peer name eth0 netns {names[place]}")
        shell("host", addresses.format(four, six, 1, place))
        shell(place, addresses.format(four, six, 2, "eth0"))
        shell(place, f"ip route add default via {four}1; ip route add default via {six}1")

    with ExitStack() as stack:
        for place, name in names.items():
            add_namespace(name)
            stack.callback(remove_namespace, name)
            shell(place, "cd /proc/sys/net; echo 0 | tee ipv4/conf/*/rp_filter ipv6/conf/*/accept_dad")
        connect("first", "192.168.77.", "fd77::")
        connect("second", "198.51.100.", "2001:db8:2::")
        connect("member", "10.32.16.", "fd32:0:0:16::")
        connect("container", "10.32.1.", "fd32:0:0:1::")
        shell("host", "sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1")
        for family, first, second in ("-4", "192.168.77.2", "198.51.100.2"), ("-6", "fd77::2", "2001:db8:2::2"):
            shell("host", f"ip route add default via {first}; ip route add default via {second} table 2")
            shell("host", f"ip {family} rule add fwmark 2 table 2")
        shell("second", f"ip address add {IPV4['stranger']} dev eth0; ip address add {IPV6['stranger']} dev eth0")
        inside(names["host"], partial(OwnTable(6783, "operator").keep, PUBLISHED))
        inside(names["host"], partial(OwnTable(6783).keep, chain()))
        yield names


def bound(namespace: str, address: str, port: int = 0) -> socket.socket:
    """Return a socket with this address, which the namespace need not have."""
    is_ipv4 = ip_address(address).version == 4
    opened = inside(
        namespace, partial(socket.socket, socket.AF_INET if is_ipv4 else socket.AF_INET6, socket.SOCK_DGRAM)
    )
    if is_ipv4:
        opened.setsockopt(socket.IPPROTO_IP, IP_TRANSPARENT, 1)
    else:
        opened.setsockopt(socket.IPPROTO_IPV6, IPV6_TRANSPARENT, 1)
    opened.bind((address, port))
    opened.settimeout(20)
    return opened


@pytest.mark.parametrize("family", [IPV4, IPV6], ids=["IPv4", "IPv6"])
def test_a_stranger_reaches_the_published_port_and_gets_an_answer(places, family) -> None:
    with bound(places["member"], family["member"], 80) as member, bound(places["second"], family["stranger"]) as client:
        client.sendto(b"question", (family["published"], 8080))
        _, sender = member.recvfrom(64)
        member.sendto(b"answer", sender)

        assert sender[0] == family["stranger"]
        assert client.recv(64) == b"answer"


@pytest.mark.parametrize("place", ["second", "container"])
@pytest.mark.parametrize("family", [IPV4, IPV6], ids=["IPv4", "IPv6"])
def test_nobody_poses_as_a_container_or_a_host_and_other_ports_stay_closed(places, family, place: str) -> None:
    with bound(places["member"], family["member"], 80) as member:
        for role in sorted(family.keys() - {"published", "member", "stranger"}):
            with bound(places[place], family[role]) as forger:
                forger.sendto(role.encode(), (family["published"], 8080))
                forger.sendto(role.encode(), (family["member"], 80))
        with bound(places[place], family["stranger"]) as stranger:
            stranger.sendto(b"unpublished", (family["member"], 80))
            stranger.sendto(b"last", (family["published"], 8080))

        assert list(iter(partial(member.recv, 64), b"last")) == []
