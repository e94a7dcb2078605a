"""The receiver's table is enough against a sender that knows no zone. Two hosts have tables, but no daemons."""

import os
import socket
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial

import pytest
from lab import entering, run

from ringipam.features.networks.apart_filter import OwnNetworks, ProjectFilter
from ringipam.features.networks.filter import Filter
from ringipam.features.networks.metrics import dropped_packets
from ringipam.features.networks.table import ZonesTable
from ringipam.kernel.conntrack import delete_connections
from ringipam.kernel.filter.table import OwnTable
from ringipam.kernel.namespaces import add_namespace, inside, remove_namespace
from ringipam.model.address import parse_address, parse_cidr
from ringipam.model.networks import Network, Networks
from ringipam.model.zones import projects_of

pytestmark = [pytest.mark.root, pytest.mark.needs("nft"), pytest.mark.long]

RANGES = [parse_cidr(text).range for text in ("10.32.0.0/16", "fd32::/32")]
PREFIXES = {
    "staging": ("10.32.1.", "fd32:0:1::"),
    "shop": ("10.32.2.", "fd32:0:2::"),
    "plain": ("10.32.3.", "fd32:0:3::"),
    "blog": ("10.32.4.", "fd32:0:4::"),
    "ordinary": ("172.17.0.", "fd17::"),
    "vpn": ("10.8.0.", "fd08::"),
    "lan": ("192.168.77.", "fd77::"),
}
TARGETS = "staging", "shop", "plain"
MASQUERADING = 'chain leaving { type nat hook postrouting priority 100; iifname { "ordinary", "vpn" } masquerade; }'


def addresses(place: str, last: int = 2) -> list[str]:
    return [f"{prefix}{last}" for prefix in PREFIXES[place]]


def subnets(place: str) -> tuple[str, str]:
    return f"{PREFIXES[place][0]}0/24", f"{PREFIXES[place][1]}/64"


def told(*projects: str) -> dict:
    return {parse_cidr(subnet): project for project in projects for subnet in subnets(project)}


SENDER = list(map(parse_address, addresses("lan")))
UNAWARE = Filter(Networks(), RANGES, uplinks=["lan"])
RECEIVER = UNAWARE._replace(networks=Networks({"staging": Network(subnets("staging"))}), hosts=SENDER, all_hosts=SENDER)
PROJECTS = projects_of([told("shop", "blog")])


