"""Names on two clean hosts with systemd, systemd-resolved, Docker 28, and Podman 5 with aardvark-dns (docs/dns.md)."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest
from debians import MARKS, ROUTER, Debian, Lan, System, build_package, two_hosts
from lab import entering
from support.lookers import COMPILERS, build_lookers

from packages.machine import next_release

sys.path.insert(0, str(Path(__file__).parents[1] / "releases"))

from daemons import until

pytestmark = [pytest.mark.beyond_ci, *MARKS, pytest.mark.feature("setup", "routes", "dns", "podman", "networks")]
BOTH_ENGINES = System(
    "forky", ("docker.io", "docker-cli", "podman", "aardvark-dns", "nftables", "iproute2", "systemd-resolved")
)
OUTSIDE, OUTSIDE_ADDRESS = "www.example.org", "203.0.113.80"
OF_THE_VPN, VPN_ADDRESS = "git.corp.test", "203.0.113.7"
CONTAINERS = [(0, "docker", "d1"), (0, "podman", "p1"), (1, "docker", "d2"), (1, "podman", "p2")]
LOOKING = """
for _ in $(busybox seq 3000); do
    for name in {names}; do /srv/glibc $name & /srv/musl $name & done
    busybox usleep 100000
    test -e /srv/stop && break
