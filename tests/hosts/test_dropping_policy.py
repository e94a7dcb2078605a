"""On a host without peers that drops forwarded packets, containers of `cni install` have a way out and in."""

import json
import shutil
import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from daemons import until
from lab import RINGIPAM, Lab, entering, run
from reaching import RANGES
from rulesets import firewalld, forward_chain, nft, owned, table, ufw

from ringipam.kernel.filter import nftables
from ringipam.kernel.filter.opening import Opening
from ringipam.kernel.namespaces import add_namespace, inside
from ringipam.model.address import parse_cidr
from ringipam.runtimes.cni.program.dropping import dropped

PLUGINS = Path("/usr/lib/cni")
pytestmark = [
    pytest.mark.long,
    pytest.mark.root,
    pytest.mark.skipif(not (PLUGINS.exists() and shutil.which("nft")), reason="needs the CNI plugins and nft"),
]
HOST, OUTSIDE = ("192.168.77.1", "fd77::1"), ("192.168.77.250", "fd77::250")
PUBLISHED, INNER, UNPUBLISHED = 8080, 80, 81
CIDRS = [parse_cidr(one) for one in RANGES]
OPEN = {"out": [True, True], "published": [True, True], "unpublished": [False, False]}
CLOSED = {way: [False, False] for way in OPEN}
PATIENCE_S = 60


def listen(namespace: str, port: int) -> socket.socket:
    server = partial(socket.create_server, ("", port), family=socket.AF_INET6, dualstack_ipv6=True, backlog=4096)
    return inside(namespace, server)


def connects(namespace: str, address: str, port: int) -> bool:
    with suppress(OSError), inside(namespace, partial(socket.create_connection, (address, port), 0.3)):
        return True
    return False


class Site:
    """A host with a daemon, which is a router. The switch is the outside, and has routes to the containers."""

    def __init__(self, lab: Lab, closing: ExitStack) -> None:
        self.host, self.outside, self._closing = lab.hosts[0], lab.switch, closing
        self.shell = partial(run, *self.host.inside, "sh", "-ec")
        self.shell("sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1")
        self.shell(f"ip address add {HOST[1]}/64 dev br0 nodad")
        script = f"ip address add {OUTSIDE[0]}/24 dev br0; ip address add {OUTSIDE[1]}/64 dev br0 nodad"
        script += "".join(f"; ip route add {one} via {hop}" for one, hop in zip(RANGES, HOST, strict=True))
        run(*entering(lab.switch), "sh", "-ec", script)
        closing.enter_context(listen(lab.switch, INNER))
        self.host.launch()
        self.pod, self.addresses = "", [""]

    def start_pod(self, network: str) -> None:
        """Install a network, and call its plugins as a runtime does."""
        at = self.host.directory
        options = ["--bin-dir", at / "bin", "--conf-dir", at, "--cni-dir", at / "cni", "--socket", self.host.socket]
        options += ["--network", network, *(part for one in RANGES for part in ("--subnet", one))]
        run(*self.host.inside, *RINGIPAM, "cni", "install", *map(str, options))
        self.pod = f"{self.host.namespace}-pod"
        add_namespace(self.pod)
        self.host.containers.append(self.pod)
        listed = json.loads((at / "10-ringipam.conflist").read_text())
        ports = [{"hostPort": PUBLISHED, "containerPort": INNER, "protocol": "tcp"}]
        given: dict[str, Any] = {
            "name": listed["name"],
            "cniVersion": "1.0.0",
            "runtimeConfig": {"portMappings": ports},
        }
        call = "CNI_COMMAND=ADD", "CNI_CONTAINERID=pod", f"CNI_NETNS=/run/netns/{self.pod}", "CNI_IFNAME=eth0"
        for plugin in listed["plugins"]:
            command = *self.host.inside, "env", *call, f"CNI_PATH={at}/bin:{PLUGINS}", str(PLUGINS / plugin["type"])
            given["prevResult"] = json.loads(run(*command, input_text=json.dumps(plugin | given)))
        self.addresses = [one["address"].partition("/")[0] for one in given["prevResult"]["ips"]]
        for port in INNER, UNPUBLISHED:
            self._closing.enter_context(listen(self.pod, port))

    def ways(self) -> dict[str, list[bool]]:
        """Which connections succeed, over IPv4 and IPv6."""
        return {
            "out": [connects(self.pod, at, INNER) for at in OUTSIDE],
            "published": [connects(self.outside, at, PUBLISHED) for at in HOST],
            "unpublished": [connects(self.outside, at, UNPUBLISHED) for at in self.addresses],
        }

    def expect(self, ways: dict[str, list[bool]]) -> None:
        until(f"the ways are {ways}", lambda: self.ways() == ways, PATIENCE_S)

    def both(self, arguments: str) -> None:
        self.shell(f"iptables -w {arguments}; ip6tables -w {arguments}")

    @contextmanager
    def policy_drop(self) -> Iterator[None]:
        self.both("-P FORWARD DROP")
        try:
            yield
        finally:
            self.both("-P FORWARD ACCEPT")


