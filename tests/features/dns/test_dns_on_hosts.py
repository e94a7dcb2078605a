"""Real daemons serve DNS to `dig`, Podman and the CNI plugins (docs/dns.md)."""

import json
import random
import signal
import socket
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest
from lab import entering, run
from resolving import OUTSIDE, OUTSIDE_ADDRESS, SERVER, dig, short, upstream

from ringipam.kernel.namespaces import inside

sys.path.insert(0, str(Path(__file__).parents[2] / "runtimes"))
sys.path.insert(0, str(Path(__file__).parents[2] / "releases"))

from daemons import answer, until
from engines import CONTAINERS_CONF, Podman, install_ours, install_standard_plugins
from libcni import Attachment, Runtime
from machine import Machine, Site, missing, powered

LACKING = missing("dig", "dnsmasq", "podman", "runc", "busybox", "iptables", "cni:ptp", "/usr/lib/podman/netavark")
pytestmark = [pytest.mark.long, pytest.mark.root, pytest.mark.skipif(bool(LACKING), reason=f"needs {LACKING}")]
UPSTREAM = "192.168.77.250"
NO_ENGINE = "--docker-api", "none"
DOMAIN = "ringipam.internal"


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with powered(tmp_path, 2, "10.32.0.0/16") as site, upstream(site.switch, UPSTREAM, tmp_path / "upstream"):
        for machine in site.machines:
            machine.run("rm", "-f", "/etc/resolv.conf")
            machine.write("/etc/resolv.conf", f"nameserver {UPSTREAM}\n")
        yield site


def neighbour(machine: Machine, address: str) -> str:
    """Return a namespace on the machine's network that asks the machine's server."""
    name = machine.start_container(address, bridge="br0")
    run(*entering(name), "ip", "route", "add", SERVER, "via", machine.address, "dev", "eth0", "onlink")
    return name


@pytest.mark.sample
def test_dig_finds_the_names_of_both_hosts_and_of_the_outside(site: Site, tmp_path: Path) -> None:
    h1, h2 = site.machines
    site.ranges = "10.32.0.1/16", "fd00:32::/48"
    h1.launch("--dns", *NO_ENGINE, h2.endpoint, wait=False)
    h2.launch(*NO_ENGINE, h1.endpoint)
    until("h1 answers", h1.answers)
    ask = partial(run, *entering(neighbour(h1, "192.168.77.101/24")))
    assert "--iprange 10.32.0.1/16 means 10.32.0.0/16" in h1.log

    web = h2.allocate("web").partition("/")[0]
    web6 = h2.cli("allocate", "web", "--subnet", "fd00:32::/48").partition("/")[0]
    for number in range(100):
        answer(h2, "POST", "/v1/leases", json.dumps({"id": f"{number:064}", "labels": {"dns": "many"}}))
    until("all names are known", lambda: len(short(ask, "+tcp", "many")) == 100)
    assert (short(ask, f"WeB.{DOMAIN.upper()}"), short(ask, "web", "AAAA")) == ([web], [web6])
    assert short(ask, "-x", web) == short(ask, "-x", web6) == [f"web.{DOMAIN}."]
    assert "status: NOERROR" in (empty := dig(ask, f"web.{DOMAIN}", "MX"))
    assert "ANSWER: 0" in empty
    assert " tc " in dig(ask, "+ignore", "many")
    assert len(short(ask, "+noedns", "many")) == 100, "it asks again over TCP"

    assert short(ask, OUTSIDE) == short(ask, "+tcp", OUTSIDE) == [OUTSIDE_ADDRESS]
    assert "NXDOMAIN" in dig(ask, f"nobody.{DOMAIN}")
    assert "NXDOMAIN" in dig(ask, "-x", "10.32.99.99")
    assert (short(h1.run, "web"), short(h1.run, OUTSIDE)) == ([web], [OUTSIDE_ADDRESS])
    asked = (tmp_path / "upstream").read_text().lower()
    assert (OUTSIDE in asked, DOMAIN in asked, "arpa" in asked) == (True, False, False)
    h1.write("/etc/resolv.conf", f"nameserver {SERVER}\n")
    until("resolv.conf is read again", lambda: "SERVFAIL" in dig(ask, OUTSIDE))

    stranger = neighbour(h1, "198.51.100.9/24")
    h1.run("ip", "route", "add", "198.51.100.0/24", "dev", "br0")
    assert "timed out" in run(*entering(stranger), "dig", f"@{SERVER}", "+tries=1", "+time=1", "web", check=False)

    listed = run(sys.executable, "-m", "ringipam", "dns", "list", "WEB", "--hosts", "--socket", str(h1.socket))
    assert listed.splitlines() == [f"{one}\tweb.{DOMAIN} web" for one in (web, web6)]
    assert "names    web\n" in h1.cli("why", web)
    assert h1.json("list", "--cluster", "--id", "web")["names"] == {web: ["web"], web6: ["web"]}
    assert "NAMES" in h1.cli("list", "--cluster")
    assert "NAMES" not in h2.cli("list")

    own = h1.allocate("a" * 64).partition("/")[0]
    assert h1.http("GET", "/domain") == (200, f"{DOMAIN}.")
    assert h1.http("PUT", f"/name/{'a' * 64}/{own}", f"fqdn=woven.{DOMAIN}")[0] == 204
    assert h1.http("PUT", f"/name/{'a' * 64}/{web}", f"fqdn=woven.{DOMAIN}")[0] == 400
    until("the name is there", lambda: short(ask, f"woven.{DOMAIN}") == [own])
    assert h1.http("DELETE", f"/name/{'a' * 64}")[0] == 204
    until("the name is gone", lambda: "NXDOMAIN" in dig(ask, f"woven.{DOMAIN}"))

    h1.allocate("web")
    until("two hosts have one name", lambda: len(short(ask, f"web.{DOMAIN}")) == 2)
    h2.stop(signal.SIGKILL)
    until("the dead host's record is left out", lambda: web not in short(ask, f"web.{DOMAIN}"), 60)
    assert len(short(ask, f"web.{DOMAIN}")) == 1


