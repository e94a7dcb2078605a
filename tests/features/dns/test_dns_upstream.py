"""Where a real daemon sends the questions that it cannot answer, and what happens to them at a start (docs/dns.md)."""

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
from lab import RINGIPAM, entering, run
from resolving import OUTSIDE, OUTSIDE_ADDRESS, SERVER, dig, short, upstream
from support.lookers import build_lookers

sys.path.insert(0, str(Path(__file__).parents[2] / "runtimes"))

from daemons import stopped, until, warnings
from machine import Machine, Site, missing, powered

LACKING = missing("dig", "dnsmasq", "iptables", "nft", "gcc", "musl-gcc")
pytestmark = [pytest.mark.long, pytest.mark.root, pytest.mark.skipif(bool(LACKING), reason=f"needs {LACKING}")]
UPSTREAM, OTHER, OTHER_ADDRESS = "192.168.77.250", "192.168.77.251", "203.0.113.7"
DNS = "--dns", "--docker-api", "none"
CONFIG = "/etc/docker/daemon.json"


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with (
        powered(tmp_path, 2, "10.32.0.0/16") as site,
        upstream(site.switch, UPSTREAM, tmp_path / "upstream"),
        upstream(site.switch, OTHER, tmp_path / "other", OTHER_ADDRESS),
    ):
        for machine in site.machines:
            machine.run("rm", "-rf", "/etc/resolv.conf", "/etc/docker", "/etc/default/docker")
            machine.write("/etc/resolv.conf", f"nameserver {UPSTREAM}\n")
        yield site


def container(machine: Machine, bridge: str, subnet: str) -> partial[str]:
    """Return a function that runs a command in a namespace on a new bridge."""
    script = f"ip link add {bridge} type bridge; ip address add {subnet}.1/24 dev {bridge}; ip link set {bridge} up"
    machine.run("sh", "-ec", script)
    inside = partial(run, *entering(machine.start_container(f"{subnet}.2/24", bridge=bridge)))
    inside("ip", "route", "add", "default", "via", f"{subnet}.1")
    return inside


def dns(machine: Machine, *arguments: str):
    return json.loads(machine.run(*RINGIPAM, "dns", *arguments, "--yes", "--json", "--socket", str(machine.socket)))


def test_the_hosts_questions_never_go_to_a_server_on_the_host(site: Site, tmp_path: Path) -> None:
    host, _ = site.machines
    options = "--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts", "--bind-interfaces"
    host.start("dnsmasq", *options, "--listen-address=127.0.0.1", f"--server={SERVER}", "--host-record=l.test,10.9.9.9")
    host.write("/etc/resolv.conf", f"nameserver 127.0.0.1\nnameserver {host.address}\n")
    host.launch(*DNS)
    inside = container(host, "pods0", "172.20.0")

    assert "REFUSED" in dig(host.run, OUTSIDE)
    until("a container is served by the local server", lambda: short(inside, "l.test") == ["10.9.9.9"])
    assert "SERVFAIL" in dig(inside, OUTSIDE), "the loop has ended"
    assert dns(host, "connect-docker", "--dry-run")["dns"] == [SERVER, "127.0.0.1"]
    assert "only a local name server" in str(dns(host, "connect-docker", "--dry-run", "--no-second-server")["warnings"])

    # The systemd-resolved of Ubuntu 22.04 has no second stub.
    host.write("/run/systemd/resolve/resolv.conf", f"nameserver {SERVER}\nnameserver {OTHER}\n")
    host.write("/etc/resolv.conf", "nameserver 127.0.0.53\n")
    until("both get an answer", lambda: short(host.run, OUTSIDE) == short(inside, OUTSIDE) == [OTHER_ADDRESS])

    host.stop()
    host.launch(*DNS, "--dns-upstream", UPSTREAM)
    assert short(host.run, OUTSIDE) == short(inside, OUTSIDE) == [OUTSIDE_ADDRESS]
    host.write("/etc/resolv.conf", f"nameserver {SERVER}\n")
    for program in build_lookers(tmp_path / "lookers").values():
        assert host.run(str(program), OUTSIDE).split() == [OUTSIDE_ADDRESS]


def test_names_below_a_name_hide_no_outside_name_from_a_search(site: Site, tmp_path: Path) -> None:
    host, _ = site.machines
    host.launch(*DNS, "--dns-upstream", UPSTREAM)
    host.cli("allocate", "c1", "--label", "dns=db.www")
    host.write("/etc/resolv.conf", f"nameserver {SERVER}\nsearch ringipam.internal example.org\n")
    until("the name is there", lambda: short(host.run, "db.www.ringipam.internal"))

    for program in build_lookers(tmp_path / "lookers").values():
        assert host.run(str(program), "www").split() == [OUTSIDE_ADDRESS]


