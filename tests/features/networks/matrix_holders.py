"""A builder for each kind of holder. It states the holder's zones itself, and never asks the daemon for them."""

import json
import os
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from functools import partial
from itertools import count
from pathlib import Path

from daemons import until
from docker_boxes import IMAGE, Host, Pair, ringipam, run, view
from matrix_hosts import (
    ACME,
    BLUE,
    BOLT,
    GOLD,
    LAN,
    MALL,
    PLAIN,
    RANGES,
    RED,
    ROUTER,
    STRANGERS_MARK,
    VIRTUAL,
    WAIT_S,
    Place,
    call,
    shell,
    switch_of,
)
from pods import PLUGINS

from ringipam import Client, Lease
from ringipam.kernel.namespaces import NAMED
from ringipam.model.zones import HOST, MASQUERADED, Kind, Zone
from ringipam.runtimes.cni.program.installation import COMPILED

SHARED = "www"
"""The name that holders of many zones have. It is last in the alphabet, so no reverse look-up gives it."""
ENGINES = "podman", "docker"
THREADS = 12
_serial = count(1)


@dataclass(frozen=True, eq=False)
class Holder:
    name: str
    host: int
    """The number of its host, or 0 on the LAN."""
    namespace: Path
    addresses: dict[str, Zone]
    kind: str = ""
    reach: str = "hosts"
    has_name: bool = True
    has_shared_name: bool = False
    is_source: bool = True
    is_target: bool = True
    """False if no route of another host leads to its addresses."""

    @property
    def zones(self) -> set[Zone]:
        is_closed = self.reach != "hosts"
        return {zone.of_closed_guest() if is_closed else zone for zone in self.addresses.values()}

    def __repr__(self) -> str:
        return self.name


def zone_of(place: Place) -> Zone:
    return Zone(Kind.INSIDE, place.network, place.tenant)


def project_zone(project: str, place: Place | None) -> Zone:
    if place and place.network:
        return zone_of(place)
    return Zone(Kind.INSIDE, tenant=place.tenant if place else "", project=project, is_of_engine=True)


def new_namespace(host: Host, name: str) -> Path:
    """It ends with the host."""
    shell(host, f"ip netns add {name}; ip netns exec {name} sysctl -qw net.ipv6.conf.default.accept_dad=0")
    return host.path(f"/run/netns/{name}")


def namespace_of(host: Host, pid: str) -> Path:
    return host.path(f"/proc/{pid}/ns/net")


# ── containers of engines ────────────────────────────────────────────────────────────────────────


def docker(host: Host, name: str, *projects: str, place: Place | None = None) -> Holder:
    known = host.docker("network", "ls", "--format", "{{.Name}}").split()
    for project in sorted({*projects} - {*known}):
        host.network(project, *_docker_options(host, place))
    first, *further = projects
    host.docker("create", "--name", name, "--network", first, "--network-alias", SHARED, IMAGE, "sleep", "3600")
    for project in further:
        host.docker("network", "connect", "--alias", SHARED, project, name)
    pid, joined = _start_with_docker(host, name)
    addresses = {address: project_zone(project, place) for address, project in joined.items()}
    return Holder(name, host.number, namespace_of(host, pid), addresses, has_shared_name=True)


def _docker_options(host: Host, place: Place | None) -> tuple[str, ...]:
    if place is None:
        return ("--ipv6",)
    if place.network:
        return "--ipam-opt", f"pool={place.name}"
    return "--subnet", f"10.32.{place.number + host.number}.0/24"  # only in a network do hosts share a routed subnet


def ordinary_docker(host: Host, name: str) -> Holder:
    host.docker("network", "create", "--ipv6", "--subnet", "fd99::/64", "ordinary")
    host.docker("create", "--name", name, "--network", "ordinary", IMAGE, "sleep", "3600")
    pid, joined = _start_with_docker(host, name)
    addresses = dict.fromkeys(joined, MASQUERADED)
    return Holder(name, host.number, namespace_of(host, pid), addresses, has_name=False, is_target=False)


def _start_with_docker(host: Host, name: str) -> tuple[str, dict[str, str]]:
    """Return the container's process, and the network of each address."""
    host.docker("start", name)
    (found,) = json.loads(host.docker("inspect", name))
    joined = {}
    for project, endpoint in found["NetworkSettings"]["Networks"].items():
        for address in filter(None, (endpoint["IPAddress"], endpoint["GlobalIPv6Address"])):
            joined[address] = project
            _drop_as_docker_28(host, address, f"br-{endpoint['NetworkID'][:12]}")
    return str(found["State"]["Pid"]), joined