def test_malformed_packets_and_idle_connections_leave_it_working_and_a_busy_port_fails_the_launch(site: Site) -> None:
    h1, h2 = site.machines
    h1.launch("--dns", *NO_ENGINE)
    web, client, draw = h1.allocate("web").partition("/")[0], neighbour(h1, "192.168.77.101/24"), random.Random(1)
    ask = partial(run, *entering(client))
    until("the name is there", lambda: short(ask, f"web.{DOMAIN}"))

    with ExitStack() as stack:
        udp = stack.enter_context(inside(client, partial(socket.socket, type=socket.SOCK_DGRAM)))
        for number in range(10_000):
            udp.sendto(
                draw.randbytes(2) + b"\1\0\0\1\0\0\0\0\0\0"[: number % 11] + draw.randbytes(number % 40), (SERVER, 53)
            )
            time.sleep(0.01 * (number % 100 == 0))
        idle = [
            stack.enter_context(inside(client, partial(socket.create_connection, (SERVER, 53), 20))) for _ in range(100)
        ]
        assert short(ask, "web") == short(ask, "+tcp", "web") == [web]
        assert {one.recv(1) for one in idle} == {b""}
    assert "Traceback" not in h1.log

    h2.start("dnsmasq", "--no-daemon", "--conf-file=/dev/null", "--no-resolv")
    until("dnsmasq listens", lambda: "started" in (h2.directory / "log.other").read_text())
    h2.launch("--dns", *NO_ENGINE, wait=False)
    assert h2.daemon.wait(60) == 1
    assert h2.log.splitlines()[-1].startswith(f"ringipam: cannot serve DNS at {SERVER}:53: Address already in use")
    assert SERVER not in h2.run("ip", "address")


@pytest.mark.feature("routes", "podman")
def test_containers_of_podman_and_pods_find_each_other(site: Site) -> None:
    """h1 has Podman with CNI. h2 has Podman with netavark, whose names come from its API."""
    h1, h2 = site.machines
    h1.launch("--dns", *NO_ENGINE, h2.endpoint, wait=False)
    h2.launch("--dns", *NO_ENGINE, "--watch", "/run/podman/podman.sock", h1.endpoint)
    until("h1 answers", h1.answers)
    install_standard_plugins(h1)
    install_ours(h1)
    first, second = Podman(h1), Podman(h2)
    first.prepare()
    second.prepare(CONTAINERS_CONF.replace('"cni"', '"netavark"', 1))
    h2.run("mkdir", "-p", "/run/podman")
    h2.start("podman", "system", "service", "--time=0")
    said = h2.run(sys.executable, "-m", "ringipam", "podman", "create", "web", "--socket", str(h2.socket))
    assert f"--dns {SERVER}" in said or "find those of other hosts" in said, "as the release of Podman allows"

    first.run("front", network="ringipam")
    second.run("back", "--dns", SERVER, network="web")
    assert first("exec", "front", "cat", "/etc/resolv.conf").split()[-3::2] == [SERVER, UPSTREAM]
    assert first.pings("front", "back")
    assert second.pings("back", "front")
    assert OUTSIDE_ADDRESS in first("exec", "front", "busybox", "nslookup", "-type=a", OUTSIDE)

    network = json.loads(h1.root("/etc/cni/net.d/10-ringipam.conflist").read_text())
    h1.run("ip", "netns", "add", "pod")
    args = "IgnoreUnknown=1;K8S_POD_NAMESPACE=shop;K8S_POD_NAME=api"
    added = Runtime(h1, network).add(Attachment("c" * 64, "/run/netns/pod", args=args))
    pod = added["ips"][0]["address"].partition("/")[0]
    until("the pod has its name", lambda: short(h2.run, f"api.shop.{DOMAIN}") == [pod])
    assert first.pings("front", "api.shop")

    checked = "--network-alias", "app", "--health-cmd", "busybox test ! -e /sick", "--health-interval", "disable"
    started = [second.run(name, *checked, "--health-retries", "1", network="web") for name in ("well", "sick")]
    replicas = [address.partition("/")[0] for address in started]
    until("both replicas are answered", lambda: short(h1.run, "app") == sorted(replicas))
    second("exec", "sick", "busybox", "touch", "/sick")
    second("healthcheck", "run", "sick", check=False)
    until("the unhealthy replica is left out", lambda: short(h1.run, "app") == replicas[:1], 20)

    second("rm", "--force", "--time=0", "back")
    until("the name is gone", lambda: "NXDOMAIN" in dig(h1.run, f"back.{DOMAIN}"))