def test_the_servers_address_comes_back_whenever_it_is_deleted(site: Site) -> None:
    host, _ = site.machines
    host.launch(*DNS)

    for _ in range(2):
        host.run("ip", "address", "del", f"{SERVER}/32", "dev", "lo")
        until("the address is back", lambda: SERVER in host.run("ip", "address", "show", "lo"))
        assert short(host.run, OUTSIDE) == [OUTSIDE_ADDRESS]


def test_a_wrong_upstream_server_gets_one_line(site: Site) -> None:
    for servers in ["name.example"], ["0.0.0.0"], [SERVER], [UPSTREAM] * 4:
        command = site.machines[0].command(*DNS, "--insecure", *(f"--dns-upstream={one}" for one in servers))

        done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)

        assert (done.returncode, done.stderr.count("\n"), "--dns-upstream" in done.stderr) == (2, 1, True)


def test_a_dead_server_costs_one_wait_and_is_first_again_when_it_is_back(site: Site) -> None:
    host, _ = site.machines
    host.write("/etc/resolv.conf", f"nameserver {OTHER}\nnameserver {UPSTREAM}\n")
    rule = "INPUT", "-d", OTHER, "-j", "DROP"
    run(*entering(site.switch), "iptables", "-A", *rule)
    host.launch(*DNS)

    assert short(host.run, OUTSIDE) == [OUTSIDE_ADDRESS]
    times = [int(re.findall(r"Query time: (\d+)", dig(host.run, OUTSIDE))[0]) for _ in range(5)]
    assert sorted(times)[-2] < 1_000
    assert f"the name server {OTHER} does not answer" in warnings(host)

    run(*entering(site.switch), "iptables", "-D", *rule)
    until("it has answered a probe", lambda: OTHER not in warnings(host))
    assert short(host.run, OUTSIDE) == [OTHER_ADDRESS]


def test_a_question_waits_for_the_names_after_a_start(site: Site) -> None:
    h1, h2 = site.machines
    h1.launch(*DNS, h2.endpoint, wait=False)
    h2.launch(*DNS, h1.endpoint)
    until("h1 answers", h1.answers)
    web = h2.allocate("web").partition("/")[0]
    until("h1 knows the name", lambda: short(h1.run, "web") == [web])
    h1.stop()

    with stopped(h2.daemon):
        h1.launch(*DNS, h2.endpoint, wait=False)
        until("the socket is open", lambda: SERVER in h1.run("ss", "-lnu"), 60)
        asking = subprocess.Popen(
            [*h1.inside, "dig", f"@{SERVER}", "+tries=1", "+time=9", "web"], stdout=subprocess.PIPE
        )
        assert short(h1.run, OUTSIDE) == [OUTSIDE_ADDRESS], "other questions do not wait"

    answer = asking.communicate(timeout=30)[0].decode()
    assert web in answer or int(re.findall(r"Query time: (\d+)", answer)[0]) > 2_500, "only an overload takes longer"


def test_dockers_containers_keep_their_servers_and_a_second_one_needs_a_reason(site: Site) -> None:
    host, _ = site.machines
    host.write("/etc/resolv.conf", f"nameserver {UPSTREAM}\nsearch a.test b.test\ndomain c.test\n")
    host.write(CONFIG, json.dumps({"dns": [OTHER]}))
    host.is_forked = False  # the command looks for `launch` in /proc
    host.launch(*DNS, wait=False)

    done = dns(host, "connect-docker")  # it waits for the start
    assert (done["dns"], done["dns-search"]) == ([SERVER], ["ringipam.internal", "c.test"])
    assert "only while the daemon runs" in done["note"]
    assert "Docker's API" in str(done["warnings"])
    assert "Docker's API" in warnings(host)
    of_docker, pod = container(host, "docker0", "172.20.0"), container(host, "pods0", "172.21.0")
    assert (short(of_docker, OUTSIDE), short(pod, OUTSIDE)) == ([OTHER_ADDRESS], [OUTSIDE_ADDRESS])

    assert dns(host, "connect-docker", "--second-server")["dns"] == [SERVER, OTHER]
    assert "Alpine" in (again := dns(host, "connect-docker"))["note"]
    assert not again["changed"]
    assert dns(host, "connect-docker", "--no-second-server")["dns"] == [SERVER]
    dns(host, "disconnect-docker")
    left = json.loads(host.run("cat", CONFIG))
    assert (left["dns"], "dns-search" in left, host.run("ls", "/etc/docker")) == ([OTHER], False, "daemon.json\n")


