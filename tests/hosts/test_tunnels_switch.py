"""A running ring gets tunnels only on request and only if they work, and nothing is left of them afterwards."""

import re
import socket
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from ipaddress import ip_address, ip_network
from pathlib import Path
from typing import NamedTuple

import pytest
from daemons import stopped
from lab import RINGIPAM, Lab, entering, run
from reaching import RANGES, lease
from support.repeating import twice
from tunnelling import (
    INTERFACE,
    MARKS,
    SECRET,
    WAIT_S,
    Container,
    TunnelHost,
    arrives,
    await_all_pairs,
    await_answer,
    await_tunnels,
    connection,
    exchange,
    found_ring,
    recording,
    socket_in,
    start_container,
    transfer,
    tunnel_lab,
)

from ringipam.kernel.namespaces import processes
from ringipam.kernel.routes import BACKSTOP
from ringipam.model.lease import TUNNEL

sys.path.insert(0, str(Path(__file__).parent.parent / "releases"))

from daemons import until, until_equal, warnings

pytestmark = [pytest.mark.long, *MARKS]


class Ring(NamedTuple):
    lab: Lab
    hosts: list[TunnelHost]
    containers: list[Container]


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Ring]:
    """Two hosts with direct routes. The second has --tunnels, but an operator has switched them off."""
    with tunnel_lab(tmp_path_factory.mktemp("running"), 2) as lab:
        found_ring(lab.hosts, joining=["--tunnels"])
        lab.hosts[0].cli("tunnels", "off")
        yield Ring(lab, lab.hosts, list(map(start_container, lab.hosts)))


@pytest.fixture
def ring(running: Ring) -> Iterator[Ring]:
    """The same ring, with its tunnels off."""
    await_direct(running)
    yield running
    running.hosts[0].cli("tunnels", "off")


def traces(host: TunnelHost) -> list[str]:
    """Return what there is of a tunnel on a host, apart from its leases."""
    listings = "ip -o link", "ip -4 route", "ip -6 route", "iptables-save", "ip6tables-save", "nft list ruleset"
    lines = [line for listing in listings for line in host.run(listing).splitlines()]
    lines = [line for line in lines if line != f"table inet {INTERFACE} {{"]  # the table of the seal has the same name
    if host.daemon and host.view("status")["routes"] == "direct":  # these backstops are not the tunnel's
        lines = [line for line in lines if not line.startswith(tuple(f"unreachable {whole} " for whole in RANGES))]
    programs = [run("ps", "-o", "comm=", str(process), check=False) for process in processes(host.namespace)]
    return [
        *(
            line
            for line in lines
            if re.search(rf'{INTERFACE}(["\s:]|-tunnel|$)(?<!/\* {INTERFACE} )|TCPMSS|metric {BACKSTOP}', line)
        ),
        *host.run("ss -Hlun sport 6783").splitlines(),
        *(program for program in programs if "wireguard" in program),
    ]


def leased(host: TunnelHost) -> list[str]:
    return [lease["address"] for lease in host.view("leases")["leases"] if lease["id"] == TUNNEL]


def link_local(host: TunnelHost) -> str:
    return re.findall(r"fe80:[^/]+", host.run("ip -6 address show br0"))[0]


def await_no_trace(host: TunnelHost) -> None:
    try:
        until("nothing is left", lambda: not traces(host) and not (host.daemon and leased(host)), WAIT_S)
    except AssertionError:
        raise AssertionError(f"{host.name} still has {traces(host) or leased(host)}") from None


def await_device(ring: Ring, device: str) -> None:
    for host, remote in zip(ring.hosts, reversed(ring.containers), strict=True):
        for address in remote.addresses:
            until(f"a route by {device}", lambda host=host, to=address: host.device_towards(to) == device, WAIT_S)
    await_all_pairs(ring.containers)


def await_direct(ring: Ring) -> None:
    await_device(ring, "br0")
    for host in ring.hosts:
        await_no_trace(host)


@contextmanager
def without_udp(lab: Lab) -> Iterator[None]:
    rules = "table bridge closed { chain passing { type filter hook forward priority 0; udp dport 6783 drop; }; }"
    run(*entering(lab.switch), "nft", "--file", "-", input_text=rules)
    try:
        yield
    finally:
        run(*entering(lab.switch), "nft", "delete table bridge closed")


