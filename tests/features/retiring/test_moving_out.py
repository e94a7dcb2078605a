"""A cluster moves to another range with real daemons, CNI plugins and Docker (docs/operations/retire-a-range.md)."""

import json
import sys
from concurrent.futures import ThreadPoolExecutor
from ipaddress import ip_address, ip_network
from pathlib import Path

import pytest
from lab import RINGIPAM, run

sys.path.insert(0, str(Path(__file__).parents[2] / "runtimes"))
sys.path.insert(0, str(Path(__file__).parents[2] / "releases"))
sys.path.insert(0, str(Path(__file__).parents[2] / "docker"))

import dockerlab
from daemons import until
from engines import install_ours, install_standard_plugins
from libcni import Attachment, PluginError, Runtime
from machine import Machine, missing, powered

LACKING = missing("nsenter", "unshare", "iptables", "cni:ptp", "cni:bridge", "cni:portmap")
pytestmark = [pytest.mark.long, pytest.mark.root, pytest.mark.skipif(bool(LACKING), reason=f"needs {LACKING}")]

OLD, NEW, OLD6 = "10.32.0.0/16", "10.48.0.0/16", "fd32::/64"


def lies_in(address: str, cidr: str) -> bool:
    return ip_address(address.partition("/")[0]) in ip_network(cidr)


def ranges(socket: Path, action: str, *more: str) -> str:
    return run(*RINGIPAM, "range", action, "--socket", str(socket), *more)


def refusal(socket: Path, action: str, *more: str) -> str:
    with pytest.raises(AssertionError, match="exited 1: ") as refused:
        ranges(socket, action, *more)
    return str(refused.value)


def shows(machine: Machine, start: str) -> bool:
    """Whether a route or a firewall rule names a network that begins like this."""
    listed = "ip route; ip -6 route; iptables-save; ip6tables-save"
    return start in machine.run("sh", "-c", listed)


class Node:
    """A machine whose containers are network namespaces."""

    def __init__(self, machine: Machine, *options: str) -> None:
        self.machine = machine
        install_standard_plugins(machine)
        install_ours(machine, *options)
        (conflist,) = machine.root("/etc/cni/net.d").iterdir()
        self.runtime = Runtime(machine, json.loads(conflist.read_text()))

    def start(self, name: str) -> str:
        self.machine.run("ip", "netns", "add", name, check=False)
        return self.runtime.add(Attachment(name, f"/run/netns/{name}"))["ips"][0]["address"].partition("/")[0]

    def stop(self, name: str) -> None:
        self.runtime.delete(Attachment(name, f"/run/netns/{name}"))
        self.machine.run("ip", "netns", "del", name)

    def await_answer(self, name: str, address: str) -> None:
        ping = "ip", "netns", "exec", name, "ping", "-c1", "-W0.2", address
        until(f"{name} reaches {address}", lambda: " 0% packet loss" in self.machine.run(*ping, check=False))

    def lease(self, name: str) -> str:
        """Call only our plugin, as `ptp` does, and give the address back. That takes a tenth of the time."""
        runtime, attachment = self.runtime, Attachment(name, "/run/netns/spare")
        config = runtime._config(runtime.network["plugins"][0])
        found = json.loads(runtime._exec("ringipam", "ADD", config, attachment))
        runtime._silent("ringipam", "DEL", config, attachment)
        return found["ips"][0]["address"]