def test_no_server_of_the_operator_is_lost_by_connecting_again(site: Site) -> None:
    host, _ = site.machines
    host.write(CONFIG, json.dumps({"dns": [OTHER]}))
    host.launch(*DNS)
    dns(host, "connect-docker")
    host.write(CONFIG, json.dumps({"dns": [SERVER, "198.51.100.53"]}))  # and without bip

    assert dns(host, "connect-docker", "--no-second-server")["dns"] == [SERVER]
    host.run("iptables", "-P", "INPUT", "DROP")
    assert dns(host, "connect-docker")["dns"] == [SERVER]
    dns(host, "disconnect-docker")

    assert json.loads(host.run("cat", CONFIG))["dns"] == [OTHER, "198.51.100.53"]


def test_the_bridge_returns_to_no_subnet_that_a_network_has_taken_and_can_be_connected_again(site: Site) -> None:
    host, _ = site.machines
    host.launch(*DNS)
    container(host, "docker0", "172.17.0")
    bip = dns(host, "connect-docker")["bip"]
    host.run("sh", "-ec", f"ip -4 address flush docker0; ip address add {bip} dev docker0")
    container(host, "br-plain", "172.17.0")

    with pytest.raises(AssertionError, match="its lease stays"):
        dns(host, "disconnect-docker")

    assert json.loads(host.run("cat", CONFIG))["bip"] == "172.18.0.1/16"
    assert dns(host, "connect-docker")["bip"] == bip


def test_servers_that_release_0_4_has_copied_are_not_former_ones(site: Site) -> None:
    host, _ = site.machines
    host.launch(*DNS)
    host.write(f"{CONFIG}.before-ringipam", "{}")
    host.write(CONFIG, json.dumps({"bip": "10.32.7.1/24", "dns": [SERVER, OTHER], "dns-search": ["ringipam.internal"]}))
    inside = container(host, "docker0", "10.32.7")

    assert not dns(host, "connect-docker")["changed"]
    assert short(inside, OUTSIDE) == [OUTSIDE_ADDRESS]


@pytest.mark.parametrize(
    "closing",
    [
        "iptables -P INPUT DROP",
        "iptables -N FW; iptables -A FW -j DROP; iptables -A INPUT -j FW;"
        " iptables -A OUTPUT -p udp --dport 53 -j ACCEPT",
        "nft 'add table inet mine; add chain inet mine in { type filter hook input priority 0; policy drop; }"
        " ; add chain inet mine out { type filter hook output priority 0; };"
        " add rule inet mine out udp dport 53 accept'",
    ],
    ids=["iptables", "a chain of iptables", "nftables"],
)
def test_the_printed_rule_opens_a_firewall(site: Site, closing: str) -> None:
    host, _ = site.machines
    host.launch(*DNS)
    web, inside = host.allocate("web").partition("/")[0], container(host, "docker0", "172.20.0")
    host.run("sh", "-c", closing)

    shown = dns(host, "connect-docker", "--dry-run")
    assert shown["dns"] == [SERVER, UPSTREAM]
    host.run("sh", "-ec", re.findall(r"let them pass with `(.*)`", "\n".join(shown["warnings"]))[0])

    until("questions pass", lambda: short(inside, "web") == short(inside, "+tcp", "web") == [web])
    assert dns(host, "connect-docker", "--dry-run")["dns"] == [SERVER]


def test_a_firewall_that_opens_dns_in_a_set_of_ports_needs_no_rule_and_no_second_server(site: Site) -> None:
    host, _ = site.machines
    host.launch(*DNS)
    chain = "chain in { type filter hook input priority 0; policy drop; th dport { 22, 67 } accept; }"
    host.run("nft", f"table inet own {{ {chain}; }}")
    closed = dns(host, "connect-docker", "--dry-run")
    assert closed["dns"] == [SERVER, UPSTREAM]
    assert "may drop the questions of containers, by `policy drop` in the nftables table inet own" in str(closed)

    host.run("nft", "add rule inet own in meta l4proto { tcp, udp } th dport { 53, 67 } accept")

    opened = dns(host, "connect-docker", "--dry-run")
    assert opened["dns"] == [SERVER]
    assert "firewall" not in str(opened["warnings"])
