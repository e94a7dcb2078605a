"""Two hosts with Docker and Podman, a router without routes to containers, and an address plan with every zone."""

import os
import shutil
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import tomli_w
from daemons import answer, until
from docker_boxes import DockerLab, Host, Pair, ringipam, run, view
from lab import entering
from warm_process import PASSWORD

from ringipam import Client
from ringipam.kernel.namespaces import inside, processes

WAIT_S = 120
RANGES = "10.32.0.0/16", "fd00:32::/48"
LAN = "192.168.78.0/24", "fd78::/64"
ROUTER = "192.168.78.100", "fd78::100"
STRANGERS_MARK = 7
"""The mark of the packets that the router sends by its own routes to containers, and the number of their table."""
VIRTUAL = "10.32.8.200"
"""In a pool of a tenant, to which it does not belong."""
PODMAN_API = "/run/podman.sock"
CONTAINERS_CONF = """
[network]
network_backend = "netavark"
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
[containers]
default_ulimits = []
"""
STORAGE_CONF = '[storage]\ndriver = "vfs"\nrunroot = "/run/containers"\ngraphroot = "/var/lib/containers/storage"\n'


class Place(NamedTuple):
    """A pool of each family, and the labels that the plan gives them."""

    name: str
    number: int
    network: str = ""
    tenant: str = ""

    @property
    def subnets(self) -> tuple[str, str]:
        return f"10.32.{self.number}.0/22", f"fd00:32:0:{self.number}::/64"

    @property
    def pools(self) -> tuple[str, str]:
        return self.name, f"{self.name}6"


PLAIN = Place("plain", 4)
ACME = Place("acme", 8, tenant="acme")
BOLT = Place("bolt", 12, tenant="bolt")
RED = Place("red", 16, network="red")
BLUE = Place("blue", 20, network="blue")
GOLD = Place("gold", 24, network="gold", tenant="acme")
MALL = Place("mall", 28, tenant="acme")
"""For a Docker network, whose subnet has no other holders."""
PLACES = PLAIN, ACME, BOLT, RED, BLUE, GOLD, MALL
DEVICES, SPARES = "192.168.78.128/26", "192.168.78.192/26"


def plan_of(*places: Place) -> dict[str, Any]:
    plan: dict[str, Any] = {"pool": {}, "network": {}, "tenant": {}}
    for place in places:
        tags = {"hosts": ["ringipam.networks"]} if place.network else {}
        for pool, subnet in zip(place.pools, place.subnets, strict=True):
            plan["pool"][pool] = {"cidr": subnet, **tags}
        if place.network:
            plan["network"][place.network] = {"subnets": place.subnets}
        if place.tenant:
            plan["tenant"].setdefault(place.tenant, {"pools": []})["pools"] += place.pools
    return plan


def apply(host: Host, plan: dict[str, Any]) -> None:
    path = host.directory / "plan.toml"
    path.write_text(tomli_w.dumps(plan))
    ringipam(host, "apply", str(path), "--merge", "--yes")


def shell(host: Host, script: str) -> str:
    return run(*host.inside("sh", "-ec", script)).strip()


def call[T](host: Host, function: Callable[[Client], T]) -> T:
    """Use a client in the host's network namespace."""
    with Client(host.socket, timeout=WAIT_S) as client:
        return inside(host.namespace, partial(function, client))


def switch_of(host: Host) -> str:
    return f"{host.lab.prefix}-sw"


@contextmanager
def matrix_hosts() -> Iterator[Pair]:
    with ExitStack() as stack, DockerLab(2, RANGES[0]) as lab:
        hosts = h1, h2 = lab.hosts[0], lab.hosts[1]
        try:
            _prepare_the_router(switch_of(h1))
            for host in hosts:
                _prepare(host)
                stack.enter_context(subprocess.Popen(host.inside(*_podman_service()), stderr=subprocess.DEVNULL))
                host.start_ringipam(wait=False)
            for host in hosts:
                host.start_docker("--experimental", "--ip6tables", is_plain=True)
                host.import_image()
                shell(host, "iptables -P FORWARD DROP; ip6tables -P FORWARD DROP")
            await_ring(hosts)
            _apply_the_plan(hosts)
            yield h1, h2
        finally:
            for host in hosts:
                _end_wireguard(host)


