"""A guest reaches what `reach` says, and makes its host no router. The outside and its metadata are a namespace."""

import shlex
import signal
import socket
import struct
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

import pytest
from daemons import until, warnings
from guest_hosts import RANGES, GuestHost, Pods, reaches, shell, udp_in
from lab import RINGIPAM, Lab, entering

from ringipam.kernel.namespaces import inside

sys.path.insert(0, str(Path(__file__).parents[2] / "releases"))

from release import LATEST, Release

pytestmark = [
    pytest.mark.long,
    pytest.mark.root,
    pytest.mark.needs("nft", "ip", "ping", "dig"),
    pytest.mark.feature("routes", "dns"),
]
PORT = 8080
OUTSIDE = {"192.168.77.3", "fd77::3", "198.51.100.1"}
METADATA = {"169.254.169.254", "100.100.100.200", "168.63.129.16", "fd00:ec2::254"}
OWN_HOST = {"169.254.1.1", "192.168.77.1", "fd77::1"}
OTHER_HOST = {"192.168.77.2", "fd77::2", "172.21.0.2"}
"""The last one is that of its second card."""
UNPUBLISHED = "172.17.0.2"
"""A container on a bridge of the first host, as Docker makes them."""
CONNECT = """
import sys
from ringipam import Client

with Client(sys.argv[1]) as client:
    client.connect_guest(client.allocate("old-client"), netns=sys.argv[2], ports={8081: 80})
"""


def serving(namespace, port=PORT):
    """Return a socket that takes connections at all addresses of a namespace."""
    options = {"family": socket.AF_INET6, "dualstack_ipv6": True, "backlog": 1000}
    return inside(namespace, lambda: socket.create_server(("", port), **options))


def reached(namespace, addresses, port=PORT):
    """Return the addresses that take a connection."""

    def connects(address):
        with suppress(OSError), inside(namespace, lambda: socket.create_connection((address, port), 1.5)):
            return True
        return False

    with ThreadPoolExecutor(len(addresses)) as threads:
        return {
            address for address, is_open in zip(addresses, threads.map(connects, addresses), strict=True) if is_open
        }


def assert_reaches_only(namespace, wanted, closed):
    until(f"{namespace} reaches {wanted}", lambda: reached(namespace, wanted) == wanted)
    assert reached(namespace, closed) == set()


def start(host, holder, **options):
    """Return the leases and the namespace of a guest with both families."""
    leases = host.client.allocate_all(holder, RANGES)
    namespace = host.new_namespace()
    host.client.connect_guest(leases, netns=namespace, **options)
    return leases, namespace


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    """Two hosts, and their router. Everything serves `PORT`."""
    with Lab(tmp_path_factory.mktemp("reach"), 3, *RANGES, host_type=GuestHost) as lab, ExitStack() as stack:
        first, second, outside = lab.hosts
        for host in lab.hosts:
            host.sh(f"ip address add fd77::{host.number}/64 dev br0 nodad")
            stack.enter_context(serving(host.namespace))
        for address in {*METADATA, "198.51.100.1"}:
            outside.sh(f"ip address add {address} dev lo")
        outside.sh("ip route add 10.32.0.0/16 via 192.168.77.1; ip route add fd00:32::/64 via fd77::1")
        second.sh("ip link add eth1 up type veth; ip address add 172.21.0.2/24 dev eth1")
        first.sh("ip route add 172.21.0.0/24 via 192.168.77.2")
        first.sh("ip link add br-shop up type bridge; ip address add 172.17.0.1/16 dev br-shop")
        container = first.start_container(f"{UNPUBLISHED}/16", bridge="br-shop")
        shell(container, "ip route add default via 172.17.0.1")
        stack.enter_context(serving(container))
        for host, other in (first, second), (second, first):
            host.sh("ip route add default via 192.168.77.3; ip route add default via fd77::3")
            host.launch("--dns", "--dns-upstream", "192.168.77.3", "--docker-api", "none", other.endpoint, wait=False)
        for host in first, second:
            until(f"{host.name} answers", host.answers, 60)
        first.client.prime()
        yield lab


@pytest.fixture(scope="module")
def peers(lab):
    """The addresses of a guest on each host."""
    with ExitStack() as stack:
        found = set()
        for host in lab.hosts[:2]:
            leases, namespace = start(host, f"peer{host.number}")
            stack.enter_context(serving(namespace))
            found.update(str(lease.address) for lease in leases)
        until("the second card is known", lambda: "172.21.0.2" in lab.hosts[0].sh("nft list ruleset"))
        yield found