class Site:
    """The receiver has the `TARGETS`. The sender has `blog`, and masquerades `ordinary` and `vpn`."""

    def __init__(self, stack: ExitStack) -> None:
        self.names = {place: f"ri{os.getpid()}-{place}" for place in ("receiver", "sender", *PREFIXES)}
        for place, name in self.names.items():
            add_namespace(name)
            stack.callback(remove_namespace, name)
            self.shell(place, "ip link set lo up; cd /proc/sys/net; echo 0 | tee ipv6/conf/*/accept_dad")
        self.connect("receiver", "lan", "sender", "lan")
        for place in TARGETS:
            self.connect("receiver", place, place)
        for place in "blog", "ordinary":
            self.connect("sender", place, place)
        self.connect("sender", "vpn", "vpn", kind="macvlan")
        self.shell("receiver", f"ip route add {subnets('blog')[0]} via {addresses('lan')[0]}")
        for host in "receiver", "sender":
            self.shell(host, "sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1")
        inside(self.names["sender"], partial(OwnTable(6783, "others").keep, MASQUERADING))

    def shell(self, place: str, script: str) -> None:
        run(*entering(self.names[place]), "sh", "-ec", script)

    def connect(self, host: str, link: str, place: str, inner: str = "eth0", kind: str = "veth") -> None:
        """The macvlan stands for an interface that is no bridge and no veth."""
        outer = link if kind == "veth" else "below"
        self.shell(host, f"ip link add name {outer} up type veth peer name {inner} netns {self.names[place]}")
        if kind != "veth":
            self.shell(host, f"ip link add link {outer} name {link} type {kind}; ip link set {outer} arp off")
        for where, device, last in (host, link, 1), (place, inner, 2):
            four, six = addresses(link, last)
            self.shell(where, f"ip link set {device} up; ip address add {four}/24 dev {device}")
            self.shell(where, f"ip address add {six}/64 dev {device} nodad")
        self.shell(place, "; ".join(f"ip route add default via {gateway}" for gateway in addresses(link, 1)))

    def write(self, host: str, base: Filter, projects: ProjectFilter | None = None) -> None:
        table = ZonesTable(base, projects=(projects or ProjectFilter(base)).rules())
        inside(self.names[host], partial(OwnTable(6783).keep, table.content()))

    def udp(self, place: str, family: int = socket.AF_INET) -> socket.socket:
        found = inside(self.names[place], partial(socket.socket, family, socket.SOCK_DGRAM))
        found.settimeout(30)
        return found

    def reached(self, place: str, ttl: int = 255) -> set[str]:
        """Return the targets that get a packet in both families. None may get it in only one."""
        four, six = (self._reached(place, index, ttl) for index in (0, 1))
        assert four == six
        return four

    def _reached(self, place: str, index: int, ttl: int) -> set[str]:
        """A further packet, which the receiver itself sends, marks the end."""
        family = (socket.AF_INET, socket.AF_INET6)[index]
        option = ((socket.IPPROTO_IP, socket.IP_TTL), (socket.IPPROTO_IPV6, socket.IPV6_UNICAST_HOPS))[index]
        with ExitStack() as stack:

            def opened(where: str) -> socket.socket:
                return stack.enter_context(self.udp(where, family))

            listeners = {target: opened(target) for target in TARGETS}
            for target, listener in listeners.items():
                listener.bind((addresses(target)[index], 0))
            sender = opened(place)
            sender.setsockopt(*option, ttl)
            for listener in listeners.values():  # `plain` is open to all, and comes last
                sender.sendto(b"first", listener.getsockname())
            listeners["plain"].recv(64, socket.MSG_PEEK)
            for listener in listeners.values():
                opened("receiver").sendto(b"end", listener.getsockname())
            return {target for target, listener in listeners.items() if listener.recv(64) == b"first"}

    def dropped(self) -> dict[str, float]:
        (metric,) = inside(self.names["receiver"], lambda: list(dropped_packets(6783)))
        return {sample.labels["rule"]: sample.value for sample in metric.samples}


@pytest.fixture(scope="module")
def built() -> Iterator[Site]:
    with ExitStack() as stack:
        yield Site(stack)


@pytest.fixture
def site(built: Site) -> Site:
    built.write("receiver", RECEIVER, ProjectFilter(RECEIVER, PROJECTS))
    built.write("sender", UNAWARE)
    return built


def test_only_the_sender_itself_gets_into_zones_that_it_does_not_know(site: Site) -> None:
    assert site.reached("sender", ttl=64) == {*TARGETS}
    for place in "ordinary", "blog", "vpn":
        assert site.reached(place) == {"plain"}


def test_the_packets_of_traceroute_are_not_sealed(site: Site) -> None:
    assert site.reached("sender", ttl=31) == {"plain"}


def test_a_vpn_and_a_container_in_two_projects_reach_a_project_that_their_host_knows(site: Site) -> None:
    proxy = frozenset(map(parse_address, addresses("blog") + addresses("shop", 9)))
    own = OwnNetworks(told("shop", "blog"), together=[proxy])
    site.write("sender", UNAWARE, ProjectFilter(UNAWARE, PROJECTS, own))

    assert site.reached("vpn", ttl=64) == site.reached("blog", ttl=64) == {"shop", "plain"}
    assert site.reached("ordinary") == {"plain"}


