"""The reader of firewalls agrees with real packets. So do `setup`, `dns connect-docker` and `cni install`.

neighbour, outside ── br0  host  docker0 ── a container of Docker
                                 veth1 ──── a pod
"""

import socket
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from functools import partial
from typing import NamedTuple

import pytest
import rulesets
from lab import Host, Lab, entering, run
from rulesets import nft

from ringipam.kernel.filter import iptables, nftables
from ringipam.kernel.filter.opening import Opening
from ringipam.kernel.filter.walk import Packet, verdict
from ringipam.kernel.namespaces import inside
from ringipam.model.address import address_text, parse_cidr
from ringipam.runtimes.cni.program.dropping import dropped
from ringipam.terminal.firewalls import hooks

pytestmark = [
    pytest.mark.long,
    pytest.mark.root,
    pytest.mark.needs("iptables", "nft"),
    pytest.mark.feature("dns", "setup"),
]
HOST, NEIGHBOUR, OUTSIDE, SERVER = "192.168.77.1", "192.168.77.250", "32.0.0.1", "169.254.53.53"
CONTAINER, POD, SUBNET = "172.17.0.2", "10.32.0.2", "10.32.0.0/24"
OPENING = Opening(6783, [parse_cidr(SUBNET)], [], ["br0"])
PATIENCE_S = 30


class Probe(NamedTuple):
    sender: str
    receiver: str
    hook: str
    packet: Packet

    def arrives(self, wait_s: float) -> bool:
        """Send the first packet of a connection. A raw socket gets it behind the firewall, and needs no answer."""
        is_tcp = self.packet.protocol == "tcp"
        raw = partial(socket.socket, socket.AF_INET, socket.SOCK_RAW, socket.getprotobyname(self.packet.protocol))
        ordinary = partial(socket.socket, socket.AF_INET, socket.SOCK_STREAM if is_tcp else socket.SOCK_DGRAM)
        with inside(self.receiver, raw) as receiver, inside(self.sender, ordinary) as sender:
            receiver.settimeout(wait_s)
            sender.setblocking(False)
            sender.connect_ex((address_text(self.packet.target.start), self.packet.port))
            if not is_tcp:
                sender.send(b"?")
            with suppress(TimeoutError):
                return bool(receiver.recv(256))
        return False


class Site(NamedTuple):
    host: Host
    probes: dict[str, Probe]

    def shell(self, script: str) -> None:
        run(*self.host.inside, "sh", "-ec", script)

    def check(self, passing: str, rule: str = "") -> None:
        """`passing` names the probes that pass. The reader and each warning name `rule` for the others."""
        warnings = inside(self.host.namespace, warnings_of_commands)
        verdicts = inside(self.host.namespace, self._dropping_rules)
        for name, probe in self.probes.items():
            passes = name in passing.split()
            assert probe.arrives(PATIENCE_S if passes else 0.02) == passes, name
            assert len(verdicts[name]) == len(warnings[name]) == (0 if passes else 1), (name, verdicts, warnings)
            assert all(rule in text for text in (*verdicts[name], *warnings[name])), name

    def _dropping_rules(self) -> dict[str, list[str]]:
        chains = {name: list(hooks(name, 4)) for name in ("input", "forward")}
        found = {}
        for name, probe in self.probes.items():
            outcomes = [verdict(firewall.rules_of, hook, probe.packet) for firewall, hook in chains[probe.hook]]
            assert all(outcome.passes or outcome.dropped_by for outcome in outcomes), f"{name} is unknown"
            found[name] = [outcome.dropped_by.text for outcome in outcomes if outcome.dropped_by]
        return found


def warnings_of_commands() -> dict[str, list[str]]:
    from ringipam.features.dns import firewall
    from ringipam.features.setup.checks import firewall_warnings

    return {
        "tcp": firewall_warnings("tcp"),
        "udp": firewall_warnings("udp"),
        "dns": firewall.warnings(SERVER),
        "out": list(dropped([parse_cidr(SUBNET)], has_routes=False)),
    }


def packet(source: str, target: str, *rest: str, port: int) -> Packet:
    return Packet(parse_cidr(f"{source}/32"), parse_cidr(f"{target}/32"), *rest, port=port)


