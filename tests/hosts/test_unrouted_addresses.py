"""The firewall is opened for containers, and not for other things whose addresses lie in the ranges."""

import shutil
import socket
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack
from functools import partial

import pytest
from daemons import until
from lab import Host, Lab, entering, run
from reaching import PORT, opened, unreached
from rulesets import BRIDGE, docker_28, docker_29, table

from ringipam.kernel.namespaces import inside

pytestmark = [pytest.mark.long, pytest.mark.root, pytest.mark.skipif(shutil.which("nft") is None, reason="needs nft")]

LAN, DEVICE = "192.168.77.0/24", "192.168.77.250"
EXCLUDED, CLAIMED, PRINTER = "10.32.200.1", "10.32.200.9", "10.32.201.1"
PLAN = """
[pool.lan]
cidr = "192.168.77.0/24"
announce = ["arp"]
[pool.printers]
cidr = "10.32.201.0/24"
managed = false
"""
INTERNAL = f"""
    insert rule ip docker-bridges to-bridge iifname != {BRIDGE} counter drop comment "INTERNAL NETWORK INGRESS"
    insert rule ip docker-bridges filter-FORWARD iifname {BRIDGE} oifname != {BRIDGE} drop
"""


class Site:
    """Two hosts whose LAN is a range. Each has a container on a bridge, and the switch is every other device."""

    def __init__(self, lab: Lab, closing: ExitStack) -> None:
        self.lab, self.closing = lab, closing
        self.first, self.second = lab.hosts
        self.addresses: dict[str, str] = {}
        self.sockets: dict[str, socket.socket] = {}
        lab.launch_all("--exclude", "10.32.200.0/24", "--init", "consensus=2")
        self.first.cli("prime")
        for host in lab.hosts:
            self._start_container(host)
        (self.first.directory / "plan").write_text(PLAN)
        self.first.cli("apply", str(self.first.directory / "plan"), "--yes")
        script = "".join(f"ip address add {at}/32 dev br0; " for at in (EXCLUDED, PRINTER))
        script += f"ip address add {DEVICE}/24 dev br0; ip route add {self.addresses['h1']} via {self.first.address}"
        run(*entering(lab.switch), "sh", "-ec", script)

    def _start_container(self, host: Host) -> None:
        subnet = host.cli("allocate", "network", "--block", "24", "--subnet", "10.32.0.0/16").partition(".0/")[0]
        script = f"ip link add {BRIDGE} up type bridge; ip address add {subnet}.1/24 dev {BRIDGE}"
        run(*host.inside, "sh", "-ec", f"{script}; sysctl -qw net.ipv4.ip_forward=1")
        name = host.start_container(f"{subnet}.2/24", bridge=BRIDGE)
        run(*entering(name), "ip", "route", "add", "default", "via", f"{subnet}.1")
        self.addresses[host.name] = f"{subnet}.2"
        self.sockets[host.name] = self.socket(name, f"{subnet}.2")

    def socket(self, namespace: str, address: str) -> socket.socket:
        return self.closing.enter_context(inside(namespace, partial(opened, address)))

    def reaches_first(self, sender: socket.socket) -> bool:
        return not unreached({"sender": sender}, {self.addresses["h1"]: self.sockets["h1"]})

    def docker(self, kind: str) -> AbstractContextManager[None]:
        if kind == "iptables":
            return docker_28(self.first, self.addresses["h1"], "iptables")
        return table(self.first, "ip docker-bridges", docker_29(self.addresses["h1"]))


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with Lab(tmp_path_factory.mktemp("lab"), 2, "10.32.0.0/16", LAN) as lab, ExitStack() as closing:
        yield Site(lab, closing)


@pytest.mark.parametrize("kind", ["iptables", "nftables"])
def test_only_containers_and_hosts_reach_an_unpublished_port(site: Site, kind: str) -> None:
    with ExitStack() as stack:
        devices = [stack.enter_context(inside(site.lab.switch, partial(opened, at))) for at in (EXCLUDED, PRINTER)]
        device = stack.enter_context(inside(site.lab.switch, partial(opened, DEVICE)))
        host = stack.enter_context(inside(site.second.namespace, partial(opened, site.second.address)))
        until("without a firewall, all reach it", lambda: all(map(site.reaches_first, (*devices, device, host))))

        stack.enter_context(site.docker(kind))

        until("containers and hosts reach it", lambda: all(map(site.reaches_first, (site.sockets["h2"], host))))
        senders = {str(number): sender for number, sender in enumerate((*devices, device))}
        port = {site.addresses["h1"]: site.sockets["h1"]}
        until("no device does, once the rules follow the plan", lambda: len(unreached(senders, port)) == len(senders))
        assert site.reaches_first(site.sockets["h2"])
        with inside(site.first.containers[0], partial(opened, "0.0.0.0")) as sender:
            sender.sendto(b"who", (DEVICE, PORT))
        device.settimeout(10)
        assert device.recvfrom(64)[1][0] == site.first.address, "it is masqueraded towards the LAN"


@pytest.mark.parametrize("kind", ["iptables", "nftables"])
def test_a_container_that_has_claimed_an_excluded_address_reaches_others(site: Site, kind: str) -> None:
    site.second.cli("claim", "legacy", f"{CLAIMED}/16")
    run(*entering(site.second.containers[0]), "ip", "address", "replace", f"{CLAIMED}/32", "dev", "eth0")

    with site.docker(kind), inside(site.second.containers[0], partial(opened, CLAIMED)) as sender:
        until("a container does", lambda: site.reaches_first(site.sockets["h2"]))
        until("this one does too", lambda: site.reaches_first(sender))


def test_an_internal_network_of_docker_with_nftables_stays_closed(site: Site) -> None:
    with site.docker("nftables"):
        until("an ordinary network is open", lambda: site.reaches_first(site.sockets["h2"]))

        run(*site.first.inside, "nft", "--file", "-", input_text=INTERNAL)

        until("our rules are first again", lambda: f'oifname != "{BRIDGE}" ip saddr 10.32.0.0/16' in rules(site.first))
        assert not site.reaches_first(site.sockets["h2"])
        assert unreached({"h1": site.sockets["h1"]}, {site.addresses["h2"]: site.sockets["h2"]})


def rules(host: Host) -> str:
    chain = run(*host.inside, "nft", "list", "chain", "ip", "docker-bridges", "filter-FORWARD")
    return chain.replace("{ 10.32.0.0/16, 192.168.77.0/24 }", "10.32.0.0/16")
