"""`cni install` looks at its host: it gives containers the right MTU, and warns of what keeps them from working."""

import json
import re
import shlex
import shutil
import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import yaml
from daemons import until, warnings
from engines import install_standard_plugins
from lab import RINGIPAM, START_S, entering, run
from libcni import Attachment, PluginError, Runtime
from machine import PLUGINS, Machine, Site, powered

from ringipam.runtimes.cni import flushed

pytestmark = [
    pytest.mark.long,
    pytest.mark.root,
    pytest.mark.needs("iptables", "nft", "cni:ptp", "cni:bridge", "cni:portmap"),
]

CONFLIST = "/etc/cni/net.d/10-ringipam.conflist"
CONTAINERD = "/etc/containerd/config.toml"
DEBIAN = 'version = 2\n[plugins."io.containerd.grpc.v1.cri".cni]\nbin_dir = "/usr/lib/cni"\n'
MANIFEST = Path(__file__).parent.parent.parent / "docs/examples/ringipam-daemonset.yaml"


@dataclass
class Installer:
    """Runs `cni install` on a machine. It finds only the runtimes that a test has added."""

    machine: Machine

    def add(self, *programs: str, version: str = "4.3.1") -> None:
        for name in programs:
            self.machine.write(f"/run/bin/{name}", f'#!/bin/sh\n[ "$*" = --version ] && echo {name} version {version}')
            self.machine.run("chmod", "+x", f"/run/bin/{name}")

    def command(self, *options: str) -> list[str]:
        paths = ("--socket", str(self.machine.socket), "--cni-dir", str(self.machine.data / "cni"))
        return ["env", "PATH=/run/bin:/usr/sbin", *RINGIPAM, "cni", "install", *paths, *options]

    def answer(self, *options: str) -> dict[str, Any]:
        return dict(json.loads(self.machine.run(*self.command("--json", *options))))

    def warnings(self, *options: str) -> list[str]:
        return list(self.answer(*options)["warnings"])

    def warning(self, *options: str) -> str:
        found = self.warnings(*options)
        assert len(found) == 1, found
        return found[0]

    def shell(self, script: str) -> str:
        return self.machine.run("sh", "-ec", script)

    def follow(self, warning: str) -> None:
        self.shell(re.findall("`(.*)`", warning)[0])


@pytest.fixture(scope="module")
def machines(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sequence[Machine]]:
    """Two machines of one ring. The daemon of the second one keeps no routes, and never touches the firewall."""
    with powered(tmp_path_factory.mktemp("site"), 2, "10.32.0.0/24") as site:
        site.ranges = "10.32.0.0/24", "fd00:32::/112"
        for machine, routes in zip(site.machines, ("direct", "off"), strict=True):
            machine.launch("--routes", routes, "--init", "seed=h1,h2", *site.peers_of(machine), wait=False)
        for machine in site.machines:
            until("the daemon answers", machine.answers, START_S)
        for machine in site.machines:
            machine.cli("prime")
            until("the hosts know each other", machine.alive)
        yield site.machines


def healthy(machine: Machine) -> Installer:
    host = Installer(machine)
    host.shell(
        "rm -rf /run/bin /opt/cni/bin/* /etc/cni/net.d/* /etc/containerd /etc/containers /etc/crio"
        " /var/lib/rancher /var/lib/containers; nft flush ruleset; ip link set br0 mtu 1500; ip route flush exact 0/0"
    )
    install_standard_plugins(machine)
    return host


@pytest.fixture
def host(machines: Sequence[Machine]) -> Installer:
    return healthy(machines[0])


@pytest.fixture
def without_routes(machines: Sequence[Machine]) -> Installer:
    return healthy(machines[1])


# ── the network ──────────────────────────────────────────────────────────────────────────────────


def test_the_mtu_is_that_of_the_default_route_or_else_towards_the_other_hosts(host: Installer) -> None:
    host.shell("ip link set br0 mtu 1450; ip link add out mtu 1300 type bridge; ip link set out up")
    host.shell("ip address add 192.168.78.1/24 dev out")
    assert host.answer()["mtu"] == 1450
    assert host.answer("--socket", "/run/none")["mtu"] == 1300, "no other host is known"

    host.shell("ip link set out mtu 9000; ip route add default dev out")
    assert host.answer()["mtu"] == 9000
    host.shell("ip route replace default dev out mtu 1460")
    assert host.answer()["mtu"] == 1460
    assert host.answer("--tunnels")["mtu"] == 1380
    assert host.answer("--mtu", "1400")["mtu"] == host.answer("--mtu", "1400", "--tunnels")["mtu"] == 1400
    host.shell("ip route replace default dev out mtu 1280")
    assert host.answer("--tunnels")["mtu"] == 1200, "the ring has no IPv6"

    host.shell("ip link del out")