@pytest.fixture(scope="module")
def machine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with Lab(tmp_path_factory.mktemp("lab"), 1) as lab:
        (host,) = lab.hosts
        run(*host.inside, "ip", "link", "add", "docker0", "up", "type", "bridge")
        container = host.start_container(f"{CONTAINER}/16", bridge="docker0")
        pod = host.start_container(f"{POD}/24")
        scripts = {
            host.namespace: f"""
                ip address add 172.17.0.1/16 dev docker0; ip address add 10.32.0.1/24 dev veth1
                ip address add {SERVER} dev lo; ip route add default via {NEIGHBOUR}
                echo 1 > /proc/sys/net/ipv4/ip_forward
            """,
            lab.switch: f"""
                ip address add {NEIGHBOUR}/24 dev br0; ip address add {OUTSIDE} dev br0
                ip route add {SUBNET} via {HOST}
            """,
            container: "ip route add default via 172.17.0.1",
            pod: "ip route add default via 10.32.0.1",
        }
        for namespace, script in scripts.items():
            run(*entering(namespace), "sh", "-ec", script)
        probes = {
            "tcp": Probe(lab.switch, host.namespace, "input", packet(NEIGHBOUR, HOST, "br0", "", "tcp", port=6783)),
            "udp": Probe(lab.switch, host.namespace, "input", packet(NEIGHBOUR, HOST, "br0", "", "udp", port=6783)),
            "dns": Probe(container, host.namespace, "input", packet(CONTAINER, SERVER, "docker0", "", "udp", port=53)),
            "out": Probe(pod, lab.switch, "forward", packet(POD, OUTSIDE, "veth1", "br0", "udp", port=4000)),
        }
        yield Site(host, probes)


@pytest.fixture
def site(machine: Site) -> Site:
    if not iptables.announces_changes():
        pytest.skip("needs iptables-nft")
    nft(machine.host, "flush ruleset")
    return machine


def chain(hook: str, rules: str) -> str:
    return f"chain {hook} {{ type filter hook {hook} priority 0; {rules}; }}\n"


ALL = "tcp udp dns out"
PORTS = "meta l4proto { tcp, udp } th dport"
CLOSED = 'policy drop; iif "lo" accept; ct state established,related accept'
NFTABLES = {
    "a policy": (chain("input", "policy drop"), "out", "policy drop"),
    "a jump to a drop": ("chain last { drop; }\n" + chain("input", "jump last"), "out", "drop"),
    "a set of ports": (chain("input", f"{CLOSED}; {PORTS} {{ 53, 67, 6783 }} accept"), ALL, ""),
    "a range of ports": (chain("input", f"{CLOSED}; {PORTS} 1-7000 accept"), ALL, ""),
    "open only in output": (
        chain("input", CLOSED) + chain("output", f"{PORTS} {{ 53, 6783 }} accept"),
        "out",
        "policy drop",
    ),
    "Debian's default": ("".join(chain(hook, "policy accept") for hook in ("input", "forward", "output")), ALL, ""),
    "Debian's workstation": (
        chain(
            "input",
            "iif lo accept; ct state established,related accept; tcp dport { 22, 6783 } ct state new accept;"
            " meta nfproto ipv6 icmpv6 type { echo-request, nd-neighbor-solicit } accept; counter drop",
        ),
        "tcp out",
        "drop",
    ),
    "named sets": (
        "set open { type inet_service; flags interval; elements = { 22, 80, 443, 500, 993, 995, 6000-7000 }; }\n"
        "set none { typeof udp dport; }\n"
        'set inner { type ifname; elements = { "docker0", "br-0" }; }\n'
        + chain("input", f"{CLOSED}; tcp dport @open accept; udp dport @none accept; iifname @inner accept"),
        "tcp dns out",
        "policy drop",
    ),
    "maps": (
        "chain lan { ip protocol . th dport vmap { tcp . 22 : accept, udp . 6783 : accept }; }\n"
        'map ways { type ifname : verdict; elements = { "lo" : accept, "br0" : jump lan }; }\n'
        + chain("input", "policy drop; ct state vmap { established : accept, invalid : drop }; iifname vmap @ways"),
        "udp out",
        "policy drop",
    ),
    "a drop before the accept": (
        chain("input", f"udp dport 1-1023 reject; {PORTS} {{ 53, 6783 }} accept"),
        "tcp udp out",
        "udp dport 1-1023 reject",
    ),
    "a goto that ends at the policy": (
        "chain ports { tcp dport 6783 limit rate 50/second accept; }\n"
        + chain("input", "policy drop; goto ports; accept"),
        "tcp out",
        "goto ports",
    ),
    "fail2ban": (
        "set banned { type ipv4_addr; elements = { 198.51.100.7 }; }\n"
        + chain("input", "meta l4proto tcp ip saddr @banned reject"),
        ALL,
        "",
    ),
    "a map of services, as kube-proxy has": (
        "map none { type ipv4_addr . inet_proto . inet_service : verdict;"
        " elements = { 10.96.0.9 . tcp . 80 : drop }; }\n"
        + chain("input", "ct state new ip daddr . meta l4proto . th dport vmap @none"),
        ALL,
        "",
    ),
    "a dormant table": ("flags dormant\n" + chain("input", "policy drop"), ALL, ""),
    "forward: a policy": (chain("forward", CLOSED), "tcp udp dns", "policy drop"),
    "forward: a jump to a drop": ("chain last { drop; }\n" + chain("forward", "jump last"), "tcp udp dns", "drop"),
    "forward: open to the uplink": (chain("forward", f'{CLOSED}; oifname "br0" accept'), ALL, ""),
    "forward: open elsewhere": (
        chain("forward", f'{CLOSED}; oifname "wg0" accept') + chain("output", f"ip saddr {SUBNET} accept"),
        "tcp udp dns",
        "policy drop",
    ),
}


