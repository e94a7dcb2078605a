"""Real hosts keep the paths that they had before ringipam started, and their containers keep their routes."""

from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from ipaddress import ip_address, ip_network
from pathlib import Path

import pytest
from daemons import answer, until, warnings
from lab import RINGIPAM, Host, entering, leases_of, run
from pods import add_pod
from tunnelling import (
    INTERFACE,
    MARKS,
    WAIT_S,
    TunnelHost,
    arrives,
    await_answer,
    await_tunnels,
    found_ring,
    start_container,
    tunnel_lab,
)
from ways import Oracle, Way, foreign, through

from ringipam.core.wire.limits import STRAYS_MAX

pytestmark = [pytest.mark.long, *MARKS]

TUNNEL = Way(INTERFACE)
VIRTUAL = "192.168.77.200"
PLAN_OF_LAN = f"""
[pool.lan]
cidr = "{{range}}"
announce = ["arp"]
standby = 1
test = "192.168.77.3"
[group.web]
addresses = ["{VIRTUAL}/24@br0"]
"""


@pytest.fixture
def make_hosts(tmp_path: Path) -> Iterator:
    """`make_hosts(n)` returns hosts without daemons. Some serve as routers and devices."""
    with ExitStack() as stack:
        yield lambda number: stack.enter_context(tunnel_lab(tmp_path, number)).hosts


def wire(host: TunnelHost, card: str, address: str, other: TunnelHost, other_address: str) -> None:
    """Connect two hosts by a cable of their own. Its ends have the same name."""
    host.run(f"ip link add {card} type veth peer name {card} netns {other.namespace}")
    for end, interface in (host, address), (other, other_address):
        end.run(f"ip address add {interface} dev {card}")
        end.run(f"ip link set {card} up")


def put_behind(router: TunnelHost, hosts: list[TunnelHost], *devices: str) -> None:
    """Let the hosts reach these addresses by their default route."""
    for address in devices:
        router.run(f"ip address add {address}/32 dev lo")
    for host in hosts:
        host.run(f"ip route add default via {router.address}")


def change_range(host: Host, *arguments: str) -> None:
    run(*RINGIPAM, "range", *arguments, "--socket", str(host.socket))


def is_in(address: str, prefix: str) -> bool:
    return ip_address(address.partition("/")[0]) in ip_network(prefix)


def in_tunnel(host: TunnelHost) -> list[str]:
    """The host's addresses of IPv4 in the tunnel."""
    return [address for address in host.tunnels()["addresses"] if ":" not in address]


def test_an_office_that_joins_by_tunnel_keeps_its_lan(make_hosts) -> None:
    """cloud ─ switch ─ NAT ─ LAN ─ office. The NAT is also the office's file server."""
    cloud, office, nat = make_hosts(3)
    lan, files = "10.32.0.0/24", "10.32.0.3"
    office.run("ip link delete br0")
    wire(office, "lan", "10.32.0.100/24", nat, "10.32.0.254/24")
    office.run("ip route add default via 10.32.0.254")
    nat.run(f"ip address add {files}/24 dev lan")
    nat.run("iptables -w -t nat -A POSTROUTING -o br0 -j MASQUERADE")
    found_ring([cloud], "--tunnels")
    until("the cloud has an address in the tunnel", lambda: in_tunnel(cloud), WAIT_S)
    older = [start_container(cloud, holder).addresses[0] for holder in ("first", "second")]
    assert all(is_in(address, lan) for address in (*older, *in_tunnel(cloud)))
    oracle = Oracle(office, files, "10.32.0.50", *older)

    office.launch(cloud.endpoint)

    until("the cloud has heard of the LAN", lambda: foreign(cloud) == {lan: "card"}, WAIT_S)
    database = start_container(cloud, "database")
    assert not is_in(database.addresses[0], lan)
    oracle.check(dict.fromkeys(database.addresses, TUNNEL))
    until("the cloud's own address moves", lambda: [at for at in in_tunnel(cloud) if not is_in(at, lan)], WAIT_S)
    await_tunnels([cloud, office])
    await_answer(office.namespace, *database.addresses)
    await_answer(start_container(office).namespace, *database.addresses)
    assert arrives(office.namespace, nat.namespace, files, wait_s=WAIT_S)
    assert arrives(nat.namespace, office.namespace, "10.32.0.100", source=files, wait_s=WAIT_S)
    assert {lease["address"] for lease in leases_of(cloud)} >= set(older)
    oracle.check()


