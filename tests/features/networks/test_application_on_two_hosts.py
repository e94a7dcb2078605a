"""The commands of docs/application.md, as they stand, on two hosts with systemd, Docker 28 and Compose.

The tests share the hosts, and each leaves the site and staging running.
"""

import json
import shutil
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from ipaddress import ip_address
from pathlib import Path

import pytest
from daemons import until
from debians import DOCKER_28, MARKS, OUTSIDE, Debian, Hosts, build_package, example, listing, two_hosts, type_example
from nginx_image import add_nginx_image

pytestmark = [
    pytest.mark.beyond_ci,
    *MARKS,
    pytest.mark.feature("setup", "routes", "dns"),
    pytest.mark.skipif(not shutil.which("nginx"), reason="needs nginx"),
]
PAGE = "docs/application.md"
WAIT_S = 90
TABLE = "inet ringipam-6783"
PLACES = {"web": 0, "app": 1, "db": 0}
"""Service → the index of its host."""
KNOCK = """
import contextlib, socket, sys, time
sender = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)
sender.setblocking(False)
for _ in range(60_000):
    for address in sys.argv[1:]:
        with contextlib.suppress(OSError):
            sender.sendto(bytes([8, 0, 0xF7, 0xFF, 0, 0, 0, 0]), (address, 0))
    time.sleep(0.02)
"""
"""Pings addresses 50 times a second, whether they answer or not."""


