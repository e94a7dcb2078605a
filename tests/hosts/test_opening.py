"""What the rules for an `Opening` do to real packets, in iptables and in nftables. No daemon runs."""

import socket
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from ipaddress import ip_address, ip_network
from typing import NamedTuple

import pytest
from daemons import until
from lab import Host, Lab, entering, run
from rulesets import docker_28, docker_29, forward_chain, nft, table

from ringipam.kernel.filter import iptables, nftables
from ringipam.kernel.filter.opening import Opening
from ringipam.kernel.filter.text import PROTOCOLS
from ringipam.kernel.namespaces import inside
from ringipam.model.address import parse_cidr

pytestmark = [pytest.mark.long, pytest.mark.root, pytest.mark.needs("nft", "iptables")]

PLACES = {
    4: {"range": "10.32.0.0/16", "lan": "192.168.77.0/24", "services": "10.96.0.0/24", "public": "172.30.0.0/24"},
    6: {"range": "fd32::/112", "lan": "fd77::/64", "services": "fd96::/120", "public": "fd30::/64"},
}
SUBNETS = "client", "near", "bridged", "far", "unrouted"
"""Each has 256 addresses of the range. The first three are on h1, and the others on h2."""
BRIDGES = {"bridged": "dk0", "visitor": "wan0"}
PORT, NODE_PORT = 80, 30080
OPEN_S, CLOSED_S = 20.0, 0.3
"""How long to wait for a connection that should succeed, and for one that should not."""
PASSES, MASQUERADED, DROPPED = "passes with its source", "masqueraded", "dropped"
KUBE_PROXY, PORTMAP = 0x4000, 0x2000
"""The marks with which these programs ask for masquerading."""


class Packet(NamedTuple):
    source: str
    target: str
    service_mark: int | None = None
    """If set, the packet is for a Service that leads to `target`, and gets this mark."""


ALIKE = {
    Packet("client", "near"): PASSES,
    Packet("client", "far"): PASSES,
    Packet("far", "client"): PASSES,
    Packet("bridged", "far"): PASSES,
    Packet("far", "bridged"): PASSES,
    Packet("bridged", "client"): DROPPED,
    Packet("h2", "client"): PASSES,
    Packet("client", "h2"): MASQUERADED,
    Packet("visitor", "client"): DROPPED,  # a host, but its interface does not lead to hosts
    Packet("client", "outside"): MASQUERADED,
    Packet("outside", "client"): DROPPED,
    Packet("client", "unrouted"): MASQUERADED,
    Packet("unrouted", "client"): DROPPED,
    Packet("client", "near", service_mark=0): PASSES,
    Packet("client", "far", service_mark=0): PASSES,
    Packet("bridged", "far", service_mark=0): MASQUERADED,
}
"""What h1 does to packets if it drops and masquerades by default, and knows h2 and the visitor as hosts."""
UNLIKE = {
    # Only iptables forwards from one host to another host.
    Packet("visitor", "h2"): {"iptables": PASSES, "nftables": DROPPED},
    Packet("h2", "visitor"): {"iptables": PASSES, "nftables": DROPPED},
    # Only iptables leaves marked packets to the masquerading. In nftables, kube-proxy's own table does that anyway.
    Packet("client", "near", KUBE_PROXY): {"iptables": MASQUERADED, "nftables": PASSES},
    Packet("client", "far", KUBE_PROXY): {"iptables": MASQUERADED, "nftables": PASSES},
    Packet("client", "near", PORTMAP): {"iptables": MASQUERADED, "nftables": PASSES},
    Packet("client", "far", PORTMAP): {"iptables": MASQUERADED, "nftables": PASSES},
}