def test_nobody_gets_tunnels_unasked_and_status_says_so(ring: Ring) -> None:
    founder, joined = ring.hosts

    assert [traces(host) for host in ring.hosts] == [[], []]
    assert "the tunnels are off" in founder.cli("tunnels")
    assert "ringipam_tunnels 0.0" in founder.http("GET", "/metrics")[1]
    assert "tunnel" not in warnings(founder)
    assert "nothing between containers is encrypted: run `ringipam tunnels on`" in warnings(joined)


def test_a_host_that_asks_for_tunnels_sends_nothing_until_they_are_on(tmp_path: Path) -> None:
    with tunnel_lab(tmp_path, 2) as lab:
        founder, joined = lab.hosts
        found_ring(lab.hosts, joining=["--tunnels"])
        receiver, sender = containers = list(map(start_container, lab.hosts))
        joined.run(f"ip route add default via {founder.address}")
        joined.run(f"ip -6 route add default via {link_local(founder)} dev br0")
        until("it knows the other's addresses", lambda: joined.view("routes")["routes"], WAIT_S)

        with recording(joined) as frames:
            assert not any(arrives(sender.namespace, receiver.namespace, address) for address in receiver.addresses)
        assert frames.count(SECRET) == 0
        assert "its containers reach no other host: run `ringipam tunnels on`" in warnings(joined)
        assert all("this host has --tunnels" in route["problem"] for route in joined.view("routes")["routes"])
        assert all("h2 has --tunnels" in route["problem"] for route in founder.view("routes")["routes"])

        founder.cli("tunnels", "on")
        await_device(Ring(lab, lab.hosts, containers), INTERFACE)


@pytest.mark.parametrize(
    ("prefix", "options", "said"),
    [
        (("setpriv", "--bounding-set=-net_admin"), (), "--tunnels needs the right to make tunnels"),
        ((), ("--routes", "off"), "--tunnels cannot be used with --routes off"),
    ],
    ids=["without the right", "with --routes off"],
)
def test_a_host_that_asks_for_tunnels_and_can_make_none_does_not_start(
    tmp_path: Path, prefix: Sequence[str], options: Sequence[str], said: str
) -> None:
    places = "--data-dir", str(tmp_path / "data"), "--socket", str(tmp_path / "socket")
    command = ["unshare", "--net", *prefix, *RINGIPAM, "launch", "--iprange", "10.32.0.0/12", "--tunnels", *places]

    refused = subprocess.run([*command, *options], capture_output=True, text=True, check=False, timeout=60)

    assert (refused.returncode != 0, said in refused.stderr) == (True, True), refused.stderr
    assert not (tmp_path / "data").exists()


def test_the_tunnels_stay_off_while_udp_is_blocked(ring: Ring) -> None:
    def refusal_names_the_port() -> bool:
        status, said = ring.hosts[0].fails("tunnels", "on", "--timeout", "3")
        assert status
        return "h2 has no handshake with h1 (open UDP port 6783" in said  # a busy host has not answered yet

    with without_udp(ring.lab):
        until("the refusal names the port", refusal_names_the_port, WAIT_S)

        await_direct(ring)


def test_the_tunnels_stay_off_if_another_program_has_the_port(ring: Ring) -> None:
    first, second = ring.hosts
    with socket_in(second.namespace, second.address) as other_program:
        other_program.bind(("", 6783))

        status, said = first.fails("tunnels", "on")

    assert status
    assert "h2 has no tunnel (cannot open UDP port 6783" in said
    await_direct(ring)