@contextmanager
def started(directory: Path, network: str) -> Iterator[Site]:
    with Lab(directory, 1, *RANGES) as lab, ExitStack() as closing:
        site = Site(lab, closing)
        site.start_pod(network)
        site.expect({**OPEN, "unpublished": [True, True]})
        yield site


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with started(tmp_path_factory.mktemp("lab"), "routed") as found:
        yield found


def test_only_the_policy_of_iptables_is_overridden(site: Site) -> None:
    with site.policy_drop():
        site.expect(OPEN)
        site.both("-A FORWARD -j DROP")
        site.expect(CLOSED)
        site.both("-D FORWARD -j DROP")
        site.expect(OPEN)
    assert not site.host.view("routes")["problems"]


def test_only_the_policy_of_nftables_is_overridden(site: Site) -> None:
    with table(site.host, "inet mine", forward_chain("policy drop")):
        site.expect(OPEN)
        nft(site.host, "add rule inet mine passing drop")
        site.expect(CLOSED)


@pytest.mark.parametrize("kind", ["iptables", "nftables"])
def test_other_networks_of_the_host_stay_closed(site: Site, kind: str) -> None:
    """The neighbour has the bridge of Podman, and no rule of its own."""
    site.shell("ip link add podman0 up type bridge; ip address add 10.88.0.1/24 dev podman0")
    with ExitStack() as stack:
        stack.callback(site.shell, "ip link del podman0")
        neighbour = site.host.start_container("10.88.0.2/24", bridge="podman0")
        run(*entering(neighbour), "ip", "route", "add", "default", "via", "10.88.0.1")
        stack.enter_context(listen(neighbour, UNPUBLISHED))
        run(*entering(site.outside), "ip", "route", "replace", "10.88.0.0/24", "via", HOST[0])
        ways = (site.pod, "10.88.0.2", UNPUBLISHED), (neighbour, OUTSIDE[0], INNER)
        until("it is connected", lambda: all(connects(*way) for way in ways))

        dropping = table(site.host, "inet mine", forward_chain("policy drop"))
        stack.enter_context(site.policy_drop() if kind == "iptables" else dropping)

        site.expect(OPEN)
        assert not any(connects(*way) for way in ways)