def _drop_as_docker_28(host: Host, address: str, bridge: str) -> None:
    """Docker 28 lets nothing in that does not come from the container's bridge. An older Docker gets its rules."""
    iptables = "ip6tables -w" if ":" in address else "iptables -w"
    for table, rule in ("raw", f"PREROUTING -d {address}"), ("filter", f"DOCKER -o {bridge}"):
        drop = f"{rule} ! -i {bridge} -j DROP"
        shell(host, f"{iptables} -t {table} -C {drop} || {iptables} -t {table} -A {drop}")


def podman(host: Host, name: str, project: str, place: Place | None = None) -> Holder:
    ringipam(host, "podman", "create", project, *(("--pool", place.name) if place else ("--ipv6",)))
    root = host.directory / name
    run("cp", "-a", str(host.lab.directory / "root"), str(root))
    options = f"--name {name} --network {project} --network-alias {SHARED} --cgroup-parent /{host.namespace}"
    shell(host, f"podman run -d {options} --rootfs {root} /bin/sleep 3600")
    (found,) = json.loads(shell(host, f"podman inspect {name}"))
    endpoint = found["NetworkSettings"]["Networks"][project]
    own = filter(None, (endpoint["IPAddress"], endpoint["GlobalIPv6Address"]))
    addresses = dict.fromkeys(own, project_zone(project, place))
    return Holder(name, host.number, namespace_of(host, found["State"]["Pid"]), addresses, has_shared_name=True)


# ── holders of single leases ─────────────────────────────────────────────────────────────────────


def pod(host: Host, name: str, place: Place) -> Holder:
    namespace = new_namespace(host, name)
    ipam = {
        "type": "ringipam",
        "ranges": [[{"subnet": subnet}] for subnet in place.subnets],
        "routes": [{"dst": "0.0.0.0/0"}, {"dst": "::/0"}],
    }
    network = {"cniVersion": "1.0.0", "name": place.name, "type": "ptp", "ipMasq": True, "ipam": ipam}
    variables = (
        *("CNI_COMMAND=ADD", f"CNI_CONTAINERID={name}", f"CNI_NETNS=/run/netns/{name}", "CNI_IFNAME=eth0"),
        *(f"CNI_ARGS=IgnoreUnknown=1;K8S_POD_NAME={name};K8S_POD_NAMESPACE=default", f"CNI_PATH={COMPILED.parent}"),
        *(f"RINGIPAM_SOCKET={host.socket}", f"RINGIPAM_CNI_DIR={host.directory / 'ringipam-cni'}"),
    )
    command = host.inside("env", *variables, os.fspath(PLUGINS / "ptp"))
    result = json.loads(run(*command, input_bytes=json.dumps(network).encode()))
    addresses = {entry["address"].partition("/")[0]: zone_of(place) for entry in result["ips"]}
    return Holder(f"{name}.default", host.number, namespace, addresses)


def guest(host: Host, name: str, place: Place, reach: str, prefix: str = "", families: int = 2) -> Holder:
    """A `prefix` makes it a machine or a user. Those and the guests with the default reach have the shared name."""
    namespace = new_namespace(host, name)
    is_shared = bool(prefix) or reach == "outside"
    labels = {"dns": SHARED} if is_shared else {}

    def allocate(client: Client) -> list[Lease]:
        pools = place.pools[:families]
        return [client.allocate(prefix + name, pool=pool, labels=labels, timeout=WAIT_S) for pool in pools]

    leases = call(host, allocate)
    call(host, lambda client: client.connect_guest(leases, netns=namespace, reach=reach))
    addresses = {str(lease.address): zone_of(place) for lease in leases}
    return Holder(name, host.number, namespace, addresses, reach=reach, has_shared_name=is_shared)


def self_wired(host: Host, name: str, place: Place) -> Holder:
    leases = call(host, lambda client: client.allocate_all(name, place.subnets, WAIT_S))
    addresses = {str(lease.address): zone_of(place) for lease in leases}
    return Holder(name, host.number, _wire(host, name, *addresses), addresses)


def claim(host: Host, name: str, place: Place) -> Holder:
    """Claims addresses that were free a moment ago, as engines have taken blocks of the pool."""
    free = call(host, lambda client: client.allocate_all(name, place.subnets, WAIT_S))
    call(host, lambda client: client.release(name))
    for lease in free:
        interface = f"{lease.address}/{lease.prefix_len}"
        call(host, lambda client, interface=interface: client.claim(name, interface, WAIT_S, {"dns": SHARED}))
    addresses = {str(lease.address): zone_of(place) for lease in free}
    return Holder(name, host.number, _wire(host, name, *addresses), addresses, has_shared_name=True)


