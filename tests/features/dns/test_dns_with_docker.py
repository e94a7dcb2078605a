"""A plain `docker run` gets an address of the cluster, and a name (docs/dns.md)."""

import json
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import warm
from resolving import OUTSIDE, OUTSIDE_ADDRESS, SERVER, dig, short, upstream
from support.lookers import build_lookers

sys.path.insert(0, str(Path(__file__).parents[2] / "docker"))

from daemons import answer, until, warnings
from dockerlab import IMAGE, DockerLab, Host, missing, speak

LACKING = missing() or ", ".join(name for name in ("dig", "dnsmasq", "iptables", "musl-gcc") if not shutil.which(name))
pytestmark = [
    pytest.mark.long,
    pytest.mark.feature("routes"),
    pytest.mark.skipif(bool(LACKING), reason=f"needs {LACKING}"),
]
UPSTREAM = "192.168.78.250"
CONFIG = "/etc/docker/daemon.json"


@pytest.fixture
def lab(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[DockerLab]:
    with DockerLab(request.param, "10.1.0.1/16") as lab, upstream(f"{lab.prefix}-sw", UPSTREAM, tmp_path / "upstream"):
        (tmp_path / "resolv.conf").write_text(f"nameserver {UPSTREAM}\nsearch example.org\n")
        for host in lab.hosts:
            host.enter("mount", "--bind", str(tmp_path / "resolv.conf"), "/etc/resolv.conf")
            host.options = "--dns", "--dns-domain", "Weave.Local.", "--watch", "none"
            host.start_ringipam(wait=False)
        for host in lab.hosts:
            until(f"ringipam answers: {host.log}", host.answers, 60)
        yield lab


def command(host: Host, *arguments: str) -> subprocess.CompletedProcess[str]:
    return warm.run(host.inside(*host.program, *arguments, "--socket", str(host.socket)))


def does(host: Host, *arguments: str):
    done = command(host, "dns", *arguments, "--yes", "--json")
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def refuses(host: Host, *arguments: str) -> str:
    done = command(host, *arguments)
    assert (done.returncode != 0, done.stderr.count("\n")) == (True, 1), done.stderr
    return done.stderr


def write(host: Host, text: str, path: str = CONFIG) -> None:
    host.enter("sh", "-c", 'printf %s "$1" > "$2"', "sh", text, path)


def blocks(host: Host) -> list[str]:
    return [
        one["subnet"] for one in speak(str(host.socket), "GET", "/v1/leases")[1]["leases"] if one["class"] == "block"
    ]


def start(host: Host, *options: str) -> str:
    return host.docker("run", "-d", "--stop-signal", "KILL", *options, IMAGE, "sleep", "3600")


def pings(host: Host, container: str, name: str) -> bool:
    return "1 packets received" in host.docker("exec", container, "sh", "-c", f"ping -c1 -W1 {name} || true")


@pytest.mark.parametrize("lab", [3], indirect=True)
def test_a_container_of_a_plain_docker_run_answers_ping_by_its_name_from_another_host(lab: DockerLab) -> None:
    h1, h2, _ = lab.hosts
    for host in h1, h2:
        done = does(host, "connect-docker")
        assert (done["dns"], done["dns-search"]) == ([SERVER], ["weave.local", "example.org"])
        host.start_docker(is_plain=True)
        host.import_image()
    client = start(h2)

    def is_gone(name: str) -> bool:
        return all("NXDOMAIN" in dig(host.enter, f"{name}.weave.local") for host in lab.hosts)

    shell = start(h1, "-h", "shell.weave.local")
    until("it answers", lambda: pings(h2, client, "shell"), 60)
    assert h1.address(shell, "bridge").startswith(blocks(h1)[0].removesuffix("0/24"))
    assert OUTSIDE_ADDRESS in h2.docker("exec", client, "busybox", "nslookup", "-type=a", OUTSIDE, SERVER)
    h1.docker("rm", "-f", shell)
    until("its name is gone", lambda: is_gone("shell"), 60)

    for host in h1, h2:
        host.network("shop")
    buyer = start(h2, "--network", "shop")
    start(h1, "--network", "shop", "--name", "shop_db_1", "--network-alias", "db")
    until("a container of the driver answers", lambda: pings(h2, buyer, "db") and pings(h2, buyer, "shop_db_1"), 60)
    assert not pings(h2, client, "db")
    h1.docker("rename", "shop_db_1", "store")
    until("it has its new name", lambda: is_gone("shop_db_1") and pings(h2, buyer, "store"), 60)

    start(h1, "--name", "brief")
    until("it has its name", lambda: pings(h2, client, "brief"), 60)
    h1.stop_ringipam()
    h1.docker("rm", "-f", "brief")
    h1.start_ringipam()
    until("only the other container has a name", lambda: is_gone("brief") and pings(h2, buyer, "store"), 60)

    start(h1, "--name", "last")
    until("it has its name", lambda: pings(h2, client, "last"), 60)
    h1.end_docker()
    until("names end with their engine", lambda: is_gone("last"), 60)
    h1.start_docker(is_plain=True)
    h1.docker("start", "last")
    until("a name comes without a further event", lambda: pings(h2, client, "last"), 30)

    h2.docker("rm", "-f", buyer)
    h2.docker("network", "rm", "shop")
    assert "ringipam dns disconnect-docker" in refuses(h2, "release", "docker:bridge")
    assert "its lease stays" in refuses(h2, "dns", "disconnect-docker", "--yes")
    h2.end_docker()
    assert "its lease stays" in refuses(h2, "dns", "disconnect-docker", "--yes")
    h2.start_docker(is_plain=True)
    before = blocks(h2)
    assert (does(h2, "disconnect-docker")["released"], blocks(h2)) == (before, [])
    assert does(h2, "disconnect-docker", "--if-needed") == {"changed": False}
    assert json.loads(h2.enter("cat", CONFIG)) == {}
    h2.end_docker()
    h2.start_docker(is_plain=True)
    assert h2.address(start(h2), "bridge") == "172.17.0.2"


@pytest.mark.parametrize("lab", [1], indirect=True)
def test_the_file_of_docker_keeps_all_else_and_the_operators_bridge_is_left_alone(lab: DockerLab) -> None:
    (host,) = lab.hosts
    for text, why in (
        ('{"bip": "172.26.0.1/16"}', "sets bip"),
        ('{"fixed-cidr": "x"}', "sets fixed-cidr"),
        ("{,", "JSON"),
    ):
        write(host, text)
        assert why in refuses(host, "dns", "connect-docker", "--yes")
    mine = '\ufeff{"log-driver": "local",\r\n "dns": ["198.51.100.1"], "live-restore": true}'
    write(host, mine)
    host.enter("chmod", "600", CONFIG)
    unit = "/run/systemd/system/docker.service.d"
    host.enter("mkdir", "-p", unit)
    write(host, "[Service]\n# --bip=x\nExecStart=/usr/bin/dockerd -H fd:// --bridge br5\n", f"{unit}/mine.conf")
    assert "mine.conf sets --bridge" in refuses(host, "dns", "connect-docker", "--yes")
    host.enter("rm", "-r", unit)
    assert "confirm this with --yes" in refuses(host, "dns", "connect-docker")
    shown = command(host, "dns", "connect-docker", "--dry-run").stdout
    assert f'- "dns": ["198.51.100.1"]\n  + "dns": ["{SERVER}"]' in shown
    assert (blocks(host), host.enter("cat", CONFIG)) == ([], mine)

    done = does(host, "connect-docker", "--block", "26")
    assert (done["bip"], blocks(host), "live-restore" in done["next"]) == ("10.1.0.1/26", ["10.1.0.0/26"], True)
    assert json.loads(host.enter("cat", CONFIG))["log-driver"] == "local"
    assert host.enter("cat", f"{CONFIG}.before-ringipam") == mine
    assert host.enter("stat", "-c", "%a", CONFIG, f"{CONFIG}.before-ringipam").split() == ["600", "600"]
    assert not does(host, "connect-docker")["changed"]

    host.stop_ringipam()
    shutil.rmtree(host.directory / "ringipam")
    host.start_ringipam()

    until("it warns of the lost lease", lambda: "default bridge has no lease for 10.1.0.0/26" in warnings(host), 60)
    assert (does(host, "connect-docker")["changed"], blocks(host)) == (False, ["10.1.0.0/26"])

    write(host, host.enter("cat", CONFIG).replace(f'"{SERVER}"', f'"{SERVER}", "198.51.100.2"'))
    assert does(host, "disconnect-docker")["released"] == ["10.1.0.0/26"]
    left = {"dns": ["198.51.100.1", "198.51.100.2"], "bip": "172.17.0.1/16"}  # no Docker has run with that yet
    assert json.loads(host.enter("cat", CONFIG)) == json.loads(mine[1:]) | left
    assert host.enter("ls", "/etc/docker").split() == ["daemon.json"]


@pytest.mark.parametrize("lab", [1], indirect=True)
def test_a_replica_leaves_the_answers_while_docker_calls_it_unhealthy(lab: DockerLab) -> None:
    (host,) = lab.hosts
    host.start_docker(is_plain=True)
    host.import_image()
    host.network("web")
    check = "--health-cmd", "busybox test ! -e /sick", "--health-interval", "200ms", "--health-retries", "1"
    for name in "well", "sick":
        start(host, "--name", name, "--network", "web", "--network-alias", "app", *check)
    well, sick = host.address("well", "web"), host.address("sick", "web")

    def is_answered(*addresses: str) -> bool:
        return short(host.enter, "app.weave.local") == sorted(addresses)

    until("both are answered", lambda: is_answered(well, sick), 60)
    host.docker("exec", "sick", "busybox", "touch", "/sick")
    until("the unhealthy one is left out", lambda: is_answered(well), 20)
    assert short(host.enter, "-x", sick) == ["sick.weave.local."]

    host.docker("exec", "sick", "busybox", "rm", "/sick")
    until("it is back", lambda: is_answered(well, sick), 20)


@pytest.mark.parametrize("lab", [2], indirect=True)
def test_an_internal_network_stays_closed_to_other_hosts_and_has_no_names_there(lab: DockerLab) -> None:
    h1, h2 = lab.hosts
    for host in lab.hosts:
        host.start_docker(is_plain=True)
        host.import_image()
        host.network("front")
    h2.network("back", "--internal")
    far, closed = h1.container("far", "front"), h2.container("db", "back")
    web = h2.container("web", "front")
    h2.docker("network", "connect", "back", "web")
    answer(h2, "POST", "/v1/leases", '{"id": "setup"}')

    until("an ordinary network is open", lambda: pings(h1, "far", web), 60)
    until("its containers have names", lambda: web in dig(h1.enter, "web.weave.local"), 60)

    assert not pings(h1, "far", closed)
    assert not pings(h2, "db", far)
    assert h2.address("web", "back") not in dig(h1.enter, "web.weave.local")
    for name in "db", "setup":
        assert "NXDOMAIN" in dig(h1.enter, f"{name}.weave.local")


@pytest.mark.parametrize("lab", [1], indirect=True)
def test_containers_keep_dockers_former_server_and_a_network_without_a_way_is_named(
    lab: DockerLab, tmp_path: Path
) -> None:
    (host,) = lab.hosts
    libraries, company = build_lookers(tmp_path / "lookers"), "192.168.78.251"
    write(host, json.dumps({"dns": [company]}))
    assert does(host, "connect-docker")["dns"] == [SERVER]
    host.start_docker(is_plain=True)
    host.import_image()
    host.docker("network", "create", "plain")
    start(host, "--name", "db")

    def finds(network: str, name: str, times: int = 1) -> list[str]:
        script = "; ".join(f"/lookers/{library} {name}" for library in libraries for _ in range(times))
        options = "--rm", "--network", network, "-v", f"{tmp_path}/lookers:/lookers"
        return host.docker("run", *options, IMAGE, "sh", "-c", script).splitlines()

    until("db has its name", lambda: "NOERROR" in dig(host.enter, "db.weave.local"), 60)
    assert finds("bridge", "db", 15) == [host.address("db", "bridge")] * 30
    with upstream(f"{lab.prefix}-sw", company, tmp_path / "company", "203.0.113.7"):
        assert finds("bridge", OUTSIDE) == finds("plain", OUTSIDE) == ["203.0.113.7"] * 2
        assert finds("host", OUTSIDE) == [OUTSIDE_ADDRESS] * 2

    host.docker("network", "create", "-d", "macvlan", "-o", "parent=eth0", "--subnet", "203.0.113.0/24", "lan")
    until("status names the network", lambda: "network lan uses macvlan" in warnings(host), 60)
    done = does(host, "connect-docker")
    assert (done["dns"], "lan uses macvlan" in str(done["warnings"])) == ([SERVER, company], True)
    assert "macvlan" not in warnings(host)
