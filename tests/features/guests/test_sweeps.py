"""The next holder of an address gets nothing of the last one, as the daemon deletes the tracked connections."""

import signal
import subprocess
from contextlib import contextmanager

import pytest
from daemons import until, warnings
from guest_hosts import RANGES, GuestHost, Pods, reaches, shell, udp_in
from lab import Lab

from ringipam.kernel import conntrack
from ringipam.kernel.filter import portmap
from ringipam.kernel.namespaces import inside
from ringipam.model.address import address_text, parse_address

pytestmark = [pytest.mark.long, pytest.mark.root, pytest.mark.needs("nft", "ip"), pytest.mark.feature("routes")]
POOLS = {"four": {"cidr": "10.32.9.0/30", "exclude": ["10.32.9.2"]}}
ONLY = "10.32.9.1"
"""The only address of the pool."""


@pytest.fixture
def lab(tmp_path):
    """A host, and the outside."""
    with Lab(tmp_path, 2, *RANGES, host_type=GuestHost) as lab:
        for host in lab.hosts:
            host.sh(f"ip address add fd77::{host.number}/64 dev br0 nodad")
        lab.hosts[0].sh("ip route replace default via 192.168.77.2")
        yield lab


def tracked(host, family=4):
    found = inside(host.namespace, lambda: conntrack.tracked_addresses(family, lambda _: True))
    return set(map(address_text, found))


@contextmanager
def stream_to(namespace, address, outside):
    """Begin a stream from the outside. Yields a function that says whether a namespace gets its next packet."""
    with udp_in(outside.namespace, "fd77::2" if ":" in str(address) else outside.address) as server:
        with udp_in(namespace, address, 5000) as client:
            client.sendto(b"begin", server.getsockname())
            _, translated = server.recvfrom(64)

        def arrives_in(holder):
            with udp_in(holder, address, 5000) as receiver:
                receiver.settimeout(0.5)
                server.sendto(b"stream", translated)
                try:
                    return receiver.recv(64) == b"stream"
                except TimeoutError:
                    return False

        until("the stream arrives", lambda: arrives_in(namespace))
        yield arrives_in


def test_a_guest_that_gets_an_address_early_gets_nothing_of_the_last_one_and_others_keep_their_streams(lab):
    host, outside = lab.hosts
    host.launch()
    host.client.prime()
    host.client.apply({"pool": POOLS})
    alice, first = host.start_guest("alice", pool="four")
    carol, third = host.start_guest("carol")

    with stream_to(first, ONLY, outside) as for_alice, stream_to(third, carol.address, outside) as for_carol:
        host.client.release(alice)
        bob = host.client.allocate("bob", pool="four")
        assert (str(bob.address), ONLY in tracked(host)) == (ONLY, False)
        second = host.new_namespace()
        host.client.connect_guest(bob, netns=second)

        assert not for_alice(second)
        host.client.connect_guest(carol, netns=third)
        assert for_carol(third)


def test_the_connections_of_both_directions_and_families_go_during_the_rest(lab):
    host, outside = lab.hosts
    host.launch()
    four, six = host.client.allocate_all("alice", RANGES)
    namespace = host.new_namespace()
    host.client.connect_guest([four, six], netns=namespace)
    published = f"type nat hook prerouting priority -100; udp dport 53 dnat to {four.address}"
    host.sh(f"nft 'add table ip t; add chain ip t c {{ {published}; }}'")
    with udp_in(namespace, four.address, 53) as server, udp_in(outside.namespace, outside.address) as client:
        client.sendto(b"inward", (host.address, 53))
        assert server.recv(64) == b"inward"

    with stream_to(namespace, six.address, outside):
        assert str(four.address) in tracked(host)
        host.client.release("alice")

        until("all are gone", lambda: not {str(four.address), str(six.address)} & (tracked(host) | tracked(host, 6)))


def test_a_release_before_a_crash_is_swept_after_it_and_running_guests_keep_their_streams(lab):
    host, outside = lab.hosts
    host.launch()
    host.client.prime()
    host.client.apply({"pool": POOLS})
    alice, first = host.start_guest("alice", pool="four")
    carol, third = host.start_guest("carol")

    with stream_to(first, ONLY, outside) as for_alice, stream_to(third, carol.address, outside) as for_carol:
        host.client.release(alice)
        host.stop(signal.SIGKILL)
        assert ONLY in tracked(host)
        host.launch()
        _, second = host.start_guest("bob", pool="four")

        assert not for_alice(second)
        host.client.connect_guest(carol, netns=third)
        assert for_carol(third)


def test_a_host_sweeps_before_it_stops_also_for_a_guest_that_ended_before_its_start(lab):
    host, outside = lab.hosts
    host.launch()
    alice, namespace = host.start_guest("alice")

    with stream_to(namespace, alice.address, outside):
        host.stop()
        host.client.disconnect_guest(alice)
        host.launch()
        host.start_guest("bob")  # waits until the daemon has listed the connections
        host.client.release(alice)
        host.stop()

    assert str(alice.address) not in tracked(host)