def test_a_vpn_that_appears_over_running_containers_takes_them_only_from_its_own_host(make_hosts) -> None:
    owner, laptop, third, company = make_hosts(4)
    vpn, server = "10.32.0.0/22", "10.32.1.20"
    put_behind(company, [owner, laptop, third], server)
    of_owner, of_third = Oracle(owner, server), Oracle(third, server)
    wire(laptop, "vpn", "100.64.0.2/30", company, "100.64.0.1/30")
    found_ring([owner, laptop, third])
    address = start_container(owner).addresses[0]
    assert is_in(address, vpn)
    Oracle(laptop).check({address: through(owner)})

    laptop.run(f"ip route add {vpn} via 100.64.0.1")

    until("the owner has heard of the VPN", lambda: foreign(owner) == {vpn: "router"}, WAIT_S)
    of_owner.settle()
    of_third.settle({address: through(owner)})
    newer = start_container(owner, "newer").addresses[0]
    assert not is_in(newer, vpn)
    into_vpn = dict.fromkeys((server, address), Way("vpn", "100.64.0.1"))
    Oracle(laptop).check({newer: through(owner), **into_vpn})
    await_answer(third.namespace, address, newer)
    await_answer(laptop.namespace, newer)
    for host in owner, laptop, third:
        assert arrives(host.namespace, company.namespace, server, wait_s=WAIT_S)
    assert address in [lease["address"] for lease in leases_of(owner)]

    laptop.run("ip link set vpn down")  # the kernel deletes the route without a notice

    Oracle(laptop).check({address: through(owner)})
    await_answer(laptop.namespace, address)


def test_a_host_that_joins_without_options_follows_the_exclusion_of_the_ring(make_hosts) -> None:
    first, joiner, router = make_hosts(3)
    servers, server = "10.40.0.0/13", "10.41.0.20"
    put_behind(router, [first, joiner], server)
    of_first, of_joiner = Oracle(first, server), Oracle(joiner, server)
    found_ring([first], "--exclude", servers)
    older = start_container(first).addresses[0]

    joiner.launch(first.endpoint)
    newer = start_container(joiner).addresses[0]

    assert not is_in(newer, servers)
    of_first.check({newer: through(joiner)})
    of_joiner.check({older: through(first)})
    assert arrives(joiner.namespace, router.namespace, server, wait_s=WAIT_S)


def test_a_claim_in_an_added_range_cuts_no_host_off_from_its_devices(make_hosts) -> None:
    *hosts, router = make_hosts(3)
    first, second = hosts
    office, printer, desk = "10.10.10.0/24", "10.10.10.20", "10.10.10.200"
    put_behind(router, hosts, printer, desk)
    oracles = [Oracle(host, printer, desk) for host in hosts]
    found_ring(hosts)
    change_range(first, "add", office, "--yes")

    first.cli("claim", "printer", f"{printer}/24")

    for host, other, oracle in zip(hosts, reversed(hosts), oracles, strict=True):
        later = f"10.40.0.{other.number}"  # a host that routes this has heard of the printer
        other.cli("claim", "later", f"{later}/12")
        oracle.check({later: through(other)})
        assert arrives(host.namespace, router.namespace, printer, wait_s=WAIT_S)
        assert arrives(host.namespace, router.namespace, desk, wait_s=WAIT_S)

    change_range(first, "use", office, "--yes")

    Oracle(second).check({printer: through(first)})


