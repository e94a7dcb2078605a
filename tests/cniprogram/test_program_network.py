"""The networks that `ringipam cni install` writes, with the real main plugins, on two hosts."""

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from itertools import chain
from pathlib import Path
from typing import Any

import pytest

from ringipam.kernel.addresses import add_address
from ringipam.kernel.links import add_veth, index_of, set_up
from ringipam.kernel.namespaces import add_namespace, inside, remove_namespace
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import Route, put_route
from ringipam.model.address import parse_address, parse_cidr
from ringipam.runtimes.cni.program import installation

sys.path.insert(0, str(Path(__file__).parent.parent / "daemon"))

from process import Daemon

PLUGINS = Path("/usr/lib/cni")
SUBNETS = ("10.32.5.0/24", "fd00:32:0:5::/64")
SERVICE = "198.51.100.1"
PREFIX = f"rip{os.getpid()}"
LISTENING = 20_000 + os.getpid() % 20_000

pytestmark = [
    pytest.mark.root,
    pytest.mark.skipif(not (PLUGINS / "ptp").exists(), reason="needs the package containernetworking-plugins"),
]


def entering(namespace: str) -> list[str]:
    """The command prefix that runs a program in a network namespace."""
    return ["nsenter", f"--net=/run/netns/{namespace}", "--"]


def pings(namespace: str, address: str) -> bool:
    """Return whether an address answers soon. A new IPv6 address is not used for a second."""
    command = [*entering(namespace), "ping", "-c", "1", "-W", "1", address]
    return any(subprocess.run(command, capture_output=True, check=False).returncode == 0 for _ in range(5))


@pytest.fixture
def namespaces() -> Iterator[Callable[[str], str]]:
    """Creates network namespaces, and removes them afterwards."""
    made: list[str] = []

    def make(name: str) -> str:
        add_namespace(f"{PREFIX}{name}")
        made.append(f"{PREFIX}{name}")
        with inside(made[-1], Netlink) as netlink:
            set_up(netlink, "lo")
        return made[-1]

    yield make
    for name in made:
        remove_namespace(name)


class Host:
    """A host: a namespace, a daemon, and the program and network that were installed for it."""

    def __init__(self, namespace: str, daemon: Daemon, bin_dir: Path, network: dict[str, Any]) -> None:
        self.namespace = namespace
        self._daemon = daemon
        self._bin_dir = bin_dir
        self._plugin = {"cniVersion": network["cniVersion"], "name": network["name"], **network["plugins"][0]}

    def exec(self, command: str, container: str) -> dict[str, Any]:
        """Call the plugin as a runtime does, for a container whose namespace has the container's name."""
        env = {
            "CNI_COMMAND": command,
            "CNI_CONTAINERID": container,
            "CNI_NETNS": f"/var/run/netns/{container}",
            "CNI_IFNAME": "eth0",
            "CNI_PATH": f"{self._bin_dir}:{PLUGINS}",
            "PATH": os.environ["PATH"],
        }
        program = [*entering(self.namespace), str(PLUGINS / self._plugin["type"])]
        config = json.dumps(self._plugin).encode()
        done = subprocess.run(program, env=env, input=config, capture_output=True, check=False)
        assert done.returncode == 0, (done.stdout, done.stderr, self._daemon.log)
        return dict(json.loads(done.stdout)) if done.stdout else {}


@pytest.fixture
def hosts(
    tmp_path: Path, namespaces: Callable[[str], str], compiled: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Callable[..., list[Host]]]:
    """Creates two hosts of one ring, with a network of both families."""
    monkeypatch.setattr(installation, "COMPILED", compiled)
    with ExitStack() as stack:

        def make(*, routed: bool) -> list[Host]:
            made = []
            for number, init in ((1, ("--init", "consensus=1")), (2, ("--init", "observer", f"127.0.0.1:{LISTENING}"))):
                directory = tmp_path / f"h{number}"
                listen = f"127.0.0.1:{LISTENING if number == 1 else 0}"
                options = ("--iprange", "fd00:32::/48", "--listen", listen, *init)
                daemon = Daemon(directory, options=options, name=f"h{number}")
                stack.callback(daemon.kill)
                stack.enter_context(daemon.start()).prime()
                planned = installation.plan(
                    directory / "bin",
                    directory / "conf",
                    socket=daemon.socket,
                    cni_dir=daemon.data / "cni",
                    name="net",
                    subnets=SUBNETS,
                    routed=routed,
                )
                installation.carry_out(planned)
                assert planned.conflist is not None
                network = json.loads(planned.conflist.path.read_text())
                made.append(Host(namespaces(f"h{number}"), daemon, directory / "bin", network))
            return made

        yield make