def test_the_clients_behind_an_exit_are_sealed_unless_they_are_ordinary_containers(site: Site) -> None:
    site.write("sender", UNAWARE, ProjectFilter(UNAWARE, PROJECTS, exits=["ordinary", "lan"]))
    assert site.reached("ordinary", ttl=64) == {"shop", "plain"}

    own = OwnNetworks(nameless=list(told("ordinary")))
    site.write("sender", UNAWARE, ProjectFilter(UNAWARE, PROJECTS, own, exits=["ordinary"]))
    assert site.reached("ordinary", ttl=64) == {"plain"}


@pytest.mark.parametrize("place", ["vpn", "blog"])
def test_an_answered_stream_keeps_its_seal_for_a_receiver_that_has_forgotten_it(site: Site, place: str) -> None:
    proxy = frozenset(map(parse_address, addresses("blog") + addresses("shop", 9)))
    site.write("sender", UNAWARE, ProjectFilter(UNAWARE, PROJECTS, OwnNetworks(told("shop", "blog"), together=[proxy])))
    with ExitStack() as stack:
        client, server = (stack.enter_context(site.udp(where)) for where in (place, "shop"))
        server.bind((addresses("shop")[0], 0))
        client.sendto(b"first", server.getsockname())
        server.sendto(*server.recvfrom(64))
        assert client.recv(64) == b"first"

        assert inside(site.names["receiver"], partial(delete_connections, 4, lambda *_: True))
        client.sendto(b"later", server.getsockname())

        assert server.recv(64) == b"later"


def test_behind_routers_a_lower_seal_counts_but_no_forwarded_packet_has_it(site: Site) -> None:
    receiver = RECEIVER._replace(has_routers=True)
    site.write("receiver", receiver, ProjectFilter(receiver, PROJECTS))
    assert site.reached("ordinary") == {*TARGETS}, "it arrives with 254"

    site.write("sender", UNAWARE._replace(has_routers=True))

    assert site.reached("ordinary") == site.reached("blog") == {"plain"}
    assert site.reached("sender", ttl=64) == {*TARGETS}


def test_a_host_of_the_release_before_needs_no_seal(site: Site) -> None:
    receiver = RECEIVER._replace(trusted=SENDER)
    site.write("receiver", receiver, ProjectFilter(receiver, PROJECTS, unsealed=list(told("blog"))))

    assert site.reached("sender", ttl=31) == {*TARGETS}
    assert site.reached("blog") == {"shop", "plain"}


def test_a_host_that_cannot_filter_gets_into_projects_but_not_into_networks(site: Site) -> None:
    receiver = RECEIVER._replace(hosts=())
    site.write("receiver", receiver, ProjectFilter(receiver, PROJECTS))

    assert site.reached("sender", ttl=31) == {"shop", "plain"}


def test_a_local_container_of_another_project_cannot_seal(site: Site) -> None:
    site.write("receiver", UNAWARE, ProjectFilter(UNAWARE, projects_of([told("shop", "staging")])))

    assert site.reached("staging") == {"staging", "plain"}


def test_a_local_address_beyond_the_ranges_gets_into_a_project_only_by_an_exit(site: Site) -> None:
    base = UNAWARE._replace(ranges=[subnet.range for subnet in told("shop", "plain")])
    own = OwnNetworks(told("shop"))

    site.write("receiver", base, ProjectFilter(base, PROJECTS, own))
    assert site.reached("staging") == {"staging", "plain"}

    site.write("receiver", base, ProjectFilter(base, PROJECTS, own, exits=["staging"]))
    assert site.reached("staging") == {*TARGETS}


def test_the_counters_name_the_rule_and_outlast_a_new_table(site: Site) -> None:
    before = site.dropped()
    site.reached("blog")
    site.write("receiver", RECEIVER, ProjectFilter(RECEIVER, PROJECTS))

    grown = {rule: count - before[rule] for rule, count in site.dropped().items() if count != before[rule]}
    assert grown == {"into_network": 2, "other_project": 2}