@pytest.mark.parametrize("network", ["routed", "bridge"])
def test_a_container_gets_the_mtu_and_can_keep_its_address_towards_the_outside(
    make_site: Callable[..., Site], network: str
) -> None:
    machine, router = make_site(2).machines
    machine.launch()
    host = healthy(machine)
    host.shell(f"ip link set br0 mtu 1450; ip route add default via {router.address}")

    def reaches_the_router(container: str, *options: str) -> bool:
        host.answer("--network", network, *options)
        host.shell(f"ip netns add {container}")
        Runtime(machine, json.loads(machine.run("cat", CONFLIST))).add(Attachment(container, f"/run/netns/{container}"))
        assert " mtu 1450 " in host.shell(f"ip -n {container} link show eth0")
        return pings(container)

    def pings(container: str) -> bool:
        return " 1 received" in host.shell(f"ip netns exec {container} ping -c 1 -W 1 {router.address} || true")

    assert not reaches_the_router("own", "--no-masquerade"), "the router has no way back"
    assert reaches_the_router("hidden") or until("the router answers", lambda: pings("hidden"))
    run(*entering(router.namespace), "ip", "route", "add", "10.32.0.0/24", "via", machine.address)
    until("the router answers", lambda: pings("own"))


def test_with_tunnels_it_warns_that_containers_without_masquerading_do_not_reach_other_hosts(host: Installer) -> None:
    assert host.warnings("--no-masquerade") == host.warnings("--tunnels") == []
    assert "do not reach the other hosts' own addresses" in host.warning("--no-masquerade", "--tunnels")


def test_status_names_the_containers_that_have_lost_their_rules_until_they_end(make_site: Callable[..., Site]) -> None:
    (machine,) = make_site(1).machines
    machine.launch()
    host = healthy(machine)
    ports = {"portMappings": [{"hostPort": 8080, "containerPort": 80, "protocol": "tcp"}]}
    stop = {}

    def start(container: str, *options: str, capabilities: dict[str, Any] | None = None) -> str:
        host.answer(*options)
        host.shell(f"ip netns add {container}")
        runtime = Runtime(machine, json.loads(machine.run("cat", CONFLIST)))
        attachment = Attachment(container, f"/run/netns/{container}", capabilities=capabilities or {})
        stop[container] = partial(runtime.delete, attachment)
        return runtime.add(attachment)["ips"][0]["address"].partition("/")[0]

    def named() -> str:
        return warnings(machine, "restart these containers").rpartition(": ")[2]

    start("hidden")
    start("published", "--no-masquerade", capabilities=ports)
    start("plain", "--no-masquerade")
    address = start("newer", "--no-masquerade")
    rule = f"ip saddr {address} ip daddr != 10.32.0.0/24 masquerade"  # as plugins write it that use nftables
    host.shell(f"nft 'table inet cni_plugins_masquerade {{ chain masq_checks {{ {rule}; }}; }}'")
    memory = machine.data / flushed.FILE
    until("the daemon has seen the rules", lambda: memory.exists() and len(memory.read_text().splitlines()) == 4)
    assert named() == ""

    host.shell("nft flush ruleset; iptables -t nat -F")
    until("all that had rules are named", lambda: named() == "hidden, newer, published")
    start("later")
    with suppress(PluginError):  # some releases of `ptp` miss their chain, after they have removed the interface
        stop["hidden"]()
    stop["hidden"]()
    machine.stop()
    machine.launch()
    until("the others are named after a restart", lambda: named() == "newer, published")
    stop["newer"]()
    stop["published"]()
    until("the warning ends", lambda: named() == "")


# ── runtimes ─────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize(
    "programs", [(), ("podman",), ("containerd",), ("containerd", "kubelet", "podman"), ("crio", "podman")]
)
def test_a_healthy_host_gets_no_warning(host: Installer, programs: tuple[str, ...]) -> None:
    host.add(*programs, version="5.4.2" if len(programs) > 1 else "4.3.1")
    host.machine.write("/etc/cni/net.d/87-podman-bridge.conflist", "{}")
    host.machine.write("/etc/cni/net.d/05-old.conflist.bak", "{}")
    host.machine.write("/etc/cni/net.d/00-multus.conf", '{"type": "multus-shim"}')

    assert host.warnings() == []


def test_warnings_go_to_standard_error_and_the_installation_succeeds(host: Installer) -> None:
    command = [*host.machine.inside, *host.command("--socket", "/run/none", "--mtu", "1450")]

    done = subprocess.run(command, capture_output=True, text=True, check=True)

    assert done.stdout.splitlines()[1:] == [f"wrote {CONFLIST}", "containers get an MTU of 1450"]
    assert done.stderr.startswith("ringipam: warning: no daemon answers at /run/none, ")