def link(one: str, other: str, net: int) -> None:
    """Connect two namespaces: `one` gets the first address of a network, `other` the second."""
    name = f"link{net}"
    with inside(one, Netlink) as first, inside(other, Netlink) as second:
        add_veth(first, name, name, other)
        for number, netlink in enumerate((first, second), 1):
            set_up(netlink, name)
            add_address(netlink, name, f"192.0.{net}.{number}/24")
            add_address(netlink, name, f"2001:db8:{net}::{number}/64")


def join_bridges(one: Host, other: Host) -> None:
    """Connect the bridges that the plugin has created with a cable, as an operator does."""
    with inside(one.namespace, Netlink) as first, inside(other.namespace, Netlink) as second:
        add_veth(first, "cable", "cable", other.namespace)
        for netlink in (first, second):
            set_up(netlink, "cable", bridge="ringipam0")


def add_service(host: Host, address: str) -> None:
    """Translate `SERVICE` to a container, in the same way as kube-proxy."""
    for rule in (
        ("PREROUTING", "-d", SERVICE, "-j", "DNAT", "--to-destination", address),
        ("POSTROUTING", "-s", address, "-d", address, "-j", "MASQUERADE"),
    ):
        subprocess.run([*entering(host.namespace), "iptables", "-t", "nat", "-I", *rule], check=True)


@pytest.mark.long
@pytest.mark.parametrize("routed", [True, False])
def test_containers_of_two_hosts_reach_each_other_the_world_and_themselves_through_a_service(
    hosts: Callable[..., list[Host]], namespaces: Callable[[str], str], routed: bool
) -> None:
    first, second = hosts(routed=routed)
    world = namespaces("w")
    link(first.namespace, second.namespace, 2)
    link(first.namespace, world, 3)
    containers = {namespaces("c1"): first, namespaces("c2"): first, namespaces("c3"): second}

    results = [host.exec("ADD", container)["ips"] for container, host in containers.items()]

    addresses = [[one["address"].partition("/")[0] for one in ips] for ips in results]
    gateways = [[one["gateway"] for one in ips] for ips in results]
    assert gateways[0] == gateways[1]
    every = list(chain.from_iterable(addresses))
    assert len({*every, *gateways[0], *gateways[2]}) == 10, "each host has its own gateway of each family"
    if routed:  # as the daemon does with --routes direct
        for number, via in ((0, 1), (1, 1), (2, 2)):
            host = second if number < 2 else first
            with inside(host.namespace, Netlink) as netlink:
                for address, hop in zip(addresses[number], (f"192.0.2.{via}", f"2001:db8:2::{via}"), strict=True):
                    to = parse_cidr(f"{address}/{128 if ':' in address else 32}")
                    put_route(netlink, Route(to, index_of(netlink, "link2"), parse_address(hop)))
    else:
        join_bridges(first, second)
    add_service(first, addresses[0][0])

    for container, own in zip(containers, addresses, strict=True):
        for address in every:
            assert address in own or pings(container, address), (container, address)
    for host in (first, second):
        assert pings(host.namespace, addresses[2][0])
    c1, c2, _ = containers
    assert pings(c1, "192.0.3.2"), "the world, which knows no way back but to the host"
    assert pings(c1, SERVICE), "itself"
    assert pings(c2, SERVICE)
    for container, host in containers.items():
        host.exec("DEL", container)
