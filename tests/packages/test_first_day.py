"""The commands of the README and of the first pages, as they stand, on two clean hosts.

The hosts have Debian 12 with Docker 20, Debian 13 with Podman 5, or Debian testing with Docker 28 and containerd 2.
"""

import re
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest
from daemons import until
from debians import (
    DOCKER_20,
    DOCKER_28,
    DOCKER_QUESTIONS,
    MARKS,
    OUTSIDE,
    PODMAN_5,
    Debian,
    Hosts,
    Lan,
    System,
    build_package,
    install,
    listing,
    two_hosts,
    type_example,
)

from packages.tools import ROOT

pytestmark = [pytest.mark.beyond_ci, *MARKS, pytest.mark.feature("setup", "routes")]
Make = Callable[[System], Lan]
SHOWN = "10.32.1.2"
"""The address of `c1` in the README."""
DOCKER_PAGE, LAN_PAGE = "docs/docker.md", "docs/lan-addresses.md"
SERVE = "busybox httpd -f -p 80 -h /etc"
"""The image and the command of a container that serves /hostname."""
LEFT_OVER = """
{ ip link; nft list ruleset; iptables-save; ip6tables-save; } 2>&1 | grep -i ringipam || true
pgrep -l wireguard-go || true; find /etc/systemd/system -name 'ringipam*'
"""