def test_a_host_sweeps_an_address_that_it_gives_to_another_host(lab):
    """The release is older than the daemon, and its rest is over. So nothing else causes a sweep."""
    host, other = lab.hosts
    tracking = "type filter hook output priority 0; ct state new"
    host.sh(f"nft 'add table ip t; add chain ip t c {{ {tracking}; }}'; ip route replace default via {other.address}")
    host.sh("sysctl -qw net.netfilter.nf_conntrack_udp_timeout=600")
    lab.launch_all("--init", "seed=h1,h2")
    host.client.prime()
    host.stop()
    host.sh("ip route flush proto 201")
    with udp_in(host.namespace, host.address) as sender:
        sender.sendto(b"", (ONLY, 5000))
    host.launch(other.endpoint)
    host.start_guest("alice")  # it waits for the scan
    assert ONLY in tracked(host)

    other.client.claim("bob", f"{ONLY}/16")

    until("the connection is gone", lambda: ONLY not in tracked(host))


@pytest.mark.needs("iptables", "cni:ptp", "cni:portmap")
def test_a_pod_gets_nothing_of_the_last_one(lab):
    host, outside = lab.hosts
    lab.ranges = RANGES[:1]
    host.launch()
    host.client.prime()
    pods = Pods(host, ONLY)
    first = pods.add()

    with stream_to(first, ONLY, outside) as for_the_first:
        pods.call("DEL", first)

        assert not for_the_first(pods.add())
    assert "tracked connections" not in warnings(host)


@pytest.mark.needs("iptables", "cni:ptp", "cni:portmap")
@pytest.mark.parametrize("crashes", [False, True])
def test_the_next_pod_gets_no_port_of_one_that_ended_without_a_del(lab, crashes):
    host = lab.hosts[0]
    lab.ranges = RANGES[:1]
    host.launch()
    host.client.prime()
    pods = Pods(host, ONLY)
    first = pods.add(8080, 8081)
    assert f"{ONLY}:5000" in host.sh("iptables -t nat -S")

    shell(first, "ip link delete eth0")
    host.client.release(first)
    if crashes:
        host.stop(signal.SIGKILL)
        host.launch()
    pods.add()

    assert "CNI-DN-" not in host.sh("iptables -t nat -S")
    assert "portmap" not in warnings(host)


@pytest.mark.needs("iptables", "cni:ptp", "cni:portmap")
def test_a_running_pod_keeps_its_port_if_its_released_address_is_claimed_for_it_again(lab):
    host, outside = lab.hosts
    lab.ranges = RANGES[:1]
    host.launch()
    host.client.prime()
    pod = Pods(host, ONLY).add(8080)

    with stream_to(pod, ONLY, outside):
        host.client.release(pod)
        until("the address is swept", lambda: ONLY not in tracked(host))
    host.client.claim(pod, f"{ONLY}/16")

    assert f"{ONLY}:5000" in host.sh("iptables -t nat -S")


@pytest.mark.needs("iptables", "cni:ptp", "cni:portmap")
def test_a_running_pod_keeps_its_port_if_its_lease_is_asked_for_again_after_a_restart(lab):
    host = lab.hosts[0]
    lab.ranges = RANGES[:1]
    host.launch()
    host.client.prime()
    pod = Pods(host, ONLY).add(8080)
    host.stop()
    host.launch()
    host.start_guest("alice")  # it waits for the scan

    assert str(host.client.allocate(pod).address) == ONLY

    assert f"{ONLY}:5000" in host.sh("iptables -t nat -S")


def test_in_nftables_only_the_ports_of_the_named_addresses_go(lab):
    host = lab.hosts[0]
    for family, gone, kept in ("ip", "10.32.0.1", "10.32.0.11"), ("ip6", "[fd00:32::1]", "[fd00:32::11]"):
        rules = f'tcp dport 80 dnat to {gone}:80 comment "a"; udp dport 53 dnat to {kept}:53 comment "b"'
        host.sh(f"nft 'table {family} cni_hostport {{ chain hostports {{ {rules}; }}; }}'")
    released = {parse_address("10.32.0.1"), parse_address("fd00:32::1")}

    left = inside(host.namespace, lambda: portmap.unmap((4, 6), released))

    assert set(map(address_text, left)) == {"10.32.0.11", "fd00:32::11"}
    assert inside(host.namespace, lambda: portmap.mapped_addresses((4, 6))) == left


