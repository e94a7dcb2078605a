"""Behind today's firewalls, containers reach each other and nobody else does, or `ringipam routes` says why not."""

import json
import os
import shutil
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from ipaddress import ip_network
from socket import socket

import pytest
from daemons import until
from lab import RINGIPAM, Host, Lab, entering, run
from reaching import PORT, RANGES, connect, lease, opened, unreached
from rulesets import BRIDGE, docker_28, docker_29, firewalld, forward_chain, nft, owned, table

from ringipam.kernel.namespaces import inside
from ringipam.model.address import parse_cidr
from ringipam.model.paths import FOREIGN_ADDRESSES
from ringipam.runtimes.cni.program.dropping import dropped

NEEDED = "nft", "firewalld", "dbus-daemon", "iptables-legacy", "iptables-nft"
pytestmark = [
    pytest.mark.long,
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(not all(map(shutil.which, NEEDED)), reason=f"needs {', '.join(NEEDED)}"),
]
VARIANTS = {"h1": "legacy", "h2": "nft", "h3": "nft"}
PATIENCE_S = 40


@dataclass
class Site:
    """Each host has a container on a bridge, as Docker connects it, and two as the CNI plugin `ptp` does."""

    hosts: list[Host]
    bridged: dict[str, str]
    """Host → the address of the first."""
    sockets: dict[str, socket]
    host_of: dict[str, str]
    outsider: socket

    def missing(self) -> set[tuple[str, str]]:
        """Return the pairs whose packets are lost. On one host, Docker keeps its networks apart from others."""
        found = set()
        for name, own in self.bridged.items():
            here = {at: one for at, one in self.sockets.items() if self.host_of[at] == name}
            routed = {at: one for at, one in here.items() if at != own}
            found |= unreached(here, {at: one for at, one in self.sockets.items() if at not in here})
            found |= unreached(routed, routed)
        return found

    def check(self) -> None:
        until("all containers reach each other", lambda: not self.missing(), PATIENCE_S)
        unpublished = {at: self.sockets[at] for at in self.bridged.values()}
        assert len(unreached({"outsider": self.outsider}, unpublished)) == len(unpublished)
        until("the source address stays", self._keeps_source, PATIENCE_S)
        assert {one["result"] for one in results(self.hosts[0])} == {"ok"}

    def _keeps_source(self) -> bool:
        receiver = self.sockets[self.bridged["h2"]]
        with inside(self.hosts[0].containers[0], partial(opened, "0.0.0.0")) as sender:
            sender.sendto(b"who", (self.bridged["h2"], PORT))
        try:
            return bool(receiver.recvfrom(64)[1][0] == self.bridged["h1"])
        except BlockingIOError:
            return False


def routes(host: Host, *options: str) -> str:
    return run(*host.inside, *RINGIPAM, "routes", "--socket", str(host.socket), *options)


def results(host: Host) -> list[dict[str, str]]:
    return list(json.loads(routes(host, "--json"))["tests"])


def failures(host: Host) -> dict[tuple[str, int], str]:
    """Other host and family → what `ringipam routes` says."""
    failed = [one for one in results(host) if one["result"] != "ok"]
    return {(one["host"], 6 if ":" in one["target"] else 4): one["detail"] for one in failed}


def launch(host: Host) -> None:
    """Start a daemon that finds one variant of iptables."""
    for name in ("iptables", "ip6tables", "iptables-restore", "ip6tables-restore"):
        if not (host.directory / name).exists():
            (host.directory / name).symlink_to(shutil.which(f"iptables-{VARIANTS[host.name]}") or "")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", f"{host.directory}:{os.environ['PATH']}")
        host.launch(*host.lab.peers_of(host))