@pytest.mark.parametrize(("program", "name"), [("containerd", "containerd"), ("crio", "CRI-O"), ("podman", "")])
def test_a_network_that_sorts_first_is_named(host: Installer, program: str, name: str) -> None:
    host.add(program)
    host.machine.write("/etc/cni/net.d/10-flannel.conflist", "{}")

    said = [text.partition(" instead")[0] for text in host.warnings()]

    assert said == ([f"{name} uses /etc/cni/net.d/10-flannel.conflist"] if name else [])


def test_missing_plugins_are_named_with_a_command_that_links_them(host: Installer) -> None:
    host.add("containerd", "kubelet")
    host.shell("rm /opt/cni/bin/*")

    assert "(bridge, portmap, loopback)" in host.warning("--network", "bridge")
    host.follow(host.warning())

    assert host.warnings() == []


def test_debians_containerd_looks_elsewhere_for_the_plugins_of_pods(host: Installer) -> None:
    host.add("containerd")
    host.machine.write(CONTAINERD, DEBIAN)
    assert host.warnings() == [], "ctr does not read the configuration"

    host.add("kubelet")

    assert host.warning() == f"containerd looks for plugins in {PLUGINS}, not in /opt/cni/bin: add --bin-dir {PLUGINS}"
    assert host.warnings("--bin-dir", str(PLUGINS), "--dry-run") == []


def test_the_containerd_of_docker_is_no_concern_of_podmans_users(host: Installer) -> None:
    host.add("containerd", "dockerd", "podman")
    host.shell("rm /opt/cni/bin/*")

    assert host.warnings() == []


def test_imported_settings_of_containerd_2_count(host: Installer) -> None:
    host.add("containerd")
    host.machine.write(CONTAINERD, 'version = 3\nimports = ["conf.d/*.toml"]\n')
    settings = "bin_dirs = ['/srv/none', '/opt/cni/bin']\nconf_dir = '/etc/containerd/net.d'\n"
    host.machine.write("/etc/containerd/conf.d/a.toml", f"[plugins.'io.containerd.cri.v1.runtime'.cni]\n{settings}")

    assert host.warning().endswith(": add --conf-dir /etc/containerd/net.d")
    assert host.warnings("--conf-dir", "/etc/containerd/net.d") == []


@pytest.mark.parametrize("text", ["not toml", "plugins = 7\nimports = 7", "[plugins.cri.cni]\nbin_dir = [7]"])
def test_a_broken_configuration_does_not_stop_the_installation(host: Installer, text: str) -> None:
    host.add("containerd")
    host.machine.write(CONTAINERD, text)

    assert host.warnings() == []


def test_crio_may_be_bound_to_another_network(host: Installer) -> None:
    host.add("crio")
    host.machine.write("/etc/crio/crio.conf.d/10-net.conf", '[crio.network]\ncni_default_network = "crio"\n')

    assert host.warning().startswith("CRI-O uses only the network crio: ")
    assert host.warnings("--name", "crio") == []


def test_k3s_has_its_own_directories_while_it_runs_flannel(host: Installer) -> None:
    host.add("k3s")
    config = "/var/lib/rancher/k3s/agent/etc/containerd/config.toml"
    own = "/var/lib/rancher/k3s/agent/etc/cni/net.d"
    host.machine.write(config, f'[plugins."io.containerd.grpc.v1.cri".cni]\nconf_dir = "{own}"\n')

    assert re.fullmatch(f"k3s reads networks from {own}, .* --flannel-backend=none", host.warning())

    host.machine.write(config, "version = 2\n")
    assert host.warnings() == []


@pytest.mark.parametrize(
    ("version", "configured", "noted", "warns"),
    [
        ("5.4.2", "", "cni", True),
        ("5.4.2", "cni", "", False),
        ("4.9.3", "netavark", "", True),
        ("4.9.3", "", "netavark", True),
    ],
)
def test_a_podman_without_cni_is_sent_to_its_own_command(
    host: Installer, version: str, configured: str, noted: str, warns: bool
) -> None:
    host.add("podman", version=version)
    host.machine.write("/etc/containers/containers.conf", f'[network]\nnetwork_backend = "{configured}"\n')
    host.machine.write("/var/lib/containers/storage/defaultNetworkBackend", noted)

    assert ["`ringipam podman create`" in text for text in host.warnings()] == [True] * warns