class Site:
    """Two hosts with addresses of one family. h1 translates, and the switch is the outside.

    A visitor from the outside comes through a second card of h1.
    """

    def __init__(self, lab: Lab, family: int, closing: ExitStack) -> None:
        self.h1, h2 = lab.hosts
        self.family = family
        self.ip = PROTOCOLS[family]
        self.iptables = partial(run, *self.h1.inside, iptables.PROGRAMS[family], "-w")
        managed, lan, services, public = map(ip_network, PLACES[family].values())
        self.subnets = dict(zip(SUBNETS, managed.subnets(8), strict=False))
        self.subnets["visitor"] = public
        self.service = str(services[10])
        self.namespaces = {"h1": self.h1.namespace, "h2": h2.namespace, "outside": lab.switch}
        self.addresses = {"h1": str(lan[1]), "h2": str(lan[2]), "outside": str(lan[250])}
        for name, namespace in self.namespaces.items():
            script = f"ip address replace {self.addresses[name]}/{lan.prefixlen} dev br0 nodad"
            self._shell(namespace, f"{script}; sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1")
        # h1 must route what it sends back to the switch, although its card is in a bridge.
        self._shell(self.h1.namespace, f"sysctl -eqw net.bridge.bridge-nf-call-{iptables.PROGRAMS[family]}=0")
        self._shell(self.h1.namespace, "ip link add dk0 up type bridge; ip link add wan0 up type bridge")
        for name in *SUBNETS[:3], "visitor":
            self._start(name, self.h1, h2)
        for name in SUBNETS[3:]:
            self._start(name, h2, self.h1)
        self._shell(lab.switch, f"ip route add {managed} via {self.addresses['h1']}")
        self._servers = {name: closing.enter_context(inside(at, self._listen)) for name, at in self.namespaces.items()}
        unrouted = parse_cidr(str(self.subnets["unrouted"]))
        self._opening = Opening(6783, [parse_cidr(str(managed))], [], ["br0"], [unrouted])
        for name in self.subnets:
            until(f"{name} is connected", partial(self.source_seen, "client", name, self.addresses[name]))

    def _shell(self, namespace: str, script: str) -> None:
        run(*entering(namespace), "sh", "-ec", script)

    def _start(self, name: str, host: Host, other: Host) -> None:
        subnet = self.subnets[name]
        bridge = BRIDGES.get(name, "")
        device = bridge or f"veth{len(host.containers)}"
        self.addresses[name] = str(subnet[2])
        self.namespaces[name] = host.start_container(f"{subnet[2]}/{subnet.prefixlen}", bridge=bridge)
        self._shell(host.namespace, f"ip address add {subnet[1]}/{subnet.prefixlen} dev {device} nodad")
        self._shell(self.namespaces[name], f"ip route add default via {subnet[1]}")
        self._shell(other.namespace, f"ip route add {subnet} via {self.addresses[host.name]}")

    def _listen(self) -> socket.socket:
        return socket.create_server(("", PORT), family=socket.AF_INET if self.family == 4 else socket.AF_INET6)

    def admit(self, hosts: Sequence[str] = (), **changes: object) -> None:
        addresses = [parse_cidr(str(ip_network(self.addresses[name]))) for name in hosts]
        opening = self._opening._replace(hosts=addresses, **changes)
        inside(self.h1.namespace, partial(iptables.admit, opening))
        assert inside(self.h1.namespace, partial(nftables.admit, opening)) == {}

    def source_seen(self, client: str, server: str, address: str, port: int = PORT, wait_s: float = OPEN_S) -> str:
        """Connect to an address that leads to `server`. Returns the source that the server sees, or ""."""
        connect = partial(socket.create_connection, (address, port), wait_s)
        with suppress(OSError), inside(self.namespaces[client], connect):
            connection, source = self._servers[server].accept()
            connection.close()
            return str(source[0])
        return ""

    @contextmanager
    def translating(self, test: str, endpoint: str) -> Iterator[None]:
        address = ip_address(self.addresses[endpoint])
        target = f"{address}:{PORT}" if self.family == 4 else f"[{address}]:{PORT}"
        rule = f"meta l4proto tcp {test} dnat to {target}"
        chain = f"chain before {{ type nat hook prerouting priority dstnat; {rule}; }}"
        with table(self.h1, f"{self.ip} kube-proxy", chain):
            yield

    def keeps_source(self, client: str, endpoint: str, mark: int = 0) -> bool:
        """Return whether an endpoint of the Service sees the address of the client."""
        with self.translating(f"{self.ip} daddr {self.service} meta mark set {mark}", endpoint):
            source = self.source_seen(client, endpoint, self.service)
        assert source, f"{client} does not reach {endpoint}"
        return source == self.addresses[client]

    def fate(self, packet: Packet, wait_s: float) -> str:
        with ExitStack() as stack:
            address = self.addresses[packet.target]
            if packet.service_mark is not None:
                address = self.service
                test = f"{self.ip} daddr {address} meta mark set {packet.service_mark}"
                stack.enter_context(self.translating(test, packet.target))
            source = self.source_seen(packet.source, packet.target, address, wait_s=wait_s)
        if not source:
            return DROPPED
        return PASSES if source == self.addresses[packet.source] else MASQUERADED

    def node_port_answers(self, endpoint: str, wait_s: float, client: str = "outside") -> bool:
        """The answer must come back through h1, so h1 masquerades."""
        after = "chain after { type nat hook postrouting priority srcnat; ct status dnat masquerade; }"
        with self.translating(f"tcp dport {NODE_PORT}", endpoint):
            nft(self.h1, f"table {self.ip} kube-proxy {{ {after}; }}")
            return bool(self.source_seen(client, endpoint, self.addresses["h1"], NODE_PORT, wait_s))