@pytest.fixture(scope="module")
def package(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build_package(tmp_path_factory.mktemp("dist"))


@pytest.fixture
def make(package: Path, tmp_path: Path) -> Iterator[Make]:
    with ExitStack() as stack:
        yield lambda system: stack.enter_context(two_hosts(system, package, tmp_path))


def set_up(hosts: Hosts, *questions: str, page: str = "README.md", tunnels: bool = False) -> None:
    for screen in install(hosts, *questions, page=page, tunnels=tunnels):
        assert "warning" not in screen


def run_example(hosts: Hosts, engine: str, page: str = "README.md") -> None:
    for host in hosts:
        host.add_image(engine)
    printed = type_example(hosts, page, f"{engine} run")
    assert SHOWN in printed
    assert re.search("[23] packets received", printed[-1])  # the route of a new subnet takes up to half a second


def ping(host: Debian, engine: str, network: str, address: str) -> None:
    host.run(f"{engine} run --rm --network {network} --cap-add NET_RAW busybox ping -c 1 -w 20 {address}")


def address_of(host: Debian, container: str, network: str) -> str:
    return host.run(f"docker inspect -f '{{{{.NetworkSettings.Networks.{network}.IPAddress}}}}' {container}")


def fetch(address: str, port: int = 80) -> str:
    """Return a command that succeeds if the container with `SERVE` answers."""
    return f"busybox timeout 3 busybox wget -Y off -q -O - http://{address}:{port}/hostname"


@pytest.mark.parametrize("system", [DOCKER_20, DOCKER_28], ids=["docker_20", "docker_28"])
def test_the_readme_with_docker(make: Make, system: System) -> None:
    hosts = host1, host2 = make(system).hosts

    set_up(hosts, *DOCKER_QUESTIONS)
    run_example(hosts, "docker")
    for network in "web", "bridge":
        ping(host2, "docker", network, OUTSIDE)
    assert host1.run("ps -o user= -p $(systemctl show --value -p MainPID ringipam)") == "ringipam"

    # Docker starts the container at the boot. No other host can be reached then.
    host1.run("docker update --restart always c1")
    host2.power_off()
    host1.reboot()
    assert host1.run("docker exec c1 hostname -i").startswith("10.32.1.")
    ready = host1.run("systemctl show --value -p ActiveEnterTimestampMonotonic ringipam")
    for runtime in "containerd", "docker":
        assert int(host1.run(f"systemctl show --value -p InactiveExitTimestampMonotonic {runtime}")) >= int(ready)
    host1.run("docker network create --ipam-driver ringipam db; docker network rm db")
    host1.run("ringipam setup --yes --read-docker-api")
    until("the daemon has read the API", host1.machine.path("/var/lib/ringipam/docker-engine").exists)
    host2.boot()
    host2.wait_for_routes()
    ping(host2, "docker", "web", host1.run("docker exec c1 hostname -i"))

    host2.run("docker network rm web; ringipam uninstall --yes --delete-data")
    assert host2.run("find /etc/ringipam /etc/docker -name '*ringipam?*'; id -nG ringipam") == "ringipam"
    ping(host2, "docker", "bridge", OUTSIDE)
    host1.run("apt-get purge -y ringipam")
    assert host1.run("find /etc -name '*ringipam*'; id -nG ringipam") == "ringipam"


@pytest.mark.feature("dns")
def test_the_readme_in_a_cloud_with_docker_28(make: Make) -> None:
    lan = make(DOCKER_28)
    hosts = host1, host2 = lan.hosts
    lan.drop_foreign_addresses()
    host1.run("mkdir -m 700 /run/wireguard; touch /run/wireguard/other.sock")  # of another user of wireguard-go

    set_up(hosts, *DOCKER_QUESTIONS, tunnels=True)
    assert host1.run("stat -c '%U %a' /run/wireguard; ls /run/wireguard") == "root 700\nother.sock"
    run_example(hosts, "docker")

    host1.run("docker update --restart always c1")
    for host in hosts:
        host.run("ringipam setup --yes --dns --read-docker-api --docker-bridge; systemctl restart docker")
    host2.run("docker run -d --restart always --name c2 --network web busybox sleep 1d")
    host2.run("docker run -d --restart always --name plain -h shell.ringipam.internal busybox sleep 1d")
    host1.run("docker run -d --restart always --name plain busybox sleep 1d")

    def check_names() -> None:
        for host, source, name in (host2, "c2", "c1"), (host1, "c1", "c2"), (host1, "plain", "shell"):
            command = f"docker exec {source} ping -c 1 -w 2 -s 1300 {name}.ringipam.internal"
            until(f"{source} reaches {name}", partial(host.succeeds, command), 60)

    check_names()
    for host in hosts:
        host.reboot()
        check_names()
    ping(host2, "docker", "web", OUTSIDE)
    assert host1.run("ps -o user= -p $(systemctl show --value -p MainPID ringipam)") == "ringipam"
    # A dial that has failed while the other host was off can stay among the warnings.
    assert [text for host in hosts for text in host.warnings() if not text.startswith("cannot reach")] == []

    host2.run("docker rm -f c2 plain; docker network rm web")
    assert "restart Docker" in host2.fails("ringipam dns disconnect-docker --yes")
    host2.run("systemctl restart docker; ringipam dns disconnect-docker --yes")
    host2.run("ringipam uninstall --yes --delete-data")
    assert host2.run(LEFT_OVER) == ""
    assert host2.run("systemctl show --value -p DropInPaths ringipam") == ""
    host1.run("apt-get purge -y ringipam")
    assert host1.run(LEFT_OVER) == ""


@pytest.mark.feature("podman")
def test_the_first_containers_with_podman_5(make: Make) -> None:
    hosts = host1, host2 = make(PODMAN_5).hosts
    for host in hosts:  # the machine of the test may keep the controller `pids` in cgroup v1
        host.run("printf '[containers]\\npids_limit = 0\\n' > /etc/containers/containers.conf")

    set_up(hosts, "by name (DNS)", "Serve a page")
    run_example(hosts, "podman", "docs/runtimes.md")
    for network in "web", "podman":
        ping(host2, "podman", network, OUTSIDE)
    assert host2.warnings() == []

    # The other host's container sees the address of this one.
    host1.run("podman exec -d c1 sh -c 'httpd -f -vv -p 80 2>/tmp/log'")
    fetch = f"hostname -i; until wget -q -O - http://{SHOWN}/etc/hostname >/dev/null; do sleep 1; done"
    address = host2.run(f"podman run --rm --network web busybox timeout 20 sh -c '{fetch}'")
    assert f"{address}]" in host1.run("podman exec c1 cat /tmp/log")

    host2.reboot()
    host2.wait_for_routes()
    ping(host2, "podman", "web", SHOWN)
    assert "ringipam podman remove web" in host2.fails("ringipam uninstall --yes --drop-leases")
    host2.run("podman network rm web; ringipam podman remove web; ringipam podman create web")
    host2.run("ringipam podman remove web; systemctl stop ringipam")
    ping(host2, "podman", "podman", OUTSIDE)
    host2.run("systemctl start ringipam; ringipam uninstall --yes --delete-data")
    ping(host2, "podman", "podman", OUTSIDE)


def test_compose_and_containerd_2_beside_docker_28(make: Make) -> None:
    hosts = host1, host2 = make(DOCKER_28).hosts
    set_up(hosts, *DOCKER_QUESTIONS)
    run_example(hosts, "docker")

    assert "user configured subnets" in host1.fails("docker run --rm --network web --ip 10.32.1.9 busybox echo")

    host1.write("shop.toml", listing(DOCKER_PAGE, "pool.shop"))
    host1.write("compose.yaml", listing(DOCKER_PAGE, "services:"))
    type_example(hosts, DOCKER_PAGE, "shop.toml")
    type_example(hosts, DOCKER_PAGE, "docker compose up")
    addresses = host1.run("docker compose exec -T app ip -4 -o addr")
    assert "10.32.200.10/24" in addresses
    assert "/28" in addresses
    assert host1.warnings() == []

    host2.write("compose.yaml", (ROOT / "docs/examples/compose.yaml").read_text())
    host2.run("docker compose up -d")
    until("web answers", lambda: host2.succeeds(f"docker compose exec -T client {fetch('web')}"))
    host2.run(f"docker compose exec -T client ping -c 1 -w 20 {host1.address}")

    host2.run("mkdir -p /opt/cni/bin; ln -s /usr/lib/cni/ptp /usr/lib/cni/portmap /opt/cni/bin/")
    host2.run("ringipam setup --yes --cni; mkdir rootfs; tar -C rootfs -xf /srv/busybox.tar")
    for number, address in enumerate((SHOWN, OUTSIDE)):  # the machine of the test may lack the controller `cpu`
        host2.run(f"ctr run --rm --cni --cpu-shares 0 --rootfs $PWD/rootfs d{number} /bin/ping -c 1 -w 20 {address}")


@pytest.mark.feature("networks")
def test_networks_of_docker_28_are_apart_without_access_to_its_api(make: Make) -> None:
    hosts = host1, host2 = make(DOCKER_28).hosts
    set_up(hosts, *DOCKER_QUESTIONS)
    run_example(hosts, "docker")
    assert host2.run("id -nG ringipam") == "ringipam"

    host2.run("docker network create --ipam-driver ringipam blog")
    for network in "blog", "bridge":
        assert "100% packet loss" in host2.fails(f"docker run --rm --network {network} busybox ping -c 1 -w 2 {SHOWN}")
    host2.run("docker run -d --name proxy --network blog --network web busybox sleep 1d")
    until("the proxy reaches c1", lambda: host2.succeeds(f"docker exec proxy ping -c 1 -w 1 {SHOWN}"))
    assert "web on host1" in host2.run("ringipam setup --yes 2>&1")
    assert host1.warnings() == host2.warnings() == []

    # Docker starts the container at the boot, while host1 cannot be reached.
    host2.run("docker run -d --restart always --name app --network blog busybox sleep 1d")
    host2.reboot()
    host2.wait_for_routes()
    ping(host2, "docker", "web", SHOWN)
    assert not host2.succeeds(f"docker exec app ping -c 1 -w 2 {SHOWN}")

    host2.run("systemctl stop docker; systemctl restart ringipam; sleep 3")
    assert not host2.succeeds("systemctl is-active docker"), "a question must not start Docker"
    host2.run("systemctl start docker; systemctl stop ringipam; test ! -e /run/ringipam-docker.sock")
    host2.run("systemctl start ringipam")

    host1.write("open.toml", listing(DOCKER_PAGE, "docker.networks"))
    type_example(hosts, DOCKER_PAGE, "open.toml")
    until("blog reaches web", lambda: host2.succeeds(f"docker exec app ping -c 1 -w 1 {SHOWN}"))


@pytest.mark.feature("dns")
def test_an_internal_network_of_docker_28_stays_closed(make: Make) -> None:
    hosts = host1, host2 = make(DOCKER_28).hosts
    set_up(hosts, *DOCKER_QUESTIONS)
    for host in hosts:
        host.run("ringipam setup --yes --dns --read-docker-api")
    run_example(hosts, "docker")

    host2.run("docker network create --ipam-driver ringipam --internal back")
    host2.run(f"docker run -d --name db --network back --cap-add NET_ADMIN {SERVE}")
    host2.run(f"docker create --name app --network web {SERVE}; docker network connect back app; docker start app")
    db, app = address_of(host2, "db", "back"), address_of(host2, "app", "web")
    # Docker 28 gives db no default route. Without one, db could not answer even if the firewall were open.
    gateway = host2.run("docker network inspect -f '{{(index .IPAM.Config 0).Gateway}}' back")
    host2.run(f"docker exec db ip route replace default via {gateway}")
    until("app reaches db", lambda: host2.succeeds(f"docker exec app {fetch(db)}"))
    until("c1 reaches app", lambda: host1.succeeds(f"docker exec c1 {fetch(app)}"))
    until("host1 knows app", lambda: app in host1.run("ringipam dns list").split())

    names = host1.run("ringipam dns list").split()
    opened = {
        "a container of host1 reaches db": host1.succeeds(f"docker exec c1 {fetch(db)}"),
        "host1 reaches db": host1.succeeds(fetch(db)),
        "db reaches a container of host1": host2.succeeds(f"docker exec db ping -c 1 -w 2 {SHOWN}"),
        "db reaches host1": host2.succeeds(f"docker exec db ping -c 1 -w 2 {host1.address}"),
        "host1 has the name of db": "db.ringipam.internal" in names,
        "host1 has the internal address of app": address_of(host2, "app", "back") in names,
    }
    assert [what for what, is_so in opened.items() if is_so] == []


def test_the_page_on_lan_addresses_with_docker_28(make: Make) -> None:
    lan = make(DOCKER_28)
    hosts = host1, host2 = lan.hosts
    laptop = lan.add_device(150)
    set_up(hosts, *DOCKER_QUESTIONS, page=LAN_PAGE)
    for host in hosts:
        host.add_image("docker")

    host1.write("lan.toml", listing(LAN_PAGE, "pool.lan"))
    type_example(hosts, LAN_PAGE, "range add")
    type_example(hosts, LAN_PAGE, "-d macvlan")
    *_, pinged, listed = type_example(hosts, LAN_PAGE, "--name c1")
    type_example(hosts, LAN_PAGE, "--ip ")

    c1, c2 = address_of(host1, "c1", "lan"), address_of(host2, "c2", "lan")
    assert c1 != c2
    assert f"bytes from {c1}:" in pinged
    assert {c1, c2} <= {f"192.168.77.{number}" for number in range(224, 254)}
    assert {c1, c2} <= set(re.findall(r"^(\S+)/24", listed, re.MULTILINE))
    for address in c1, c2, address_of(host2, "dns", "lan"):
        laptop.run(f"ping -c 1 -w 20 {address}")
    host1.run(f"docker exec c1 ping -c 1 -w 20 {OUTSIDE}")
    assert not host1.succeeds(f"ping -c 1 -w 2 {c1}")
    assert "in use on host2" in host1.fails(f"docker run --rm --network lan --ip {c2} busybox echo")
    assert "has no lease" in host1.fails(f"docker run --rm --network lan --ip {laptop.address} busybox echo")


def test_a_range_that_is_the_lan_opens_no_port_of_docker_28(make: Make) -> None:
    lan = make(DOCKER_28)
    hosts = host1, host2 = lan.hosts
    printer, stranger = lan.add_device(150), lan.add_device(151)
    set_up(hosts, *DOCKER_QUESTIONS)
    run_example(hosts, "docker")
    host1.run(f"docker run -d --name db --network web {SERVE}")
    host1.run(f"docker run -d --name site --network web -p 8080:80 {SERVE}")
    host2.run("docker run -d --name far --network web busybox sleep 1d")
    db = address_of(host1, "db", "web")
    stranger.run(f"ip route add 10.32.0.0/12 via {host1.address}")

    def faults() -> list[str]:
        until("host2's container reaches db", lambda: host2.succeeds(f"docker exec far {fetch(db)}"))
        expected = {
            "host2 reaches a container": host2.succeeds(fetch(db)),
            "a published port is open": stranger.succeeds(fetch(host1.address, 8080)),
            "an unpublished port is closed": not stranger.succeeds(fetch(db)),
            # The printer has no route to containers, so it can answer only a host.
            "packets to the LAN are masqueraded": host1.succeeds(f"docker exec db ping -c 1 -w 3 {printer.address}"),
        }
        return [what for what, is_so in expected.items() if not is_so]

    assert faults() == []

    host1.write("lan.toml", listing(LAN_PAGE, "pool.lan"))
    for word in "range add", "-d macvlan":
        type_example(hosts, LAN_PAGE, word)
    for host in hosts:
        host.run("docker run -d --name on-lan --network lan busybox sleep 1d")
    assert faults() == []

    host1.run("systemctl restart ringipam")  # the daemon writes all its rules anew
    assert faults() == []
    assert "failed" not in host1.run("ringipam routes")
    assert host1.warnings() == host2.warnings() == []