def test_a_connection_outlasts_both_switches_and_nothing_is_left(ring: Ring) -> None:
    sender, receiver = ring.containers

    def rules() -> set[tuple[str, str]]:
        saved = ((host, host.run(program)) for host in ring.hosts for program in ("iptables-save", "ip6tables-save"))
        return {(host.name, rule) for host, text in saved for rule in re.findall("^-A.*", text, re.MULTILINE)}

    # The firewall may still name a host's address in the tunnel, from the attempt of an earlier test.
    before = {(host, rule) for host, rule in rules() if not re.search(r" (10\.\S+/32|fd32:\S+/128)", rule)}
    with connection(sender.namespace, receiver.namespace, receiver.addresses[0]) as ends:
        with recording(ring.hosts[0]) as direct:
            exchange(ends)
        assert ring.hosts[1].cli("tunnels", "on") == "the tunnels are on\n"
        await_device(ring, INTERFACE)
        with recording(ring.hosts[0]) as tunnelled:
            exchange(ends)
        assert "tunnel" not in warnings(ring.hosts[1])
        assert ring.hosts[0].cli("tunnels", "off") == "the tunnels are off\n"
        await_direct(ring)
        exchange(ends)

    assert direct.count(SECRET) > 0
    assert tunnelled.count(SECRET) == 0
    until_equal(rules, before, WAIT_S)


def test_a_hosts_own_connections_to_remote_containers_end_with_an_error(ring: Ring) -> None:
    host, remote = ring.hosts[0], ring.containers[1]

    def is_reset(client: socket.socket) -> bool:
        try:
            client.send(SECRET)
        except ConnectionError:
            return True
        return False

    with ExitStack() as stack:
        for member in ring.hosts:
            member.run(f"ip address add fd77::{member.number}/64 dev br0 nodad")
            stack.callback(member.run, f"ip address delete fd77::{member.number}/64 dev br0")
        await_all_pairs(ring.containers)
        stranded = [
            stack.enter_context(connection(host.namespace, remote.namespace, target, source))[0]
            for source, target in zip((host.address, f"fd77::{host.number}"), remote.addresses, strict=True)
        ]
        gateway = lease(host, "gateway")[0]
        from_the_range = stack.enter_context(connection(host.namespace, remote.namespace, remote.addresses[0], gateway))

        said = subprocess.run(
            [*RINGIPAM, "tunnels", "on", "--socket", str(host.socket)], capture_output=True, text=True, check=True
        )

        for client in stranded:
            until("the program gets an error", partial(is_reset, client), WAIT_S)
        exchange(from_the_range)
    assert "must connect again" in said.stderr


def test_packets_never_fall_back_to_plain_text(ring: Ring) -> None:
    """Neither without UDP, nor while the interface is missing and no daemon notices it."""
    host, (sender, receiver) = ring.hosts[0], ring.containers
    twice(host.cli, "tunnels", "on")
    await_device(ring, INTERFACE)
    host.run(f"ip route add default via {ring.hosts[1].address}")
    host.run(f"ip -6 route add default via {link_local(ring.hosts[1])} dev br0")

    def any_arrives() -> bool:
        return any(arrives(sender.namespace, receiver.namespace, address) for address in receiver.addresses)

    try:
        with without_udp(ring.lab), recording(host) as frames:
            assert not any_arrives()
            with stopped(host.daemon):
                host.run(f"ip link delete {INTERFACE}")
                assert not any_arrives()
            assert not any_arrives()
    finally:
        host.run("ip route delete default")
        host.run("ip -6 route delete default")

    assert frames.count(SECRET) == 0


@pytest.mark.beyond_ci
def test_status_and_the_metrics_name_a_host_without_a_handshake(ring: Ring) -> None:
    host = ring.hosts[0]

    with without_udp(ring.lab):
        host.cli("tunnels", "on", "--force", "--timeout", "1")

        until("a warning", lambda: "no tunnel leads to h2: no handshake: open UDP port 6783" in warnings(host), WAIT_S)
        assert 'ringipam_tunnel_hosts{state="no_handshake"} 1.0' in host.http("GET", "/metrics")[1]

    until("the warning ends", lambda: "tunnel" not in warnings(host), WAIT_S)
    await_device(ring, INTERFACE)


def test_a_ring_without_ipv6_fits_its_tunnels_into_a_vpn_of_1280_bytes(tmp_path: Path) -> None:
    with tunnel_lab(tmp_path, 2, RANGES[0]) as lab:
        first, second = lab.hosts
        for host in lab.hosts:
            host.run("ip link set br0 mtu 1280")
        found_ring(lab.hosts, "--tunnels")
        (address,) = until("an address in the tunnel", lambda: second.tunnels()["addresses"], WAIT_S)
        await_answer(first.namespace, address)

        transfer(first.namespace, second.namespace, address)

        assert first.tunnels()["mtu"] == 1_200
        counters = first.run("nstat --ignore --noupdate --zeros IpFragCreates")
        assert counters.split()[2] == "0", counters