done
wait; echo done
"""
"""Each look-up is a process of its own, so that one that waits does not hold up the next."""


@contextmanager
def name_server(namespace: str, record: str) -> Iterator[None]:
    options = "--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts", "--address=/#/", "--local=/#/"
    command = *entering(namespace), "dnsmasq", *options, f"--host-record={record}"
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as server:
        try:
            yield
        finally:
            server.kill()


@pytest.fixture(scope="module")
def package(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build_package(tmp_path_factory.mktemp("dist"))


@pytest.fixture
def lan(package: Path, tmp_path: Path) -> Iterator[Lan]:
    with two_hosts(BOTH_ENGINES, package, tmp_path) as lan, name_server(lan.switch, f"{OUTSIDE},{OUTSIDE_ADDRESS}"):
        lookers = build_lookers(tmp_path / "lookers")
        for host in lan.hosts:
            host.run("ln -sf /run/systemd/resolve/stub-resolv.conf /etc/resolv.conf; systemctl start systemd-resolved")
            host.run(f"resolvectl dns eth0 {ROUTER}; echo 127.0.1.1 {host.name}.example.net >> /etc/hosts")
            host.run("printf '[containers]\\npids_limit = 0\\n' > /etc/containers/containers.conf")
            host.run("apt-get install -y ./dist/*.deb")
            for program in lookers.values():
                host.machine.receive(program)
        yield lan


def set_up(host: Debian, command: str, *first: tuple[str, str]) -> None:
    """Choose DNS, and give all other questions their default answers."""
    terminal = host.type(command)
    questions = "containerd has no", "read Docker's API", "read Podman's API", "a plain `docker run`", "Serve a page"
    for question, answer in (*first, *((one, "") for one in questions), ("continue?", "y"), ("Write this into", "")):
        terminal.answer(question, answer)
    assert terminal.end() == 0, terminal.screen


def finds(host: Debian, engine: str, container: str, name: str) -> set[str]:
    return {host.run(f"{engine} exec {container} /srv/{library} {name}") for library in COMPILERS}


def test_after_a_trial_and_setup_both_engines_find_all_names_also_during_an_upgrade(
    lan: Lan, package: Path, tmp_path: Path
) -> None:
    hosts = host1, host2 = lan.hosts
    set_up(host1, "ringipam setup --dns --iprange 10.32.0.0/12", ("Other hosts", ""), ("tunnels", "n"))
    host2.machine.path("/root/password").write_text(host1.run("cat /etc/ringipam/password"))
    join = "ringipam setup host1 --dns --password-file password"
    host2.run("ringipam launch --dns --iprange 10.1.0.1/16 >log 2>&1 & ringipam dns connect-docker --yes")
    host2.run("systemctl restart docker")
    host2.run(f"set +e; {host2.fails(f'{join} --yes').partition('clear it with: ')[2]}")
    set_up(host2, join)

    host1.run("resolvectl domain eth0 example.org")
    for host in hosts:
        host.run("systemctl reset-failed; systemctl restart docker; ringipam podman create web")
        host.add_image("docker")
        host.add_image("podman")
    addresses = {OUTSIDE: OUTSIDE_ADDRESS}
    for index, engine, name in CONTAINERS:
        # host2 has `search .`, which Podman copies and musl 1.2.3 cannot use.
        network = "--network web" + " --dns-search ringipam.internal" * index if engine == "podman" else ""
        hosts[index].run(f"{engine} run -d --name {name} {network} -v /srv:/srv busybox sleep 1d")
        addresses[name] = hosts[index].run(f"{engine} exec {name} hostname -i")
    for index, engine, name in CONTAINERS:
        for other, address in addresses.items():
            found = partial(finds, hosts[index], engine, name, other)
            until(f"{name} finds {other}", lambda found=found, address=address: found() == {address}, 60)
    assert host1.warnings() == host2.warnings() == []
    assert OUTSIDE_ADDRESS in host1.run(f"docker run --rm --network host -v /srv:/srv busybox /srv/musl {OUTSIDE}")

    assert "127.0.1.1" not in str(finds(host1, "docker", "d1", "host1.example.net"))
    vpn = lan.add_device(53)
    with name_server(vpn.namespace, f"{OF_THE_VPN},{VPN_ADDRESS}"):
        host1.run("ip link add vpn link eth0 type macvlan; ip address add 192.168.77.101/32 dev vpn")
        host1.run(f"ip link set vpn up; ip route add {vpn.address} dev vpn")
        host1.run(f"resolvectl dns vpn {vpn.address}; resolvectl domain vpn '~corp.test'")
        until("split DNS works", lambda: finds(host1, "docker", "d1", OF_THE_VPN) == {VPN_ADDRESS})
        host1.run("ip link del vpn")

    for engine, name, others in ("docker", "d1", "p1 d2"), ("podman", "p1", "d1 p2"):
        host1.machine.path(f"/srv/{name}.sh").write_text(LOOKING.format(names=f"{others} {OUTSIDE}"))
        host1.run(f"{engine} exec -d {name} sh -c 'sh /srv/{name}.sh >> /srv/{name}.log 2>&1'")
    newer = next_release(package, tmp_path)
    for host in hosts:
        before = host.run("systemctl show --value -p MainPID ringipam; cat /etc/docker/daemon.json").split("\n", 1)
        host.run(f"apt-get install -y {host.machine.receive(newer)}; sleep 5")
        after = host.run("systemctl show --value -p MainPID ringipam; cat /etc/docker/daemon.json").split("\n", 1)
        assert (before[0] != after[0], before[1]) == (True, after[1])
    host1.run("touch /srv/stop")
    for log in (host1.machine.path(f"/srv/{name}.log") for name in ("d1", "p1")):
        until("the look-ups end", lambda log=log: log.read_text().endswith("done\n"))
        assert len(lines := log.read_text().splitlines()) > 100
        assert set(lines) - set(addresses.values()) == {"done"}

    host1.run("systemctl stop ringipam; docker exec d1 /srv/musl d2")
    assert (host1.succeeds("systemctl is-active ringipam"), "53.53:53" in host1.run("ss -lntu")) == (False, False)
    host2.run("podman rm -f -t 0 p2; ringipam podman remove web; docker rm -f d2; systemctl reset-failed")
    host2.run("ringipam dns disconnect-docker --yes || systemctl restart docker; ringipam dns disconnect-docker --yes")
    host2.run("ringipam uninstall --yes --delete-data --no-leave --drop-leases")
    host1.run("apt-get purge -y ringipam")
    for host in hosts:
        assert host.run("find /etc/systemd/system /run -maxdepth 1 -name 'ringipam*'") == ""


def test_an_earlier_podman_network_gets_the_server(lan: Lan) -> None:
    host, _ = lan.hosts
    host.run("ringipam setup --yes; ringipam podman create web; ringipam setup --yes --dns")
    until("status names the API", lambda: "--read-podman-api" in str(host.warnings()))
    advice = host.run("ringipam setup --yes --read-podman-api; ringipam podman create web")
    assert "169.254.53.53" not in host.run("podman network inspect web")
    host.run(advice.split("run `")[-1].partition("`")[0])
    assert "169.254.53.53" in host.run("podman network inspect web")
    assert "--dns 169.254.53.53" in host.run("ringipam network create shop; ringipam podman create shop --pool shop")