def test_a_guest_reaches_containers_and_the_outside_but_no_host_and_no_metadata(lab, peers):
    host = lab.hosts[0]
    _, namespace = start(host, "default")

    assert_reaches_only(namespace, peers | OUTSIDE, OWN_HOST | OTHER_HOST | METADATA | {UNPUBLISHED})
    assert reaches(namespace, "169.254.1.1")
    assert warnings(host) == ""


@pytest.mark.parametrize("reach", ["outside", "hosts"])
@pytest.mark.parametrize("target", ["198.51.100.1", "fd77::3"])
def test_an_invalid_packet_does_not_leave_with_the_address_of_its_guest(lab, peers, reach, target):
    """A reset for a connection that the host has forgotten is invalid, so it cannot be masqueraded."""
    host, _, outside = lab.hosts
    leases, namespace = start(host, f"late-{reach}-{len(target)}", reach=reach)
    family, ip = (socket.AF_INET6, "ip6") if ":" in target else (socket.AF_INET, "ip")
    own = next(lease.address for lease in leases if (":" in str(lease.address)) == (":" in target))
    watch = f"chain seen {{ type filter hook prerouting priority -400; {ip} saddr {own} counter; }}"
    outside.sh(f"nft 'table inet watch {{ {watch}; }}'")
    reset = struct.pack("!HHIIBBHHH", 40_000, PORT, 1, 0, 5 << 4, 0x04, 0, 0, 0)

    with inside(namespace, lambda: socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_TCP)) as raw:
        until("the way is open", lambda: reached(namespace, {target}))
        raw.sendto(reset, (target, 0))
        until("a later packet has arrived", lambda: reached(namespace, {target}))

    assert "counter packets 0 " in outside.sh("nft list table inet watch; nft delete table inet watch")


def test_a_guest_calls_no_engines_container_even_if_projects_are_open_or_the_subnet_is_not_told(lab, peers, tmp_path):
    first, second, _ = lab.hosts
    plan = tmp_path / "open.toml"
    plan.write_text("[docker.networks]\napart = false\n")
    first.cli("apply", str(plan), "--merge", "--yes")
    leases, closed = start(first, "beside-engines")
    _, trusted = start(first, "trusted-by-engines", reach="hosts")
    engines = (first, "podman:web", "podman1"), (second, "podman:web", "podman1"), (first, "by-hand", "docker0")
    containers = {}
    with ExitStack() as stack:
        stack.enter_context(serving(closed))
        for host, holder, bridge in engines:
            block = host.client.allocate(holder, RANGES[0], block=26).subnet
            stack.callback(host.client.release, holder)
            host.sh(f"ip link add {bridge} up type bridge; ip address add {block[1]}/26 dev {bridge}")
            stack.callback(host.sh, f"ip link del {bridge}")
            container = host.start_container(f"{block[2]}/26", bridge=bridge)
            shell(container, f"ip route add default via {block[1]}")
            stack.enter_context(serving(container))
            containers[str(block[2])] = container

        until("a trusted guest calls them", lambda: reached(trusted, list(containers)) == containers.keys())
        until("a closed guest calls none", lambda: not reached(closed, list(containers)))
        for container in containers.values():
            until("it calls the guest", partial(reached, container, [str(leases[0].address)]))


def test_with_hosts_a_guest_reaches_everything(lab, peers):
    _, namespace = start(lab.hosts[0], "trusted", reach="hosts")
    everything = peers | OUTSIDE | OWN_HOST | OTHER_HOST | METADATA | {UNPUBLISHED}

    until("it reaches everything", lambda: reached(namespace, everything) == everything)


def test_an_offline_guest_reaches_only_containers_and_none_of_its_questions_leaves_the_host(lab, peers):
    host, _, outside = lab.hosts
    _, offline = start(host, "offline", reach="network")
    _, online = start(host, "online")
    dig = "dig +short +tries=1 +time=1 @169.254.53.53"

    assert_reaches_only(offline, peers, OUTSIDE | OWN_HOST | OTHER_HOST | METADATA | {UNPUBLISHED})
    until("it finds a container", lambda: shell(offline, f"{dig} peer2.ringipam.internal || true").strip() in peers)
    with udp_in(outside.namespace, outside.address, 53) as upstream:
        shell(offline, f"{dig} secret.example || true; {dig} +tcp secret.example || true")
        with subprocess.Popen([*entering(online), *dig.split(), "public.example"], stdout=subprocess.DEVNULL):
            questions = iter(lambda: upstream.recv(512), None)
            assert b"public" in next(question for question in questions if b"example" in question)