def await_ring(hosts: Pair) -> None:
    h1, h2 = hosts
    for host in hosts:
        until(f"{host.name} answers", host.answers, WAIT_S)
    answer(h1, "POST", "/v1/prime", "{}")
    for host in hosts:
        until(f"{host.name} has met the other", lambda host=host: view(host, "status")["peers"]["alive"], WAIT_S)
    until("both know the whole ring", lambda: view(h1, "ring") == view(h2, "ring"), WAIT_S)


def _podman_service() -> list[str]:
    return ["podman", "system", "service", "--time", "0", f"unix://{PODMAN_API}"]


def _prepare_the_router(namespace: str) -> None:
    script = f"""
        ip link set lo up
        ip address add {ROUTER[0]}/24 dev br0
        ip address add {ROUTER[1]}/64 dev br0 nodad
        ip -4 rule add fwmark {STRANGERS_MARK} table {STRANGERS_MARK}
        ip -6 rule add fwmark {STRANGERS_MARK} table {STRANGERS_MARK}
    """
    run(*entering(namespace), "sh", "-ec", script)


def _prepare(host: Host) -> None:
    for name in "containers", "lib":
        (host.directory / name).mkdir()
    (host.directory / "containers/containers.conf").write_text(CONTAINERS_CONF)
    (host.directory / "containers/storage.conf").write_text(STORAGE_CONF)
    (host.directory / "resolv.conf").touch()
    script = f"""
        mount --bind {host.directory}/containers /etc/containers
        mount --bind {host.directory}/lib /var/lib
        mount --bind {host.directory}/resolv.conf /etc/resolv.conf
        mount -t tmpfs tmpfs /dev/shm
        sysctl -qw net.ipv6.conf.default.accept_dad=0 net.ipv6.conf.all.forwarding=1
        ip address add fd78::{host.number}/64 dev eth0 nodad
        ip route add default via {ROUTER[0]}
        ip route add default via {ROUTER[1]}
        podman info
    """
    shell(host, script)
    password = host.directory / "password"
    password.touch(0o600)
    password.write_text(PASSWORD)
    host.credentials = "--password-file", str(password)
    host.prelude = ""
    host.program = "env", f"PATH={_wrap_wireguard(host)}:{os.environ['PATH']}", *host.program
    host.options = "--iprange", RANGES[1], "--dns", "--watch", PODMAN_API, "--init", "seed=h1,h2"


def _wrap_wireguard(host: Host) -> Path:
    """Return a directory with a `wireguard-go` that has /proc/self. The host's /proc lacks the daemon's processes."""
    wrapper = host.directory / "bin/wireguard-go"
    wrapper.parent.mkdir()
    wrapper.write_text(f'#!/bin/sh\nexec unshare --mount-proc {shutil.which("wireguard-go")} "$@"\n')
    wrapper.chmod(0o755)
    return wrapper.parent


def _apply_the_plan(hosts: Pair) -> None:
    h1, h2 = hosts
    plan = plan_of(*PLACES)
    plan["pool"]["devices"] = {"cidr": DEVICES, "announce": ["arp"]}
    plan["pool"]["spares"] = {"cidr": SPARES, "announce": ["arp"], "standby": 1, "test": ROUTER[0]}
    plan["tenant"]["bolt"]["pools"].append("devices")
    plan["group"] = {"virtual": {"addresses": [f"{VIRTUAL}/32@eth0"], "prefer": "h1"}}
    ringipam(h1, "range", "add", "192.168.78.128/25", "--yes")
    apply(h1, plan)
    until("both hosts have the plan", lambda: view(h1, "plan")["plan"] == view(h2, "plan")["plan"], WAIT_S)


def _end_wireguard(host: Host) -> None:
    """`wireguard-go` outlasts its daemon, and is not among the processes that end with the host."""
    for pid in processes(host.namespace):
        with suppress(OSError), open(f"/proc/{pid}/comm") as name:
            if name.read().strip() == "wireguard-go":
                os.kill(pid, signal.SIGKILL)