@pytest.mark.parametrize("kind", ["iptables", "nftables"])
def test_a_network_of_podman_create_has_a_way_out_and_no_way_in(site: Site, kind: str) -> None:
    """netavark with nftables has no rule in the tables of others."""
    subnet = site.host.cli("allocate", "podman:web", "--block", "24", "--subnet", RANGES[0]).partition(".0/")[0]
    site.shell(f"ip link add podman1 up type bridge; ip address add {subnet}.1/24 dev podman1")
    with ExitStack() as stack:
        stack.callback(site.shell, "ip link del podman1")
        site.shell(f"ip route add default via {OUTSIDE[0]}")  # otherwise br0 looks like a bridge of containers
        stack.callback(site.shell, "ip route del default")
        container = site.host.start_container(f"{subnet}.2/24", bridge="podman1")
        run(*entering(container), "ip", "route", "add", "default", "via", f"{subnet}.1")
        stack.enter_context(listen(container, UNPUBLISHED))
        until("it is connected", lambda: connects(site.outside, f"{subnet}.2", UNPUBLISHED))

        dropping = table(site.host, "inet mine", forward_chain("policy drop"))
        stack.enter_context(site.policy_drop() if kind == "iptables" else dropping)

        until("it reaches the outside", lambda: connects(container, OUTSIDE[0], INNER), PATIENCE_S)
        assert not connects(site.outside, f"{subnet}.2", UNPUBLISHED)


@pytest.mark.skipif(shutil.which("ufw") is None, reason="needs ufw")
def test_ufw_and_its_rules(site: Site) -> None:
    with ufw(site.host) as shell:
        site.expect(OPEN)
        shell(f"ufw route deny to {OUTSIDE[0]}; ufw reload")
        site.expect({**OPEN, "out": [False, True]})


def test_the_bridge_and_the_removal_of_all_rules(tmp_path: Path) -> None:
    with started(tmp_path, "bridge") as site, site.policy_drop():
        nft(site.host, f"table inet mine {{ {forward_chain('policy drop')}; }}")
        site.expect(OPEN)

        site.host.stop()
        run(*site.host.inside, *RINGIPAM, "routes", "--remove", "--socket", str(site.host.socket))

        assert site.ways() == CLOSED
        assert "RINGIPAM" not in site.shell("iptables-save; ip6tables-save")
        assert "ringipam" not in nft(site.host, "list table inet mine")


@pytest.mark.slow
@pytest.mark.skipif(not (shutil.which("firewalld") and shutil.which("dbus-daemon")), reason="needs firewalld")
def test_the_commands_for_firewalld_work_while_no_interface_is_bound(tmp_path: Path) -> None:
    with Lab(tmp_path, 1, *RANGES) as lab, ExitStack() as closing, firewalld(lab.hosts[0]) as shell:
        site = Site(lab, closing)
        advice = partial(inside, site.host.namespace, lambda: list(dropped(CIDRS, has_routes=True)))
        for port in 6784, 6785:
            closing.enter_context(listen(site.host.namespace, port))
        shell("firewall-cmd --permanent --add-port=6784/tcp; firewall-cmd --add-port=6784/tcp")

        shell(advice()[0].split("`")[1])

        site.start_pod("routed")
        site.expect(OPEN)
        assert not advice()
        until("an open port of the host stays open", lambda: connects(site.pod, HOST[0], 6784))
        assert not connects(site.pod, HOST[0], 6785)


@pytest.mark.parametrize(
    ("call", "is_open"),
    [
        ("", False),
        ('iifname "eth0" jump policy_ringipam;', False),
        (f"ip saddr {RANGES[0]} jump policy_ringipam;", True),
    ],
    ids=["never called", "called for one interface", "called for the range"],
)
def test_the_warning_ends_only_when_packets_get_to_the_policy(tmp_path: Path, call: str, is_open: bool) -> None:
    """The chains are like those of firewalld 2.3."""
    chains = f"chain policy_ringipam {{ ip saddr {RANGES[0]} ip daddr {RANGES[0]} accept; }};"
    chains += f" chain filter_FORWARD_POLICIES {{ {call} reject; }}; {forward_chain('jump filter_FORWARD_POLICIES')}"
    with Lab(tmp_path, 1) as lab, owned(lab.hosts[0], "inet firewalld", chains):
        closed = inside(lab.hosts[0].namespace, partial(nftables.admit, Opening(6783, CIDRS[:1], [], ["eth0"])))

    assert [f"--add-source={RANGES[0]}" in one.advice for one in closed.values()] == ([] if is_open else [True])