@pytest.mark.parametrize(("content", "passing", "rule"), NFTABLES.values(), ids=NFTABLES)
def test_rules_of_nftables(site: Site, content: str, passing: str, rule: str) -> None:
    with rulesets.table(site.host, "inet own", content):
        site.check(passing, rule)
        assert not inside(site.host.namespace, partial(nftables.admit, OPENING)), "the daemon overrides defaults"


def accepting(chain: str, ports: str) -> str:
    return "; ".join(f"-A {chain} -p {protocol} {ports} -j ACCEPT" for protocol in ("tcp", "udp"))


IPTABLES = {
    "a policy": ("-P INPUT DROP", "out", "-P INPUT DROP"),
    "a jump to a drop": ("-N LAST; -A LAST -j DROP; -A INPUT -j LAST", "out", "-A LAST -j DROP"),
    "a set of ports": (f"-P INPUT DROP; {accepting('INPUT', '-m multiport --dports 53,67,6783')}", ALL, ""),
    "a range of ports": (f"-P INPUT DROP; {accepting('INPUT', '--dport 1:7000')}", ALL, ""),
    "open only in output": (f"-P INPUT DROP; {accepting('OUTPUT', '--dport 53:6783')}", "out", "-P INPUT DROP"),
    "a final reject": (
        "-A INPUT -m state --state RELATED,ESTABLISHED -j ACCEPT; -A INPUT -p icmp -j ACCEPT; -A INPUT -i lo -j ACCEPT;"
        " -A INPUT -p tcp -m state --state NEW --sport 1024:65535 --dport 6783 -j ACCEPT;"
        " -A INPUT -j REJECT --reject-with icmp-host-prohibited;"
        " -A FORWARD -j REJECT --reject-with icmp-host-prohibited",
        "tcp",
        "-j REJECT --reject-with icmp-host-prohibited",
    ),
    "fail2ban": (
        "-A INPUT -s 198.51.100.7 -j DROP; -A INPUT -p tcp -m multiport --dports 25,3306 -j REJECT;"
        " -N SSH; -A SSH -j DROP; -A INPUT -p tcp --dport 22 -j SSH",
        ALL,
        "",
    ),
    "odd flags of TCP": (
        "-N ODD; -A ODD -p tcp ! --syn -m state --state NEW -j DROP; -A ODD -p tcp --tcp-flags ALL NONE -j DROP;"
        " -A INPUT -j ODD",
        ALL,
        "",
    ),
    "no new connections": ("-A INPUT -p tcp --syn -j DROP", "udp dns out", "SYN -j DROP"),
    "Tailscale before a final reject": (
        "-A FORWARD -m mark --mark 0x40000/0xff0000 -j ACCEPT; -A FORWARD -j REJECT",
        "tcp udp dns",
        "-j REJECT",
    ),
    "high ports for Docker": (
        f"-P INPUT DROP; {accepting('INPUT', '-i docker0 --dport 1024:65535')}",
        "out",
        "-P INPUT DROP",
    ),
    "high ports for this host": (
        f"-P INPUT DROP; {accepting('INPUT', '-s 127.0.0.0/8 --dport 1024:65535')}",
        "out",
        "-P INPUT DROP",
    ),
    "the name server for Docker's networks": (
        f"-P INPUT DROP; {accepting('INPUT', f'-s 172.16.0.0/12 -d {SERVER} --dport 53')}",
        "dns out",
        "-P INPUT DROP",
    ),
    "open to the LAN": (
        f"-P INPUT DROP; {accepting('INPUT', '-s 192.168.77.0/24 --dport 6783')}",
        "tcp udp out",
        "-P INPUT DROP",
    ),
}


@pytest.mark.parametrize(("rules", "passing", "rule"), IPTABLES.values(), ids=IPTABLES)
def test_rules_of_iptables(site: Site, rules: str, passing: str, rule: str) -> None:
    site.shell("; ".join(f"iptables {command}" for command in rules.split(";")))

    site.check(passing, rule)
    assert not inside(site.host.namespace, partial(iptables.admit, OPENING)).blocks, "the daemon overrides defaults"