def test_hosts_reach_a_guest_and_the_lan_does_so_only_if_the_guest_reaches_hosts(lab, peers):
    host, other, outside = lab.hosts
    (closed, _), closed_namespace = start(host, "closed")
    (trusted, _), trusted_namespace = start(host, "open", reach="hosts")
    addresses = {str(closed.address), str(trusted.address)}

    with serving(closed_namespace), serving(trusted_namespace):
        for asker in host, other:
            until("a host reaches both", lambda asker=asker: reached(asker.namespace, addresses) == addresses)
        assert_reaches_only(outside.namespace, {str(trusted.address)}, {str(closed.address)})
        assert reached(host.containers[0], addresses) == addresses


def test_a_repeated_call_that_closes_a_guest_ends_its_connections_to_hosts(lab, peers):
    host = lab.hosts[0]
    leases, namespace = start(host, "demoted", reach="hosts")
    with udp_in(host.namespace, host.address, PORT) as service, udp_in(namespace, leases[0].address) as guest:
        guest.sendto(b"before", (host.address, PORT))
        service.sendto(b"answer", service.recvfrom(64)[1])
        assert guest.recv(64) == b"answer"

        host.client.connect_guest(leases, netns=namespace)
        guest.sendto(b"after", (host.address, PORT))

        service.settimeout(0.5)
        with pytest.raises(TimeoutError):
            service.recv(64)


def test_the_name_servers_of_a_pool_are_open_at_their_port_unless_the_guest_is_offline(lab, peers):
    host, _, outside = lab.hosts
    servers = {"169.254.169.254", host.address}
    host.client.apply({"pool": {"cloud": {"cidr": "10.32.201.0/24", "dns": sorted(servers)}}})
    _, online = host.start_guest("asker", pool="cloud")
    _, offline = host.start_guest("silent", pool="cloud", reach="network")

    with serving(outside.namespace, 53), inside(host.namespace, lambda: socket.create_server((host.address, 53))):
        until("the guest reaches them", lambda: reached(online, servers, 53) == servers)
        assert reached(online, servers) == reached(offline, servers, 53) == set()


@pytest.fixture
def between(tmp_path):
    """A host that forwards nothing, a machine of its LAN that routes through it, and one behind its second card."""
    with Lab(tmp_path, 2, *RANGES, host_type=GuestHost) as lab:
        host, machine = lab.hosts
        private = host.new_namespace()
        host.sh("sysctl -qw net.ipv4.ip_forward=0 net.ipv6.conf.all.forwarding=0")
        host.sh(f"ip link add eth1 up type veth peer eth0 netns {private}; ip address add 172.20.0.1/24 dev eth1")
        host.sh("ip address add fd20::1/64 dev eth1 nodad; ip address add fd77::1/64 dev br0 nodad")
        shell(
            private, "ip link set eth0 up; ip address add 172.20.0.2/24 dev eth0; ip route add default via 172.20.0.1"
        )
        shell(private, "ip address add fd20::2/64 dev eth0 nodad; ip route add default via fd20::1")
        machine.sh("ip address add fd77::2/64 dev br0 nodad; ip route add default via fd77::1")
        machine.sh(f"ip route add default via {host.address}")
        with serving(private):
            yield host, machine.namespace, {"172.20.0.2", "fd20::2"}


def test_the_first_guest_makes_its_host_no_router_also_after_a_restart_without_guests(between):
    host, machine, private = between
    host.launch()

    _, namespace = start(host, "first")

    until("the guest reaches the second card", lambda: reached(namespace, private) == private)
    assert reached(machine, private) == set()
    notes = host.sh(f"{shlex.join(RINGIPAM)} routes --check --socket {host.socket}")
    assert "routes for no other machine" in notes
    assert 'reach="hosts"' in notes
    host.client.release("first")
    host.stop(signal.SIGKILL)
    host.sh("nft flush ruleset")
    until("without the rules, the host is a router", lambda: reached(machine, private) == private)
    host.launch()
    until("the rules are back", lambda: "no_router" in host.sh("nft list ruleset"))
    assert reached(machine, private) == set()


@pytest.mark.needs("iptables", "cni:ptp", "cni:bridge", "cni:portmap")
@pytest.mark.parametrize("network", ["routed", "bridge"])
def test_the_first_pod_makes_its_host_no_router_and_meets_no_rule_for_guests(between, network):
    host, machine, private = between
    address = "10.32.0.9"
    host.launch()
    host.client.prime()

    pod = Pods(host, address, "--network", network).add()

    with serving(pod):
        until("the host reaches its pod", lambda: reached(host.namespace, {address}))
        until("the pod reaches the second card", lambda: reached(pod, {"172.20.0.2"}))
        assert reached(machine, {address, *private}) == set()
    assert "from_guests" not in host.sh("nft list ruleset")


