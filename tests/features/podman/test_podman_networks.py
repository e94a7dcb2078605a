"""`podman create` and `podman remove`, with a real Podman that uses netavark (docs/podman.md)."""

import json
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import warm
from lab import RINGIPAM

sys.path.insert(0, str(Path(__file__).parents[2] / "runtimes"))

from daemons import until, warnings
from engines import CONTAINERS_CONF, Podman
from machine import Machine, missing, powered

LACKING = missing("podman", "runc", "busybox", "iptables", "/usr/lib/podman/netavark")
pytestmark = [pytest.mark.long, pytest.mark.root, pytest.mark.skipif(bool(LACKING), reason=f"needs {LACKING}")]
WITH_NETAVARK = '[network]\nnetwork_backend = "netavark"\n\n' + CONTAINERS_CONF[CONTAINERS_CONF.index("[engine]") :]


def prepared(machine: Machine) -> Podman:
    podman = Podman(machine)
    podman.prepare(WITH_NETAVARK)
    return podman


def command(machine: Machine, *arguments: str) -> list[str]:
    return [*machine.inside, *RINGIPAM, "podman", *arguments, "--socket", str(machine.socket)]


def does(machine: Machine, *arguments: str) -> Any:
    done = warm.run([*command(machine, *arguments), "--json"])
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def refuses(machine: Machine, *arguments: str) -> str:
    before = machine.leases()
    done = warm.run(command(machine, *arguments))
    assert (done.returncode, done.stdout, done.stderr.count("\n")) == (1, "", 1), done.stderr
    assert machine.leases() == before
    return done.stderr


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    with powered(tmp_path, 1, "10.32.0.0/16") as site:
        site.machines[0].launch("--iprange", "fd00:32::/48")
        yield site.machines[0]


@pytest.mark.feature("routes")
def test_containers_of_two_hosts_reach_each_other_and_a_host_leaves_only_without_its_network(tmp_path: Path) -> None:
    with powered(tmp_path, 2, "10.32.0.0/16") as site:
        h1, h2 = site.machines
        site.launch_all()
        first, second = prepared(h1), prepared(h2)

        (one,), (other,) = (does(host, "create", "web")["subnets"] for host in (h1, h2))
        first.run("c1", network="web")
        address = second.run("c2", network="web")

        assert one != other
        assert address.startswith(other.removesuffix("0/24"))
        assert first.pings("c1", address.partition("/")[0])
        assert "is in use by podman:web" in h2.fails("claim", "known", address)[1]
        known = h2.allocate("known").partition("/")[0]
        h2.run("ip", "address", "add", f"{known}/32", "dev", "lo")
        shown = (json.loads(host.run(*RINGIPAM, "routes", "--json", f"--socket={host.socket}")) for host in (h1, h2))
        there, back = (found["tests"][0] for found in shown)
        assert (there["result"], back["result"], "ping one yourself" in back["detail"]) == ("ok", "not tested", True)
        h2.cli("release", "known")
        (lease,) = h2.leases()
        assert (lease["id"], lease["class"], "ringipam.via" in lease["labels"]) == ("podman:web", "block", False)
        assert "`ringipam podman remove web`" in h2.fails("leave", "--yes", "--drop-leases")[1]
        second("stop", "--time=0", "c2")
        assert "first remove c2" in refuses(h2, "remove", "web")
        second("rm", "c2")
        assert does(h2, "remove", "web")["released"] == [other]
        assert does(h2, "remove", "web", "--if-needed") == {"changed": False}
        assert second("network", "ls", "--quiet") == "podman"
        h2.cli("leave", "--yes")


def test_a_block_stays_leased_while_podman_has_it_and_is_leased_again_if_it_is_lost(machine: Machine) -> None:
    podman = prepared(machine)
    made = does(machine, "create", "web", "--ipv6", "--block", "26", "--mtu", "1400")
    assert made == {"network": "web", "subnets": ["10.32.0.0/26", "fd00:32::/64"], "changed": True, "warnings": []}
    assert does(machine, "create", "web") == made | {"changed": False}
    assert json.loads(podman("network", "inspect", "web"))[0]["options"]["mtu"] == "1400"

    assert machine.stop() == 0
    shutil.rmtree(machine.data)
    machine.launch("--iprange", "fd00:32::/48")
    (warning,) = until("a warning", lambda: [one for one in machine.view("status")["warnings"] if "Podman" in one])
    assert "no lease for 10.32.0.0/26 and fd00:32::/64" in warning
    assert does(machine, "create", "web") == made | {"changed": False}
    until("the warning ends", lambda: "Podman" not in warnings(machine))

    podman("network", "rm", "web")
    podman("network", "create", "--subnet", "10.32.0.0/27", "mine")
    machine.run("ip", "route", "add", "default", "via", "192.168.77.254", "mtu", "1450")
    assert does(machine, "create", "shop")["subnets"] == ["10.32.1.0/24"]
    assert json.loads(podman("network", "inspect", "shop"))[0]["options"]["mtu"] == "1450"
    machine.run("ip", "address", "add", "fd00:32::1/64", "dev", "lo")
    assert "the Podman network mine uses 10.32.0.0/26" in refuses(machine, "remove", "web")
    podman("network", "rm", "mine")
    machine.run("ip", "address", "del", "fd00:32::1/64", "dev", "lo")
    assert sorted(does(machine, "remove", "web")["released"]) == made["subnets"]
    assert [lease["id"] for lease in machine.leases()] == ["podman:shop"]


def test_a_network_with_ipv6_keeps_the_default_route_of_a_router_also_after_a_reboot(machine: Machine) -> None:
    prepared(machine)
    machine.run("sysctl", "-qw", "net.ipv6.conf.all.forwarding=0", "net.ipv6.conf.br0.accept_ra=1")
    machine.run("ip", "-6", "route", "add", "default", "via", "fe80::99", "dev", "br0", "proto", "ra")

    assert does(machine, "create", "web", "--ipv6")["warnings"] == []

    assert machine.run("sysctl", "-n", "net.ipv6.conf.br0.accept_ra").strip() == "2"
    assert machine.run("cat", "/etc/sysctl.d/90-ringipam-br0.conf").strip() == "net.ipv6.conf.br0.accept_ra=2"


def test_what_cannot_be_done_changes_nothing(machine: Machine) -> None:
    podman = prepared(machine)
    podman("network", "create", "--subnet", "10.32.0.0/24", "mine")

    for action in "create", "remove":
        assert "a network mine that is not ringipam's" in refuses(machine, action, "mine")
    assert "no Podman network web" in refuses(machine, "remove", "web")
    assert "no pool pods" in refuses(machine, "create", "web", "--pool", "pods")
    assert "no blocks of /8" in refuses(machine, "create", "web", "--block", "8")
    machine.write("/etc/containers/containers.conf", CONTAINERS_CONF)
    assert "run `ringipam cni install`" in refuses(machine, "create", "web")


@pytest.mark.sample
def test_the_block_of_a_network_that_podman_refuses_is_released(machine: Machine) -> None:
    prepared(machine)
    machine.run("podman", "network", "create", "--subnet", "10.32.0.0/23", "mine")

    assert "already used" in refuses(machine, "create", "web")