def test_three_hosts_with_ptp_move_to_a_new_range_without_a_failed_allocation(tmp_path: Path) -> None:
    with powered(tmp_path, 4, OLD) as site:
        *first, later = h1, h2, h3, _ = site.machines

        def launch(machine: Machine, wait: bool = True) -> None:
            machine.launch("--init", "consensus=3", *(one.endpoint for one in first if one is not machine), wait=wait)

        for machine in first:
            launch(machine, wait=False)
        for machine in first:
            until(f"{machine.name} answers", machine.answers, 60)
        h1.cli("prime")
        nodes = [Node(machine, "--network", "routed") for machine in first]
        old = [node.start("old") for node in nodes]
        until("h1 has rules for the range", lambda: OLD in h1.run("iptables-save"))

        def allocate(node: Node) -> list[str]:
            """The cluster changes when h1 has made a quarter of its requests, and a half."""
            node.machine.run("ip", "netns", "add", "spare")
            found = []
            for number in range(100):
                if node is nodes[0] and number in (25, 50):
                    path = "/v1/ranges" if number == 25 else "/v1/ranges/drain"
                    changes.append(pool.submit(h2.http, "POST", path, json.dumps({"range": (NEW, OLD)[number > 25]})))
                if node is nodes[0] and number in (49, 90):
                    assert changes[-1].result()[0] == 200
                found.append(node.lease(f"c{number}"))
            return found

        changes = []
        with ThreadPoolExecutor(4) as pool:
            during = list(pool.map(allocate, nodes))
        assert (lies_in(during[0][0], OLD), lies_in(during[0][-1], NEW)) == (True, True)

        new = [node.start("new") for node in nodes]
        assert all(lies_in(one, NEW) for one in (*new, h2.cli("allocate", "x").strip(), h3.http("POST", "/ip/y")[1]))
        nodes[0].await_answer("new", old[1])
        nodes[1].await_answer("old", old[2])
        assert f"{old[0]} of old on h1" in refusal(h2.socket, "retire", OLD)
        left = [line.split() for line in ranges(h1.socket, "list", OLD).splitlines()]
        assert ["h3", "lease", f"{old[2]}/16", "old"] in left
        assert [row[0] for row in left if row[1] == "gateway"] == ["h1", "h2", "h3"]

        for node in nodes[1:]:
            node.stop("old")
        h3.stop()
        assert "no answer from h3" in refusal(h1.socket, "retire", OLD)
        launch(h3)
        until("h1 hears h3", lambda: h1.alive() == 2 and h3.state() == "ready")
        nodes[0].stop("old")
        assert ranges(h1.socket, "retire", OLD) == f"{OLD} is retired: its addresses are free for other use\n"
        for machine in first:
            until(f"{machine.name} has forgotten the range", lambda one=machine: not shows(one, "10.32."), 30)
        assert f"{OLD}: retired\n" in h2.cli("status")
        assert f"{OLD} is retired\n" in h2.cli("why", "10.32.0.9")
        assert "is retired" in h2.fails("claim", "z", "10.32.0.9/16")[1]
        nodes[0].await_answer("new", new[2])

        h2.stop()
        h2.run("ip", "route", "add", "10.32.7.0/24", "via", "192.168.77.200")  # the network that has them now
        launch(h2)
        later.launch("--init", "observer", h1.endpoint)
        for machine in h2, later:
            until(f"{machine.name} is ready", lambda one=machine: one.state() == "ready" and one.alive() == 3)
            assert [one.get("state") for one in machine.view("status")["ranges"]] == ["retired", None]
            assert lies_in(machine.allocate("after"), NEW)
        assert not [text for text in h2.view("status")["warnings"] if "10.32." in text]
        assert h2.run("ip", "route", "show", "root", OLD).split()[:3] == ["10.32.7.0/24", "via", "192.168.77.200"]
        assert not shows(later, "10.32.")

        ranges(h3.socket, "restore", OLD, "--yes")
        until("CNI uses the range again", lambda: lies_in(nodes[2].lease("probe"), OLD))
        again = nodes[2].start("again")
        nodes[0].await_answer("new", again)
        assert lies_in(again, OLD)


def test_a_bridge_keeps_its_gateway_while_it_has_containers_and_a_retired_family_has_no_rules(tmp_path: Path) -> None:
    with powered(tmp_path, 2, OLD) as site:
        h1, _ = site.machines
        site.launch_all("--init", "consensus=2", "--iprange", NEW, "--iprange", OLD6)
        h1.cli("prime")
        node = Node(h1, "--network", "bridge")
        node.start("old")
        until("h1 has rules for IPv6", lambda: OLD6 in h1.run("ip6tables-save"))
        ranges(h1.socket, "drain", OLD)

        with pytest.raises(PluginError, match=f"subnet {OLD}, which the cluster is leaving: end its containers"):
            node.start("refused")
        node.await_answer("old", "192.168.77.2")
        node.stop("old")
        assert lies_in(node.start("new"), NEW)

        for cidr in OLD, OLD6:
            ranges(h1.socket, "retire", cidr)
        until("h1 has no rules for IPv6", lambda: not shows(h1, "fd32:") and "RINGIPAM" not in h1.run("ip6tables-save"))


@pytest.mark.skipif(bool(dockerlab.missing()), reason=f"needs {dockerlab.missing()}")
def test_a_container_of_an_old_docker_network_restarts_and_a_new_network_lies_in_the_new_range() -> None:
    with dockerlab.DockerLab(1, OLD) as lab:
        (host,) = lab.start()
        host.network("old")
        host.container("web", "old")
        ranges(host.socket, "add", NEW, "--yes")
        ranges(host.socket, "drain", OLD)

        host.docker("restart", "web")
        host.network("new")

        assert (lies_in(host.address("web", "old"), OLD), lies_in(host.container("db", "new"), NEW)) == (True, True)
        assert [line.split()[1] for line in ranges(host.socket, "list", OLD).splitlines()[2:]] == [
            *("block", "gateway", "lease")
        ]
        host.docker("rm", "-f", "web")
        host.docker("network", "rm", "old")
        assert "is retired" in ranges(host.socket, "retire", OLD)