@pytest.mark.parametrize(
    "closing", ["iptables -A INPUT -j REJECT", f"nft 'table inet own {{ {chain('input', CLOSED)} }}'"]
)
def test_the_command_that_setup_proposes_opens_the_port(site: Site, closing: str) -> None:
    site.shell(closing)

    [warning] = inside(site.host.namespace, warnings_of_commands)["tcp"]
    site.shell(warning.split("`")[-2])

    site.check("tcp out")


def test_setup_warns_of_ipv6_unless_a_rule_opens_the_port_for_ipv4(site: Site) -> None:
    def warnings() -> list[str]:
        return inside(site.host.namespace, warnings_of_commands)["tcp"]

    site.shell("ip6tables -P INPUT DROP")
    assert warnings() == [], "the host has no such address"
    with ExitStack() as undo:
        site.shell("ip address add fd77::1/64 dev br0 nodad")
        undo.callback(site.shell, "ip address del fd77::1/64 dev br0")
        assert "before `-P INPUT DROP` in ip6tables" in warnings()[0]

        site.shell("iptables -A INPUT -p tcp --dport 6783 -j ACCEPT")
        assert warnings() == []


@pytest.mark.needs("iptables-legacy")
def test_the_other_variant_of_iptables(site: Site) -> None:
    with ExitStack() as undo:
        undo.callback(site.shell, "iptables-legacy -P INPUT ACCEPT; iptables-legacy -F")
        site.shell("iptables-legacy -P INPUT DROP; iptables-legacy -A INPUT -p udp -j ACCEPT")

        site.check("udp dns out", "-P INPUT DROP")


def test_a_table_with_the_name_of_iptables(site: Site) -> None:
    site.shell("iptables -A INPUT -p udp -j ACCEPT")
    nft(site.host, f"table ip filter {{ {chain('input', 'udp dport 53 drop')} }}")

    site.check("tcp udp out", "udp dport 53 drop")


def test_docker_28(site: Site) -> None:
    with rulesets.docker_28(site.host, "10.40.0.2", "iptables"):
        site.check("tcp udp dns", "-P FORWARD DROP")


@pytest.mark.parametrize(
    ("name", "content"),
    [
        ("ip docker-bridges", rulesets.docker_29("10.40.0.2")),
        ("inet netavark", rulesets.NETAVARK),
        ("inet netavark", rulesets.netavark_2({"podman0": ["10.88.0.0/16"]})),
    ],
    ids=["Docker 29", "Podman 5", "netavark 2"],
)
def test_the_tables_of_engines_close_only_their_own_bridges(site: Site, name: str, content: str) -> None:
    with rulesets.table(site.host, name, content):
        site.check(ALL)


@pytest.mark.parametrize(
    ("rules", "is_open"),
    [
        ("policy drop", False),
        ('policy drop; iifname { "veth*", "br0" } accept', True),
        ("ct state invalid drop; ip daddr 10.32.0.7 drop", True),
    ],
)
def test_the_daemon_warns_of_an_owned_table_only_if_it_is_closed(site: Site, rules: str, is_open: bool) -> None:
    with rulesets.owned(site.host, "inet own", rulesets.forward_chain(rules)):
        site.check(ALL if is_open else "tcp udp dns", "policy drop")

        assert len(inside(site.host.namespace, partial(nftables.admit, OPENING))) == (0 if is_open else 1)


@pytest.mark.needs("ufw")
def test_ufw(site: Site) -> None:
    with rulesets.ufw(site.host) as shell:
        site.check("", "DROP")
        assert inside(site.host.namespace, warnings_of_commands)["udp"][0].endswith("`ufw allow 6783/udp`")

        shell(f"ufw limit 6783/tcp; ufw allow DNS; ufw route allow from {SUBNET}")
        site.check("tcp dns out", "-P INPUT DROP")


@pytest.mark.needs("ufw")
def test_an_open_ufw_is_open_for_ipv6_too(site: Site) -> None:
    with rulesets.ufw(site.host) as shell, ExitStack() as undo:
        site.shell("ip address add fd77::1/64 dev br0 nodad")
        undo.callback(site.shell, "ip address del fd77::1/64 dev br0")
        shell("ufw default allow incoming")

        assert inside(site.host.namespace, warnings_of_commands)["tcp"] == []


@pytest.mark.slow
@pytest.mark.needs("firewalld", "dbus-daemon")
def test_firewalld(site: Site) -> None:
    with rulesets.firewalld(site.host) as shell:
        site.check("tcp", "reject")

        shell("firewall-cmd --add-service=dns; firewall-cmd --add-port=6000-7000/udp")
        site.check("tcp udp dns", "reject")