def bridge(host: Host) -> tuple[str, str]:
    """Start a container on a bridge with a block of its own. Returns its namespace and address."""
    block = ip_network(host.cli("allocate", "network", "--block", "24", "--subnet", RANGES[0]).strip())
    host.cli("claim", "bridged", f"{block[2]}/24")
    run(*host.inside, "ip", "link", "add", BRIDGE, "up", "type", "bridge")
    run(*host.inside, "ip", "address", "add", f"{block[1]}/24", "dev", BRIDGE)
    name = host.start_container(f"{block[2]}/24", bridge=BRIDGE)
    run(*entering(name), "ip", "route", "add", "default", "via", str(block[1]))
    run(*entering(host.lab.switch), "ip", "route", "add", str(block), "via", host.address)
    return name, str(block[2])


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with Lab(tmp_path_factory.mktemp("lab"), 3, *RANGES) as lab, ExitStack() as closing:
        run(*entering(lab.switch), "ip", "address", "add", "192.168.77.250/24", "dev", "br0")
        found = Site(lab.hosts, {}, {}, {}, closing.enter_context(inside(lab.switch, partial(opened, "0.0.0.0"))))
        for host in lab.hosts:
            run(*host.inside, "sysctl", "-qw", "net.ipv4.ip_forward=1", "net.ipv6.conf.all.forwarding=1")
            launch(host)
        for host in lab.hosts:
            host.cli("prime")
            lease(host, "gateway")
            containers = [bridge(host)]
            found.bridged[host.name] = containers[0][1]
            for addresses in (lease(host, "c1"), lease(host, "c2")):
                name = connect(host, addresses)
                containers += [(name, address) for address in addresses]
            for name, address in containers:
                found.sockets[address] = closing.enter_context(inside(name, partial(opened, address)))
                found.host_of[address] = host.name
        until("all containers reach each other", lambda: not found.missing(), PATIENCE_S)
        assert not unreached({"outsider": found.outsider}, {at: found.sockets[at] for at in found.bridged.values()})
        yield found


def test_docker_28_with_both_variants_of_iptables(site: Site) -> None:
    with ExitStack() as stack:
        for host in site.hosts:
            stack.enter_context(docker_28(host, site.bridged[host.name], f"iptables-{VARIANTS[host.name]}"))
        site.check()


def test_docker_29_also_after_it_has_written_a_chain_anew(site: Site) -> None:
    with ExitStack() as stack:
        for host in site.hosts:
            stack.enter_context(table(host, "ip docker-bridges", docker_29(site.bridged[host.name])))
        site.check()

        chain = "ip docker-bridges raw-PREROUTING"
        nft(site.hosts[1], f"flush chain {chain}; add rule {chain} ip daddr {site.bridged['h2']} iifname != dk0 drop")

        site.check()


def test_a_plain_ruleset_gets_our_rules_once(site: Site) -> None:
    with ExitStack() as stack:
        for host in site.hosts:
            stack.enter_context(table(host, "inet filter", forward_chain("policy drop")))
        site.check()
        listed = partial(run, *site.hosts[0].inside, "nft", "--handle", "list", "table", "inet", "filter")
        before = listed()

        with table(site.hosts[0], "inet counting", forward_chain("counter")):
            site.check()
            assert "ringipam" not in nft(site.hosts[0], "list table inet counting")
        assert listed() == before


def test_routes_names_a_host_that_does_not_forward(site: Site) -> None:
    first, second, _ = site.hosts
    run(*second.inside, "sysctl", "-qw", "net.ipv4.ip_forward=0")
    try:
        said = (
            f"192.168.77.2 answers, but packets for containers vanish. {FOREIGN_ADDRESSES}. Otherwise check"
            " its routes, its"
            " `sysctl net.ipv4.ip_forward`, and the firewalls there and here"
        )
        until(said, lambda: failures(first) == {("h2", 4): said}, PATIENCE_S)
        assert "failed: this host does not forward packets: run `sysctl -w net.ipv4.ip_forward=1`" in routes(second)
    finally:
        run(*second.inside, "sysctl", "-qw", "net.ipv4.ip_forward=1")


def test_routes_finds_that_large_packets_get_lost(site: Site) -> None:
    port = *entering(site.hosts[0].lab.switch), "ip", "link", "set", "p3", "mtu"
    run(*port, "1400")
    try:
        said = "packets of 1420 bytes are lost, small ones pass: set the MTU of the containers to 1400"
        until(said, lambda: failures(site.hosts[0]) == {("h3", 4): said, ("h3", 6): said}, PATIENCE_S)
    finally:
        run(*port, "1500")