@pytest.mark.needs("iptables", "cni:ptp", "cni:bridge", "cni:portmap")
@pytest.mark.parametrize("network", ["routed", "bridge"])
def test_with_exported_routes_a_machine_reaches_the_first_pod_and_nothing_behind_its_host(between, network):
    host, machine, private = between
    address, remote = "10.32.0.9", "10.32.200.9"
    host.sh(f"ip route add {remote} via 172.20.0.2")
    shell(host.containers[0], f"ip address add {remote} dev eth0")
    host.launch("--routes", "export")
    host.client.prime()

    pod = Pods(host, address, "--network", network).add()

    with serving(pod):
        until("the machine reaches the pod", lambda: reached(machine, {address}))
        until("the host reaches the remote container", lambda: reached(host.namespace, {remote}))
        assert reached(machine, {remote, *private}) == set()


@pytest.mark.needs("iptables", "cni:ptp", "cni:portmap")
def test_the_first_pod_starts_where_nft_fails_and_the_table_follows_once_it_works(between, tmp_path, monkeypatch):
    host, _, _ = between
    broken = tmp_path / "programs" / "nft"
    broken.parent.mkdir()
    broken.write_text("#!/bin/sh\necho unusable >&2\nexit 1\n")
    broken.chmod(0o755)
    with monkeypatch.context() as patch:
        patch.setenv("PATH", str(broken.parent), prepend=":")
        host.launch()
    host.client.prime()

    Pods(host, "10.32.0.9").add()

    assert "rules for the guests of this host: nft: unusable" in warnings(host)
    broken.unlink()
    until("the table is there", lambda: "no_router" in host.sh("nft list ruleset"))


def test_an_offline_guest_of_a_lone_host_sends_nothing_by_the_default_route(between):
    host, machine, _ = between
    unused = "10.32.77.77"
    host.sh("ip route add default via 192.168.77.2")
    shell(machine, f"ip address add {unused} dev lo")
    host.launch("--routes", "export")  # with direct routes, no packet for the range takes the default route
    _, offline = host.start_guest("offline", reach="network")
    peer, online = host.start_guest("online")

    with udp_in(machine, unused, PORT) as listener, serving(online):
        for namespace in offline, online:
            with udp_in(namespace, "0.0.0.0") as sender:
                sender.sendto(namespace.encode(), (unused, PORT))
        assert listener.recv(64) == online.encode()
        until("it reaches a container", lambda: reached(offline, {str(peer.address)}))


def test_a_host_that_was_a_router_stays_one(between):
    host, machine, private = between
    host.sh("sysctl -qw net.ipv4.conf.br0.forwarding=1 net.ipv4.conf.eth1.forwarding=1 net.ipv6.conf.all.forwarding=1")
    host.launch()

    start(host, "first")

    until("the machine reaches the second card", lambda: reached(machine, private) == private)


def test_cards_that_were_forced_to_forward_ipv6_go_on(between):
    host, machine, private = between
    if not Path("/proc/sys/net/ipv6/conf/all/force_forwarding").exists():
        pytest.skip("needs Linux 6.17")
    host.sh("sysctl -qw net.ipv6.conf.br0.force_forwarding=1 net.ipv6.conf.eth1.force_forwarding=1")
    host.launch()

    start(host, "first")

    until("the machine reaches the second card by IPv6 alone", lambda: reached(machine, private) == {"fd20::2"})


def test_guests_are_closed_if_the_daemon_or_the_client_is_of_the_release_before(between, tmp_path, monkeypatch):
    host = between[0]
    release = Release(LATEST, tmp_path)
    with monkeypatch.context() as patch:
        patch.setattr("lab.RINGIPAM", release.program)
        host.launch()
    _, of_old_daemon = start(host, "old-daemon")
    host.stop()
    host.launch()

    of_old_client = host.new_namespace()
    command = [*host.inside, sys.executable, "-P", "-c", CONNECT, host.socket, of_old_client]
    subprocess.run(command, env=release.environment, check=True, timeout=60)

    with serving(host.namespace):
        for namespace in of_old_daemon, of_old_client:
            until("the guest pings its host", partial(reaches, namespace, host.address))
            assert reached(namespace, {host.address}) == set()


@pytest.mark.feature("networks")
def test_why_knows_the_hosts_and_the_reach_of_a_guest_on_this_host(lab, peers):
    host, other, _ = lab.hosts
    (closed, _), _ = start(host, "asks-why")
    (trusted, _), _ = start(host, "asks-why-too", reach="hosts")

    for target in host.address, other.address:
        found = host.json("why", str(closed.address), target)
        assert (found["rule"], found["target"]["kind"]) == ("host", "host")
        assert 'needs reach="hosts"' in found["unless"][0]
        assert host.json("why", str(trusted.address), target)["unless"] == []