@pytest.fixture(scope="module", params=[4, 6], ids=["IPv4", "IPv6"])
def site(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with Lab(tmp_path_factory.mktemp("lab"), 2) as lab, ExitStack() as closing:
        yield Site(lab, request.param, closing)


@contextmanager
def masquerading(site: Site, kind: str) -> Iterator[None]:
    """Masquerade what leaves a subnet, as `ipMasq` does. Also marked packets, and those of the client for itself."""
    client = site.addresses["client"]
    subnets = [site.subnets[name] for name in SUBNETS[:3]]
    with ExitStack() as undo:
        if kind == "iptables":
            undo.callback(site.iptables, "-t", "nat", "-F", "POSTROUTING")
            tests = [f"-s {subnet} ! -d {subnet}" for subnet in subnets]
            tests.append(f"-s {client} -d {client}")
            for test in *tests, "-m mark --mark 0x4000/0x4000", "-m mark --mark 0x2000/0x2000":
                site.iptables("-t", "nat", "-A", "POSTROUTING", *test.split(), "-j", "MASQUERADE")
        else:
            chain = "chain after {{ type nat hook postrouting priority srcnat; {}; }}"
            rules = "; ".join(f"{site.ip} saddr {subnet} {site.ip} daddr != {subnet} masquerade" for subnet in subnets)
            rules += f"; meta mark & {KUBE_PROXY | PORTMAP} != 0 masquerade"
            undo.enter_context(table(site.h1, "inet cni_plugins_masquerade", chain.format(rules)))
            hairpin = f"{site.ip} saddr {client} {site.ip} daddr {client} masquerade"
            undo.enter_context(table(site.h1, "inet cni_hostport", chain.format(hairpin)))
        site.admit()
        yield


@contextmanager
def policy_of_drop(site: Site, kind: str) -> Iterator[None]:
    with ExitStack() as undo:
        if kind == "iptables":
            undo.callback(site.iptables, "-F", "FORWARD")
            undo.callback(site.iptables, "-P", "FORWARD", "ACCEPT")
            site.iptables("-P", "FORWARD", "DROP")
        else:
            undo.enter_context(table(site.h1, "inet mine", forward_chain("policy drop")))
        site.admit()
        yield


@pytest.mark.parametrize("kind", ["iptables", "nftables"])
def test_iptables_and_nftables_treat_packets_alike_but_for_two_differences(site: Site, kind: str) -> None:
    expected = ALIKE | {packet: fates[kind] for packet, fates in UNLIKE.items()}
    with masquerading(site, kind), policy_of_drop(site, kind):
        site.admit(hosts=["h2", "visitor"])

        waits_s = {packet: CLOSED_S if fate == DROPPED else OPEN_S for packet, fate in expected.items()}
        found = {packet: site.fate(packet, wait_s) for packet, wait_s in waits_s.items()}

    assert found == expected


@contextmanager
def closed_by_docker(site: Site, kind: str) -> Iterator[None]:
    """Its bridge has a name that a user has chosen."""
    address = site.addresses["bridged"]
    if kind == "iptables":
        docker = docker_28(site.h1, address, iptables.PROGRAMS[site.family])
    else:
        docker = table(site.h1, f"{site.ip} docker-bridges", docker_29(address).replace(" ip ", f" {site.ip} "))
    with docker:
        yield
    site.admit()


@pytest.mark.parametrize("kind", ["iptables", "nftables"])
def test_a_host_without_peers_opens_docker_to_its_pods_only_when_told_and_to_no_stranger(site: Site, kind: str) -> None:
    both_ways = Packet("client", "bridged"), Packet("bridged", "client")
    with closed_by_docker(site, kind):
        site.admit(devices=[])
        assert site.fate(Packet("client", "bridged"), CLOSED_S) == DROPPED

        site.admit(devices=[], to_engines=True)
        assert site.fate(Packet("client", "bridged"), CLOSED_S) == DROPPED, "the bridge is of no known engine"

        site.admit(devices=[], to_engines=True, chosen_bridges=["dk0"])
        assert [site.fate(packet, OPEN_S) for packet in both_ways] == [PASSES, PASSES]
        strangers = Packet("outside", "bridged"), Packet("far", "bridged")
        assert [site.fate(packet, CLOSED_S) for packet in strangers] == [DROPPED, DROPPED]


def test_only_a_bridge_with_a_chosen_name_changes_the_rules() -> None:
    assert iptables.chosen_bridges(["br-0123456789ab", "dk0", "docker0", "podman1"]) == ["dk0"]


@pytest.mark.parametrize("kind", ["iptables", "nftables"])
def test_an_internal_network_stays_closed_to_the_pods_of_its_host(site: Site, kind: str) -> None:
    with closed_by_docker(site, kind), ExitStack() as undo:
        if kind == "iptables":
            site.iptables("-N", "DOCKER-INTERNAL")
            undo.callback(site.iptables, "-X", "DOCKER-INTERNAL")
            undo.callback(site.admit, devices=[])
            undo.callback(site.iptables, "-F", "DOCKER-INTERNAL")
            site.iptables("-A", "DOCKER-INTERNAL", "-o", "dk0", "!", "-s", str(site.subnets["bridged"]), "-j", "DROP")
        else:
            rule = 'iifname != "dk0" drop comment "INTERNAL NETWORK INGRESS"'
            nft(site.h1, f"insert rule {site.ip} docker-bridges to-bridge {rule}")
        site.admit(devices=[], to_engines=True, chosen_bridges=["dk0"])

        assert site.fate(Packet("client", "near"), OPEN_S) == PASSES
        assert site.fate(Packet("client", "bridged"), CLOSED_S) == DROPPED


@pytest.mark.parametrize("kind", ["iptables", "nftables"])
def test_a_service_keeps_the_source_only_between_routed_containers(site: Site, kind: str) -> None:
    with masquerading(site, kind):
        endpoints = "near", "far", "bridged", "unrouted", "h2", "outside"
        assert [name for name in endpoints if site.keeps_source("client", name)] == ["near", "far"]
        assert site.keeps_source("near", "client")
        assert not site.keeps_source("bridged", "far")


@pytest.mark.parametrize("kind", ["iptables", "nftables"])
def test_a_container_that_reaches_itself_is_masqueraded(site: Site, kind: str) -> None:
    with masquerading(site, kind):
        assert not site.keeps_source("client", "client")


@pytest.mark.parametrize("kind", ["iptables", "nftables"])
def test_a_node_port_passes_a_policy_of_drop_only_to_containers(site: Site, kind: str) -> None:
    with policy_of_drop(site, kind):
        assert site.node_port_answers("near", OPEN_S)
        assert site.node_port_answers("far", OPEN_S)
        assert site.node_port_answers("far", OPEN_S, client="visitor")
        assert not site.node_port_answers("unrouted", CLOSED_S)
        assert not site.node_port_answers("h2", CLOSED_S)
        assert not site.source_seen("outside", "far", site.addresses["far"], wait_s=CLOSED_S)


@pytest.mark.parametrize("kind", ["iptables", "nftables"])
def test_a_rule_still_closes_a_node_port(site: Site, kind: str) -> None:
    with policy_of_drop(site, kind):
        if kind == "iptables":
            site.iptables("-A", "FORWARD", "-d", site.addresses["far"], "-j", "DROP")
        else:
            nft(site.h1, f"add rule inet mine passing {site.ip} daddr {site.addresses['far']} drop")
        site.admit()

        assert not site.node_port_answers("far", CLOSED_S)
        assert site.node_port_answers("near", OPEN_S)