def _wire(
    host: Host, name: str, four: str, six: str, gateway: str = "169.254.1.1/32", masquerades: tuple[str, str] = LAN
) -> Path:
    """Connect a namespace as an administrator would: by a veth, with rules of its own beside the policy DROP."""
    namespace = new_namespace(host, name)
    link = f"vethw{next(_serial)}"
    script = f"""
        ip link add {link} up type veth peer eth0 netns {name}
        ip address add {gateway} dev {link}
        ip address add fe80::1/64 dev {link} nodad
        ip route add {four} dev {link}
        ip route add {six} dev {link}
        ip -n {name} link set eth0 up
        ip -n {name} address add {four} dev eth0
        ip -n {name} address add {six} dev eth0 nodad
        ip -n {name} route add default via {gateway.partition("/")[0]} dev eth0 onlink
        ip -n {name} route add default via fe80::1 dev eth0
    """
    families = zip(("iptables", "ip6tables"), (four, six), RANGES, masquerades, strict=True)
    for iptables, address, containers, targets in families:
        script += f"""
            {iptables} -w -A FORWARD -i {link} -j ACCEPT
            {iptables} -w -A FORWARD -o {link} -s {containers} -j ACCEPT
            {iptables} -w -A FORWARD -o {link} -m conntrack --ctstate ESTABLISHED -j ACCEPT
            {iptables} -w -t nat -A POSTROUTING -s {address} -d {targets} -j MASQUERADE
        """
    shell(host, script)
    return namespace


# ── hosts, and what is outside ───────────────────────────────────────────────────────────────────


def host_itself(host: Host, name: str) -> Holder:
    addresses = dict.fromkeys((f"192.168.78.{host.number}", f"fd78::{host.number}"), HOST)
    return Holder(name, host.number, NAMED / host.namespace, addresses, has_name=False)


def rootless(host: Host, name: str) -> Holder:
    """slirp4netns and pasta send through sockets of the host, as a container with `--network host` does."""
    host.docker("run", "-d", "--name", name, "--network", "host", IMAGE, "sleep", "3600")
    namespace = namespace_of(host, host.docker("inspect", "-f", "{{.State.Pid}}", name))
    return replace(host_itself(host, name), namespace=namespace, is_target=False)


def vpn_client(host: Host, name: str) -> Holder:
    addresses = dict.fromkeys(("172.30.0.2", "fd98::2"), MASQUERADED)
    namespace = _wire(host, name, *addresses, gateway="172.30.0.1/24", masquerades=("0.0.0.0/0", "::/0"))
    return Holder(name, host.number, namespace, addresses, has_name=False, is_target=False)


def stranger(host: Host, name: str) -> Holder:
    addresses = dict.fromkeys(ROUTER, Zone(Kind.OUTSIDE, is_foreign=True))
    return Holder(name, 0, NAMED / switch_of(host), addresses, has_name=False)


def device(host: Host, name: str) -> Holder:
    lease = call(host, lambda client: client.allocate(f"machine:{name}", pool="devices", timeout=WAIT_S))
    run("ip", "-n", switch_of(host), "address", "add", f"{lease.address}/32", "dev", "br0")
    addresses = {str(lease.address): Zone(Kind.OUTSIDE, tenant=BOLT.tenant)}
    return Holder(name, 0, NAMED / switch_of(host), addresses, is_source=False)


def virtual(host: Host, name: str) -> Holder:
    return Holder("virtual", host.number, NAMED / host.namespace, {VIRTUAL: Zone(Kind.OUTSIDE)}, is_source=False)


def spare(host: Host, name: str) -> Holder:
    def standing_by() -> list[str]:
        return [lease["address"] for lease in view(host, "leases")["leases"] if lease["class"] == "spare"]

    address, *_ = until(f"{host.name} has a spare address", standing_by, WAIT_S)
    addresses = {address: Zone(Kind.OUTSIDE)}
    return Holder(name, host.number, NAMED / host.namespace, addresses, has_name=False, is_source=False)


# ── the cast ─────────────────────────────────────────────────────────────────────────────────────

type Builder = Callable[[Host, str], Holder]
BOTH, FIRST, SECOND = (1, 2), (1,), (2,)