def test_a_host_keeps_its_excluded_lan_although_another_host_has_many_leases_there(make_hosts) -> None:
    first, second, server = make_hosts(3)
    lan = "10.40.0.0/22"
    leased = [str(ip_address("10.40.0.4") + 2 * number) for number in range(STRAYS_MAX + 10)]
    wire(second, "lan", "10.40.0.1/22", server, f"{leased[0]}/22")
    oracle = Oracle(second, *leased[::100], leased[-1], "10.40.0.5")
    found_ring([first], "--exclude", lan)
    for number, address in enumerate(leased):
        answer(first, "PUT", f"/v1/leases/c{number}/{address}/12")
    web = start_container(first).addresses[0]

    second.launch(f"--exclude={lan}", "--init", "observer", first.endpoint)

    oracle.check({web: through(first)})
    await_answer(second.namespace, web)
    assert arrives(second.namespace, server.namespace, leased[0], wait_s=WAIT_S)
    assert second.run(f"ip route show proto 201 root {lan}") == ""


@pytest.mark.parametrize(
    ("device", "length", "found"),
    [
        ("eth0", 24, {"10.32.0.0/24": "card"}),
        ("br0", 24, {"10.32.0.0/24": "bridge"}),
        ("eth0", 8, {"10.32.0.0/12": "covered"}),
    ],
    ids=["card", "bridge", "covering"],
)
def test_the_first_host_takes_no_address_of_its_lan_for_the_tunnel(
    make_hosts, device: str, length: int, found: dict[str, str]
) -> None:
    """The neighbour is off meanwhile, so no search can find it."""
    host, neighbour = make_hosts(2)
    if device == "eth0":
        host.run("ip link delete br0")
    host.run(f"ip address add 10.32.0.1/{length} dev {device}")
    oracle = Oracle(host, "10.32.0.2", "10.32.0.254")

    found_ring([host], "--tunnels")

    expected = 1 if "covered" in found.values() else 2  # a covered range has no room for it
    until("the tunnel has its addresses", lambda: len(host.tunnels()["addresses"]) >= expected, WAIT_S)
    assert not [lease for lease in leases_of(host) if is_in(lease["address"], *found)]
    assert foreign(host) == found
    oracle.check()
    neighbour.run(f"ip address add 10.32.0.2/{length} dev br0")
    await_answer(neighbour.namespace, "10.32.0.1")


@pytest.mark.needs("cni:macvlan")
@pytest.mark.feature("spares", "virtual")
@pytest.mark.parametrize("added", ["192.168.77.0/24", "192.168.77.192/26"], ids=["whole", "part"])
def test_a_lan_that_is_a_range_on_purpose_serves_macvlan_spares_and_virtual_addresses(make_hosts, added: str) -> None:
    *hosts, router = make_hosts(3)
    first = hosts[0]
    put_behind(router, hosts)
    oracles = [Oracle(host, router.address, "192.168.77.199", "192.168.77.253") for host in hosts]
    found_ring(hosts)
    change_range(first, "add", added, "--yes")
    (first.directory / "plan").write_text(PLAN_OF_LAN.format(range=added))
    first.cli("apply", str(first.directory / "plan"), "--merge", "--yes")

    def spares(host: Host) -> list[str]:
        return [row["address"] for row in host.view("addresses")["addresses"] if row["state"] == "standby"]

    for host, other, oracle in zip(hosts, reversed(hosts), oracles, strict=True):
        on_lan = until("a spare address stands by", partial(spares, other), WAIT_S)
        (pod,) = add_pod(other, {"type": "macvlan", "master": "br0"}, {"pool": "lan"})["ips"]
        run(*entering(other.containers[-1]), "ip", "route", "replace", "default", "dev", "net0")
        on_lan.append(pod["address"].partition("/")[0])
        routed = start_container(other).addresses[0]

        oracle.check({routed: through(other), **dict.fromkeys(on_lan, Way("br0"))})
        for sender in host, router:
            await_answer(sender.namespace, VIRTUAL, *on_lan)
        assert warnings(host, added) == ""