# ── a ring with tunnels loses a range and its hosts ──────────────────────────────────────────────


@pytest.fixture(scope="module")
def shrinking(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sequence[TunnelHost]]:
    """Each test takes the tunnel from another host. The first host keeps its own."""
    with tunnel_lab(tmp_path_factory.mktemp("shrinking"), 5) as lab:
        found_ring(lab.hosts, "--tunnels")
        await_tunnels(lab.hosts)
        yield lab.hosts


@pytest.mark.feature("retiring")
def test_the_address_leaves_a_draining_range_and_is_leased_as_long_as_it_is_used(
    shrinking: Sequence[TunnelHost],
) -> None:
    first, new_range = shrinking[0], "10.48.0.0/16"
    hosts = [host for host in shrinking if host.daemon and leased(host)]

    def change_range(*words: str) -> None:
        run(*RINGIPAM, "range", *words, "--socket", str(first.socket))

    def has_moved(host: TunnelHost) -> bool:
        # In this order, an address that is released too early is on the interface after its lease has ended.
        before, shown, after = leased(host), host.run(f"ip -4 -o address show {INTERFACE}"), leased(host)
        used = re.findall(r"inet ([\d.]+)/", shown)
        assert {*used} <= {*before, *after}
        return len(after) == 2 and len(used) == 1 and ip_address(used[0]) in ip_network(new_range)

    change_range("add", new_range, "--yes")
    change_range("drain", RANGES[0])

    until("all addresses have moved", lambda: all([*map(has_moved, hosts)]), WAIT_S)
    for host in hosts[1:]:
        await_answer(first.namespace, *host.tunnels()["addresses"])
    change_range("retire", RANGES[0])


def test_leave_removes_the_tunnel_and_the_key(shrinking: Sequence[TunnelHost]) -> None:
    first, host = shrinking[0], shrinking[1]
    key = host.key()
    assert key in first.peer_keys()

    host.cli("leave", "--yes")

    await_no_trace(host)
    host.stop()
    until("its key is deleted", lambda: key not in first.peer_keys(), WAIT_S)


@pytest.mark.parametrize("number", [2, 4], ids=["with its interface", "after wireguard-go has ended"])
def test_a_host_with_routes_off_takes_no_part(shrinking: Sequence[TunnelHost], number: int) -> None:
    first, host = shrinking[0], shrinking[number]
    key = host.key()
    host.stop()
    if number == 4:
        host.run(f"ip link delete {INTERFACE}")

    host.launch("--routes", "off", first.endpoint)

    await_no_trace(host)
    until("its key is deleted", lambda: key not in first.peer_keys(), WAIT_S)
    assert "ringipam_tunnels 1.0" in host.http("GET", "/metrics")[1]
    assert "takes no part" in host.cli("tunnels")
    assert "takes no part" in first.cli("tunnels")
    assert "tunnel" not in warnings(first) + warnings(host)


def test_a_host_that_may_have_no_tunnel_frees_no_address_that_is_on_its_interface(tmp_path: Path) -> None:
    with tunnel_lab(tmp_path, 1) as lab:
        (host,) = lab.hosts
        found_ring(lab.hosts, "--tunnels")
        await_tunnels(lab.hosts)
        host.stop()

        host.launch("--routes", "export")

        until("the leases end", lambda: not host.view("leases")["leases"], WAIT_S)
        assert INTERFACE not in host.run("ip link")


def test_routes_remove_leaves_no_interface_rule_or_process(shrinking: Sequence[TunnelHost]) -> None:
    host = shrinking[3]
    host.stop()
    assert traces(host)

    run(*host.inside, *RINGIPAM, "routes", "--remove", "--socket", str(host.socket))

    await_no_trace(host)
    assert "ringipam" not in (host.run("iptables-save") + host.run("nft list ruleset")).lower()