def _in_places(builder: Callable[..., Holder], **hosts: tuple[int, ...]) -> dict[str, tuple[Builder, tuple[int, ...]]]:
    places = {place.name: place for place in (PLAIN, ACME, BOLT, RED, BLUE, GOLD)}
    return {name: (partial(builder, place=places[name]), numbers) for name, numbers in hosts.items()}


def _of_engine(builder: Callable[..., Holder], *projects: str, place: Place | None = None) -> Builder:
    return lambda host, name: builder(host, name, *projects, place=place)


BUILDERS: dict[str, dict[str, tuple[Builder, tuple[int, ...]]]] = {
    "podman": {
        "shop": (_of_engine(podman, "shop"), BOTH),
        "wiki": (_of_engine(podman, "wiki"), BOTH),
        "bolt": (_of_engine(podman, "forge", place=BOLT), BOTH),
        "blue": (_of_engine(podman, "blue", place=BLUE), BOTH),
    },
    "docker": {
        "shop": (_of_engine(docker, "shop"), BOTH),
        "blog": (_of_engine(docker, "blog"), BOTH),
        "both": (_of_engine(docker, "shop", "blog"), SECOND),
        "acme": (_of_engine(docker, "mall", place=MALL), BOTH),
        "red": (_of_engine(docker, "red", place=RED), BOTH),
        "gold": (_of_engine(docker, "gold", place=GOLD), FIRST),
    },
    "pod": _in_places(pod, plain=BOTH, acme=BOTH, bolt=FIRST, red=BOTH, blue=SECOND, gold=SECOND),
    "guest-outside": _in_places(partial(guest, reach="outside"), plain=BOTH, acme=BOTH, red=BOTH, gold=FIRST),
    "guest-hosts": _in_places(partial(guest, reach="hosts"), plain=BOTH, bolt=SECOND, blue=FIRST, gold=SECOND),
    "guest-network": _in_places(partial(guest, reach="network"), plain=FIRST, acme=SECOND, red=SECOND, gold=FIRST),
    "self-wired": _in_places(self_wired, plain=SECOND, acme=FIRST, red=FIRST, gold=SECOND),
    "claim": _in_places(claim, plain=FIRST, bolt=SECOND, blue=SECOND, gold=FIRST),
    "machine": _in_places(
        partial(guest, reach="hosts", prefix="machine:"), plain=SECOND, acme=FIRST, red=SECOND, gold=FIRST
    ),
    "user": _in_places(
        partial(guest, reach="hosts", prefix="user:"), plain=FIRST, bolt=SECOND, blue=FIRST, gold=SECOND
    ),
    "device": {"bolt": (device, FIRST)},
    "stranger": {"": (stranger, FIRST)},
    "group": {"": (virtual, FIRST)},
    "spare": {"": (spare, BOTH)},
    "host": {"": (host_itself, BOTH)},
    "rootless": {"": (rootless, SECOND)},
    "ordinary-docker": {"": (ordinary_docker, BOTH)},
    "vpn-client": {"": (vpn_client, BOTH)},
}
"""Kind → a word for its zone → the builder, and the hosts that get such a holder."""


def build(host: Host, kind: str, word: str, builder: Builder) -> Holder:
    name = "-".join(filter(None, (kind, word, host.name)))
    return replace(builder(host, name), kind=kind)


def build_all(hosts: Pair) -> list[Holder]:
    """The engines come first, as Podman needs whole blocks of the pools."""

    def build_kind(host: Host, kind: str) -> list[Holder]:
        wanted = {word: builder for word, (builder, numbers) in BUILDERS[kind].items() if host.number in numbers}
        return [build(host, kind, word, builder) for word, builder in wanted.items()]

    holders = []
    for kinds in ENGINES, [kind for kind in BUILDERS if kind not in ENGINES]:
        with ThreadPoolExecutor(THREADS) as threads:
            building = [threads.submit(build_kind, host, kind) for kind in kinds for host in hosts]
        for built in building:
            holders += built.result()
    return holders


def route_the_stranger(hosts: Pair, holders: Iterable[Holder]) -> None:
    """Give the router routes to all containers, which only the stranger's own datagrams take."""
    routes = []
    for holder in holders:
        for address, zone in holder.addresses.items():
            if zone.kind is Kind.INSIDE or address == VIRTUAL:
                via = f"fd78::{holder.host}" if ":" in address else f"192.168.78.{holder.host}"
                routes.append(f"route replace {address} via {via} table {STRANGERS_MARK}\n")
    run("ip", "-n", switch_of(hosts[0]), "-batch", "-", input_bytes="".join(routes).encode())