@pytest.mark.parametrize(
    ("verdict", "said"),
    [("drop", "packets get to 192.168.77.3; then a firewall"), ("reject", "a firewall at 192.168.77.3 rejects")],
)
def test_network_policies_stay_in_force_and_routes_names_their_host(site: Site, verdict: str, said: str) -> None:
    with table(site.hosts[2], "inet kube-network-policies", forward_chain(verdict)):
        # The kernel sends few errors a second.
        until(said, lambda: failures(site.hosts[0]).get(("h3", 4), "").startswith(said), PATIENCE_S)


def test_a_policy_engine_of_iptables_stays_in_force(site: Site) -> None:
    """Its deny-all protects a container of h1, which has iptables-legacy, and one of h2."""
    denied = [[at for at, name in site.host_of.items() if name == host][1] for host in ("h1", "h2")]
    sender = {"h3": site.sockets[site.bridged["h3"]]}
    with ExitStack() as stack:
        for host, address in zip(site.hosts, denied, strict=False):
            iptables = partial(run, *host.inside, f"iptables-{VARIANTS[host.name]}", "-w")
            stack.enter_context(docker_28(host, site.bridged[host.name], f"iptables-{VARIANTS[host.name]}"))
            iptables("-N", "KUBE-ROUTER-FORWARD")
            iptables("-A", "KUBE-ROUTER-FORWARD", "-d", address, "-j", "DROP")
            iptables("-I", "FORWARD", "-j", "KUBE-ROUTER-FORWARD")
            stack.callback(iptables, "-D", "FORWARD", "-j", "KUBE-ROUTER-FORWARD")
        bridged = {at: site.sockets[at] for at in site.bridged.values()}

        until("Docker's rules are passed", lambda: not unreached(sender, bridged), PATIENCE_S)
        assert len(unreached(sender, {at: site.sockets[at] for at in denied})) == len(denied)


def test_routes_claims_nothing_where_it_cannot_test(site: Site) -> None:
    elsewhere = site.hosts[0].json("routes")["tests"]

    assert [(one["host"], one["result"]) for one in elsewhere] == [("h2", "not tested"), ("h3", "not tested")]


def test_firewalld_and_the_commands_for_one_that_owns_its_table(site: Site) -> None:
    first, second, _ = site.hosts
    with owned(second, "inet firewalld", forward_chain(f"ip saddr {RANGES[0]} drop; ip6 saddr {RANGES[1]} drop")):
        (warning,) = until("it warns", lambda: second.view("routes")["problems"], PATIENCE_S)
        assert warning in routes(second)
        assert warning in second.view("status")["warnings"]
        assert "run `firewall-cmd" in warning
    with ExitStack() as stack:
        shells = [stack.enter_context(firewalld(host)) for host in site.hosts]
        site.check()
        until("the warning ends", lambda: not second.view("routes")["problems"], PATIENCE_S)
        target = {site.bridged["h2"]: site.sockets[site.bridged["h2"]]}
        shells[1](f"firewall-cmd --zone=drop --add-source={site.bridged['h1']}")
        banned = {"new": stack.enter_context(inside(first.containers[0], partial(opened, "0.0.0.0")))}
        assert unreached(banned, target), "an administrator's ban decides first"
        shells[1](f"firewall-cmd --zone=drop --remove-source={site.bridged['h1']}")
        assert not unreached(banned, target)
        second.stop()
        stack.callback(launch, second)
        routes(second, "--remove")
        assert "ringipam" not in nft(second, "list table inet firewalld")
        run(*second.inside, "ip", "route", "add", site.bridged["h1"], "via", first.address)
        sender = {"new": stack.enter_context(inside(first.containers[0], partial(opened, "0.0.0.0")))}
        assert unreached(sender, target)

        (advice,) = inside(second.namespace, lambda: set(dropped(list(map(parse_cidr, RANGES)), has_routes=True)))
        shells[1](advice.split("`")[1])

        assert not unreached(sender, target)
        assert unreached({"outsider": site.outsider}, target)