def test_the_daemonset_is_warned_only_of_what_it_can_see(host: Installer) -> None:
    pod = list(yaml.safe_load_all(MANIFEST.read_text()))[-1]["spec"]["template"]["spec"]
    options = [one.replace("=/host/", "=/run/host/") for one in pod["initContainers"][0]["args"][2:]]
    host.shell("mkdir -p /run/host/opt/cni/bin; ln -s /not/mounted/ptp /run/host/opt/cni/bin/")
    host.shell("ip link set br0 mtu 1450; ip route add default dev br0")

    answer = host.answer(*options)

    assert answer["mtu"] == 1450
    assert [text.partition(": ")[0] for text in answer["warnings"]] == [
        "the runtime lacks standard plugins in /run/host/opt/cni/bin (portmap)"
    ]


# ── the daemon and the firewall ──────────────────────────────────────────────────────────────────


def test_subnets_must_suit_the_ring_and_the_mtu(host: Installer) -> None:
    assert host.warning("--subnet", "10.33.0.0/24").startswith("10.33.0.0/24 is outside the ranges of the ring (10.32.")
    assert host.warnings("--subnet", "10.32.0.64/26", "--subnet", "fd00:32::/120") == []
    assert host.warning("--subnet", "fd00:32::/120", "--mtu", "1200").startswith("IPv6 does not work with an MTU")
    assert host.warnings("--mtu", "1200") == [], "the default subnet is that of IPv4"


def test_a_routed_network_needs_routes(without_routes: Installer) -> None:
    assert without_routes.warning("--network", "routed").startswith("the daemon keeps no routes")
    assert without_routes.warnings() == []


def test_missing_iptables_is_named_unless_the_plugins_can_do_without(host: Installer) -> None:
    def warnings() -> list[str]:
        hidden = f"mount --bind /dev/null {Path(shutil.which('iptables') or '').resolve()}"
        script = f"{hidden}; {shlex.join(host.command('--json'))}"
        return list(json.loads(host.machine.run("unshare", "--mount", "sh", "-ec", script))["warnings"])

    host.shell("rm /opt/cni/bin/ptp; echo ipMasq > /opt/cni/bin/ptp")
    assert [text.partition(",")[0] for text in warnings()] == ["this host lacks iptables"]

    host.shell("echo ipMasqBackend > /opt/cni/bin/ptp")
    assert warnings() == []


NFT_CHAIN = "nft add table inet own; nft add chain inet own way '{ type filter hook forward priority 0; policy drop; }'"
LIKE_DOCKER = (
    "iptables -P FORWARD DROP; iptables -A FORWARD -i docker0 ! -o docker0 -j ACCEPT;"
    " iptables -A FORWARD -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT"
)


@pytest.mark.parametrize(
    ("closing", "what", "opening"),
    [
        (LIKE_DOCKER, "`-P FORWARD DROP` in iptables", "iptables -A FORWARD -s 10.32.0.0/24 -j ACCEPT"),
        (
            NFT_CHAIN,
            "`policy drop` in the nftables table inet own",
            "nft add rule inet own way iifname ringipam0 accept",
        ),
    ],
    ids=["iptables", "nftables"],
)
def test_a_policy_of_drop_is_named_only_if_nothing_overrides_it(
    host: Installer, without_routes: Installer, closing: str, what: str, opening: str
) -> None:
    host.shell(closing)
    without_routes.shell(closing)

    assert host.warnings() == []
    assert what in without_routes.warning()

    without_routes.shell(opening)
    assert without_routes.warnings() == []


def test_a_last_rule_that_rejects_is_named(host: Installer) -> None:
    host.shell("iptables -N last; iptables -A last -j REJECT; iptables -A FORWARD -j last")
    assert "`-A last -j REJECT --reject-with icmp-port-unreachable` in iptables" in host.warning()

    host.shell("iptables -I FORWARD -i veth+ -j ACCEPT")
    assert host.warnings() == []


@pytest.mark.needs("iptables-legacy")
def test_a_policy_in_the_other_variant_of_iptables_is_named(host: Installer) -> None:
    other = "iptables-nft" if "legacy" in host.shell("iptables --version") else "iptables-legacy"
    host.shell(f"{other} -P FORWARD DROP")
    try:
        assert f"`-P FORWARD DROP` in {other} " in host.warning()
    finally:
        host.shell(f"{other} -P FORWARD ACCEPT")


def test_firewalld_is_named_with_its_commands(host: Installer) -> None:
    host.shell(
        "nft add table inet firewalld;"
        " nft add chain inet firewalld filter_FORWARD '{ type filter hook forward priority 10; }';"
        " nft add rule inet firewalld filter_FORWARD reject"
    )

    assert re.search("firewalld rejects .*`firewall-cmd .*10.32.0.0/24", host.warning())