@pytest.fixture(scope="module")
def package(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build_package(tmp_path_factory.mktemp("dist"))


@pytest.fixture(scope="module", params=["direct", "tunnels"])
def hosts(request: pytest.FixtureRequest, package: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hosts]:
    with two_hosts(DOCKER_28, package, tmp_path_factory.mktemp("hosts")) as lan:
        hosts = host1, host2 = lan.hosts
        has_tunnels = request.param == "tunnels"
        if has_tunnels:
            lan.drop_foreign_addresses()

        def set_up(word: str) -> None:
            for index, line in example(PAGE, word):
                hosts[index].run(f"{line} --tunnels" if has_tunnels and line.startswith("ringipam setup") else line)

        set_up("setup --yes")
        host2.write("password", host1.run("cat /etc/ringipam/password"))
        set_up("setup host1")
        for host in hosts:
            host.add_image("docker")
            host.write("compose.yaml", listing(PAGE, "services:"))
        add_nginx_image(host1)
        host1.write("site.conf", listing(PAGE, "proxy_pass"))
        for word in "create production-front", "production up -d web", "create staging-front":
            type_example(hosts, PAGE, word)
        await_sites(hosts)
        yield hosts


def output(host: Debian, command: str) -> str:
    return host.run(f"{command} 2>&1 || true")


def await_sites(hosts: Hosts) -> None:
    for project, url in ("production", "http://host1/"), ("staging", "http://host1:8080/"):
        ((index, line),) = example(PAGE, url)
        ask = partial(output, hosts[index], f"timeout 5 {line}")
        until(f"{project} answers", lambda ask=ask, name=project: ask() == f"the data of {name}", WAIT_S)


def addresses(host: Debian, container: str) -> dict[str, str]:
    """Network → the container's address there."""
    networks = json.loads(host.run(f"docker inspect {container}"))[0]["NetworkSettings"]["Networks"]
    return {name: network["IPAddress"] for name, network in networks.items()}


def containers(hosts: Hosts, project: str) -> list[tuple[Debian, str]]:
    return [(hosts[index], f"{project}-{service}-1") for service, index in PLACES.items()]


def addresses_of(hosts: Hosts, project: str) -> set[str]:
    return {at for host, name in containers(hosts, project) for at in addresses(host, name).values()}


def counted(host: Debian, container: str, protocol: str, counter: str) -> int:
    """The kernel counts for each container, from before its first process."""
    names, values = host.run(f"docker exec {container} cat /proc/net/snmp | grep ^{protocol}:").splitlines()
    return int(values.split()[names.split().index(counter)])


def pings_received(hosts: Hosts, project: str) -> list[int]:
    return [counted(host, name, "Icmp", "InEchos") for host, name in containers(hosts, project)]


def serves(host: Debian, port: int = 80) -> bool:
    return output(host, f"timeout 5 busybox wget -qO- http://host1:{port}/") == "the data of production"


def test_after_a_redeploy_even_an_nginx_that_has_looked_app_up_only_once_serves_the_site(hosts: Hosts) -> None:
    host1, host2 = hosts
    host1.write("once.conf", "server { listen 80; location / { proxy_pass http://app; } }")
    options = "--network production-front -p 8081:80 -v /root/once.conf:/etc/nginx/conf.d/default.conf"
    host1.run(f"docker run -d --name once {options} nginx")
    until("that nginx serves the site", partial(serves, host2, 8081), WAIT_S)
    old_id = host2.run("docker inspect -f '{{.Id}}' production-app-1")
    old_addresses = addresses(host2, "production-app-1")

    type_example(hosts, PAGE, "--force-recreate")

    assert host2.run("docker inspect -f '{{.Id}}' production-app-1") != old_id
    assert addresses(host2, "production-app-1") == old_addresses
    until("that nginx serves the site again", partial(serves, host2, 8081), 10)
    await_sites(hosts)
    host1.run("docker rm -f once")


def test_two_replicas_share_the_requests_and_the_site_stays_up_while_each_is_redeployed(hosts: Hosts) -> None:
    host2 = hosts[1]
    ((_, redeploy),) = example(PAGE, "--force-recreate")

    def both_get_requests() -> bool:
        before = [counted(host, "production-app-1", "Tcp", "PassiveOpens") for host in hosts]
        assert all(serves(host2) for _ in range(10))
        after = [counted(host, "production-app-1", "Tcp", "PassiveOpens") for host in hosts]
        return after[0] > before[0] and after[1] > before[1]

    type_example(hosts, PAGE, "--no-recreate")
    until("both replicas get requests", both_get_requests, WAIT_S)
    for host in hosts:
        with ThreadPoolExecutor(1) as thread:
            redeploying = thread.submit(host.run, redeploy)
            while not redeploying.done():
                assert serves(host2)
            redeploying.result()
        until("both replicas get requests again", both_get_requests, WAIT_S)

    type_example(hosts, PAGE, "production rm")
    await_sites(hosts)


def test_a_stopped_db_of_staging_leads_nowhere(hosts: Hosts) -> None:
    (_, stop), (_, ask), (_, start) = example(PAGE, "staging stop")
    hosts[0].run(stop)
    until("the name is gone", lambda: "wget: bad address 'db'" in output(hosts[1], f"timeout 20 {ask}"), WAIT_S)
    hosts[0].run(start)
    await_sites(hosts)


def test_only_containers_of_one_network_meet_with_the_rules_of_docker_28(hosts: Hosts) -> None:
    host1, host2 = hosts
    assert host1.run("ps -o user= -p $(systemctl show --value -p MainPID ringipam)") == "ringipam"
    web, db = (addresses(host1, f"production-{name}-1").popitem()[1] for name in ("web", "db"))
    app = addresses(host2, "production-app-1")
    front, back = app["production-front"], app["production-back"]
    assert db in host1.run("nft list ruleset; iptables-save -t raw"), "Docker drops what does not come from the bridge"

    host1.run("docker network create ordinary; docker run -d --name stranger --network ordinary busybox sleep 1d")
    for host in hosts:
        host.run("docker run -d --name plain busybox sleep 1d")
    plain = addresses(host2, "plain")["bridge"]
    host1.run("mkdir -p /opt/cni/bin; ln -s /usr/lib/cni/ptp /usr/lib/cni/portmap /opt/cni/bin/")
    host1.run("ringipam setup --yes --cni; ip netns add pod")
    network = json.loads(host1.run("cat /etc/cni/net.d/*ringipam.conflist"))
    ptp = network["plugins"][0] | {"name": "front", "cniVersion": network["cniVersion"]}
    host1.write("ptp.json", json.dumps(ptp | {"ipam": ptp["ipam"] | {"pool": "production-front"}}))
    cni = (
        "CNI_CONTAINERID=pod CNI_NETNS=/run/netns/pod CNI_IFNAME=eth0 CNI_PATH=/opt/cni/bin /opt/cni/bin/ptp <ptp.json"
    )
    pod = json.loads(host1.run(f"CNI_COMMAND=ADD {cni}"))["ips"][0]["address"].partition("/")[0]

    sources = {
        "web": (host1, "docker exec production-web-1"),
        "app": (host2, "docker exec production-app-1"),
        "db": (host1, "docker exec production-db-1"),
        "pod": (host1, "ip netns exec pod"),
        "plain1": (host1, "docker exec plain"),
        "plain2": (host2, "docker exec plain"),
        "stranger": (host1, "docker exec stranger"),
        "host1": (host1, ""),
        "host2": (host2, ""),
    }

    def reaches(source: str, target: str) -> bool:
        host, inside = sources[source]
        command = "busybox wget -qO-" if target.startswith("http") else "ping -c 1 -W 1"
        return host.succeeds(f"timeout 10 {inside} {command} {target}")

    site = f"http://{host1.address}:8080/"
    opened = {
        "web": ("app", pod, OUTSIDE, site),
        "app": ("web", "db", "db.production-back.ringipam.internal", pod, OUTSIDE, site),
        "db": ("app",),
        "pod": (web, front, OUTSIDE),
        "plain1": (plain,),
        "stranger": (OUTSIDE,),
        "host1": (db, back),
        "host2": (db, web, pod),
    }
    closed = {
        "web": (db, back, plain),
        "app": (plain,),
        "db": (front, pod, OUTSIDE),
        "pod": (db, back),
        "plain2": (web, pod),
        "stranger": (front, pod),
    }
    for source, targets in opened.items():
        for target in targets:
            until(f"{source} reaches {target}", partial(reaches, source, target), WAIT_S)
    assert [(source, at) for source, targets in closed.items() for at in targets if reaches(source, at)] == []
    for source, name in ("web", "db"), ("web", "db.production-back.ringipam.internal"), ("stranger", "app"):
        host, inside = sources[source]
        assert "bad address" in output(host, f"{inside} ping -c 1 -w 1 {name}")
    assert "failed" not in host1.run("ringipam routes")

    host1.run(f"CNI_COMMAND=DEL {cni}; ip netns del pod; docker rm -f stranger plain")
    host2.run("docker rm -f plain")


def test_staging_reaches_production_at_no_moment_of_a_reboot_and_can_be_removed(hosts: Hosts) -> None:
    # After a reboot, a container can have one of the next addresses.
    known = addresses_of(hosts, "production") | addresses_of(hosts, "staging")
    targets = {str(ip_address(address) + step) for address in known for step in range(-3, 9)}
    for host in hosts:
        host.write("knock.py", KNOCK)
        python = "-v /usr:/usr:ro -v /lib:/lib:ro -v /lib64:/lib64:ro -v /root:/root:ro busybox /usr/bin/python3 -S"
        options = "--restart always --stop-signal KILL --network staging-front --network staging-back"
        host.run(f"docker run -d --name knock {options} {python} /root/knock.py {' '.join(targets)}")
        host.run("mkdir -p /etc/systemd/system/docker.service.d")
        note = f"[Service]\nExecStartPre=-/bin/sh -c 'nft list table {TABLE} > /run/before-docker'\n"
        host.machine.path("/etc/systemd/system/docker.service.d/note.conf").write_text(note)
    before = pings_received(hosts, "production")

    def check() -> None:
        await_sites(hosts)
        assert addresses_of(hosts, "production") <= targets
        assert [host.run("docker inspect -f '{{.State.Running}}' knock") for host in hosts] == ["true", "true"]
        least = max(pings_received(hosts, "staging")) + 100
        until("the pings reach staging", lambda: max(pings_received(hosts, "staging")) > least, WAIT_S)
        assert pings_received(hosts, "production") == before

    check()
    for number, host in enumerate(hosts):
        host.reboot()
        before = [0 if index == number else count for index, count in zip(PLACES.values(), before, strict=True)]
        check()
        assert host.run("grep -c 'chain zones' /run/before-docker") == "1"

    # Without the filter, the same pings arrive.
    for host in hosts:
        host.run("systemctl kill -s STOP --kill-whom main ringipam")
        host.run(f"nft delete table {TABLE}")
    until("the pings reach production", lambda: any(pings_received(hosts, "production")), WAIT_S)
    for host in hosts:
        host.run("systemctl kill -s CONT --kill-whom main ringipam; docker rm -f knock")

    type_example(hosts, PAGE, "network remove")
    assert "staging" not in hosts[0].run("ringipam network list")
    type_example(hosts, PAGE, "create staging-front")
    await_sites(hosts)