@pytest.mark.needs("iptables-nft", "iptables-legacy")
@pytest.mark.parametrize("program", ["iptables-nft", "iptables-legacy"])
def test_in_iptables_only_the_chains_of_portmap_are_read(lab, monkeypatch, program):
    host = lab.hosts[0]
    nat = f"{program} -t nat"
    listed = []

    def noting(command, run=portmap.run):
        listed.append(command[-1])
        return run(command)

    monkeypatch.setattr(portmap, "run", noting)
    monkeypatch.setattr(portmap, "PROGRAMS", {4: program})
    host.sh(f"{nat} -N KUBE-SERVICES; {nat} -A KUBE-SERVICES -p udp -j DNAT --to-destination 10.32.0.1:53")
    assert inside(host.namespace, lambda: portmap.mapped_addresses([4])) == set()
    host.sh(f"{nat} -N {portmap.CALLER}")
    for chain, address in ("CNI-DN-a", "10.32.0.1"), ("CNI-DN-b", "10.32.0.11"):
        host.sh(f"{nat} -N {chain}; {nat} -A {portmap.CALLER} -p udp -j {chain}")
        host.sh(f"{nat} -A {chain} -p udp -j DNAT --to-destination {address}:53")

    left = inside(host.namespace, lambda: portmap.unmap([4], {parse_address("10.32.0.1")}))

    assert left == {parse_address("10.32.0.11")}
    assert "CNI-DN-a" not in host.sh(f"{nat} -S")
    assert set(listed) == {portmap.CALLER, "CNI-DN-a", "CNI-DN-b"}


def wire_by_hand(host, address):
    namespace = host.new_namespace()
    host.sh(f"ip link add own up type veth peer eth0 netns {namespace}; ip address add 169.254.9.1/32 dev own")
    host.sh(f"ip route add {address} dev own; sysctl -qw net.ipv4.ip_forward=1")
    shell(namespace, f"ip link set eth0 up; ip address add {address}/32 dev eth0")
    shell(namespace, "ip route add default via 169.254.9.1 dev eth0 onlink")
    return namespace


def test_a_container_that_its_user_has_wired_leaves_nothing_on_its_host_or_on_one_that_was_silent(lab):
    host, other = lab.hosts
    tracking = "type filter hook prerouting priority 0; ct state new"
    for machine in lab.hosts:
        machine.sh(f"nft 'add table ip t; add chain ip t c {{ {tracking}; }}'")
        machine.sh("sysctl -qw net.netfilter.nf_conntrack_udp_timeout=600")
    lab.launch_all("--init", "seed=h1,h2")
    address = str(host.client.allocate("own").address)
    namespace = wire_by_hand(host, address)
    until("the other host reaches it", lambda: reaches(other.namespace, address))
    with udp_in(namespace, address, 5000) as server, udp_in(other.namespace, other.address) as client:
        client.sendto(b"stream", (address, 5000))
        assert server.recv(64) == b"stream"
    other.stop()

    host.sh("ip link delete own")
    host.client.release("own")
    host.client.claim("next", f"{address}/16")
    assert (address in tracked(host), address in tracked(other)) == (False, True)
    other.launch(host.endpoint)

    until("the other host has swept", lambda: address not in tracked(other))


@pytest.mark.needs("iptables", "setpriv", "cni:ptp", "cni:portmap")
def test_a_daemon_without_the_right_to_sweep_warns_and_issues(lab):
    host = lab.hosts[0]
    lab.ranges = RANGES[:1]
    launch = host.command("--insecure")[len(host.inside) :]
    command = [*host.inside, "setpriv", "--bounding-set=-net_admin", *launch]
    host.daemon = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    until("the daemon answers", host.answers, 60)
    host.client.prime()
    pods = Pods(host, ONLY)
    first = pods.add()
    assert "tracked connections" not in warnings(host)

    pods.call("DEL", first)
    pods.add()

    assert "cannot delete the tracked connections of released addresses" in warnings(host)


def test_a_sweep_finds_its_entries_in_a_long_list_and_in_zones_and_deletes_no_others(lab):
    host = lab.hosts[0]
    zone = "type filter hook output priority -300; ip saddr 127.0.0.3 ct zone set 7; ct state new"
    host.sh(f"nft 'add table ip t; add chain ip t c {{ {zone}; }}'")
    for source in "127.0.0.2", "127.0.0.3", "127.0.0.4", "127.0.0.5":
        with udp_in(host.namespace, source) as sender:
            for port in range(1000, 1500):
                sender.sendto(b"", ("127.0.0.1", port))

    def is_reply_to_the_last(source, destination):
        return destination == parse_address("127.0.0.5")

    meant = {parse_address("127.0.0.2"), parse_address("127.0.0.3")}
    ends = inside(host.namespace, lambda: conntrack.delete_connections_of(meant))
    assert ends == {frozenset((address, parse_address("127.0.0.1"))) for address in meant}
    assert inside(host.namespace, lambda: conntrack.delete_connections(4, is_reply_to_the_last)) == 500
    assert {address for address in tracked(host) if address.startswith("127.")} == {"127.0.0.1", "127.0.0.4"}
