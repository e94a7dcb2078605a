"""What the daemon changes in the network of its host, with real kernels and firewalls."""

import os
import shutil
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from functools import partial
from socket import create_connection, create_server

import pytest
import trio
from daemons import until_async

from ringipam.features.routes.observers import KernelNetwork
from ringipam.features.routes.ways import own_next_hops
from ringipam.host.announcements import RECHECK_S, Announcements
from ringipam.host.upkeep import running
from ringipam.kernel.addresses import VIRTUAL, AddressTable, Interface, Present, add_address, preceding
from ringipam.kernel.filter import iptables, nftables
from ringipam.kernel.filter.opening import Opening
from ringipam.kernel.links import add_bridge, add_veth, index_of, is_running, set_up
from ringipam.kernel.namespaces import add_namespace, inside, remove_namespace
from ringipam.kernel.netlink import INTERFACES, Changes, Netlink
from ringipam.model.address import parse_address, parse_cidr

pytestmark = pytest.mark.root

RANGE = parse_cidr("10.32.0.0/12")


@pytest.fixture
def hosts() -> Iterator[list[str]]:
    """Three network namespaces."""
    names = [f"ri{os.getpid()}-{number}" for number in range(3)]
    for name in names:
        add_namespace(name)
    yield names
    for name in names:
        remove_namespace(name)


def test_a_link_local_next_hop_is_used_only_on_its_own_network(hosts: list[str]) -> None:
    """The first host is connected to each of the others by a network of its own."""
    middle, *others = hosts
    with inside(middle, Netlink) as netlink:
        for number, other in enumerate(others):
            add_veth(netlink, f"to{number}", "eth0", other)
            with inside(other, Netlink) as there:
                for end, link, host in (netlink, f"to{number}", 1), (there, "eth0", 2):
                    set_up(end, link)
                    add_address(end, link, f"192.168.{number}.{host}/24")
                    add_address(end, link, f"fe80::{number}:{host}/64")

        peers = [parse_address(f"192.168.{number}.2") for number in range(2)]
        found = own_next_hops(KernelNetwork(netlink).ways(peers).shared(peers), [RANGE])
    for number, other in enumerate(others):
        with inside(other, Netlink) as netlink:
            hop = KernelNetwork(netlink).ways(found).next_hop(found, 6)
            assert hop == (index_of(netlink, "eth0"), parse_address(f"fe80::{number}:1"))


def test_daemons_on_one_host_have_firewall_rules_of_their_own(hosts: list[str]) -> None:
    def nat(*arguments: str) -> str:
        command = ("iptables", "-t", "nat", *arguments)
        return inside(hosts[0], partial(subprocess.check_output, command, text=True))

    def are_first(port: int) -> bool:
        return f"-A POSTROUTING -j RINGIPAM-{port}" in nat("-S", "POSTROUTING").splitlines()[1:3]

    device = 'a"b'
    with inside(hosts[0], Netlink) as netlink:
        add_bridge(netlink, device)
    ranges = {6783: RANGE, 7783: parse_cidr("10.64.0.0/12")}
    for port, one in ranges.items():
        inside(hosts[0], partial(iptables.admit, Opening(port, [one], [], [device])))

    assert all(map(are_first, ranges))
    assert all(
        f"-s {one} -m conntrack ! --ctstate DNAT -j RINGIPAM-{port}-TO" in nat("-S") for port, one in ranges.items()
    )
    nat("-I", "POSTROUTING", "-j", "MASQUERADE")
    for port, one in ranges.items():
        inside(hosts[0], partial(iptables.admit, Opening(port, [one], [], [device])))
    assert all(map(are_first, ranges))
    inside(hosts[0], iptables.withdraw)
    assert "RINGIPAM" not in nat("-S")


@pytest.mark.parametrize(
    ("own", "ours", "found"),
    [("192.0.2.1", "192.0.2.100", True), ("2001:db8::1", "2001:db8::100", False)],
)
def test_only_an_ipv4_address_of_the_host_comes_after_a_virtual_one(own: str, ours: str, found: bool) -> None:
    """The flag that says so means for IPv6 that an address is temporary (RFC 8981), which changes nothing."""
    length = 64 if ":" in own else 24
    virtual = Interface(2, parse_address(ours), length)
    there = [Present(virtual, 0, VIRTUAL), Present(Interface(2, parse_address(own), length), 0x01, 0)]

    assert preceding(there) == ({virtual} if found else set())


def test_a_kernel_without_packet_sockets_means_that_nothing_is_announced() -> None:
    refuse = "strace", "-o", "/dev/null", "-e", "inject=socket:error=EAFNOSUPPORT"
    code = "from ringipam.kernel.announce import may_announce; print(may_announce())"
    if shutil.which("strace") is None:
        pytest.skip("needs strace")

    assert subprocess.check_output([*refuse, sys.executable, "-c", code], text=True) == "False\n"


@asynccontextmanager
async def beside_another_user(other: str) -> AsyncIterator[tuple[Announcements, Interface]]:
    """Run the announcements of this namespace, on a link to another one that has the address."""
    with Netlink() as netlink, Changes(INTERFACES) as changes, inside(other, Netlink) as there:
        add_veth(netlink, "eth0", "eth0", other)
        set_up(netlink, "eth0")
        set_up(there, "eth0")
        add_address(there, "eth0", "192.0.2.7/24")
        announcements = Announcements(AddressTable(netlink, changes))
        async with running() as nursery:
            await nursery.start(announcements.run)
            await until_async(lambda: all(is_running(end, index_of(end, "eth0")) for end in (netlink, there)))
            yield announcements, Interface(index_of(netlink, "eth0"), parse_address("192.0.2.7"), 24)


def test_two_searches_for_one_address_at_the_same_time_both_find_its_user(hosts: list[str]) -> None:
    """After a reboot, spare addresses and the search ahead of time ask for the same ones."""
    address, found = parse_address("192.0.2.7"), []

    async def search() -> None:
        async with beside_another_user(hosts[1]) as (announcements, place), trio.open_nursery() as nursery:

            async def once() -> None:
                found.extend(await announcements.find_others(place.device, [address]))

            nursery.start_soon(once)
            nursery.start_soon(once)

    inside(hosts[0], partial(trio.run, search))

    assert found == [address, address]


@pytest.mark.parametrize("ends", ["there", "here"])
def test_another_user_of_an_address_is_named_as_long_as_both_have_it(hosts: list[str], ends: str) -> None:
    """Otherwise an operator would remove it from the only host that has it."""

    async def watch() -> None:
        async with beside_another_user(hosts[1]) as (announcements, place):
            announcements.put(place)
            with trio.fail_after(20):
                while not announcements.warnings():
                    await announcements.find_others(place.device, [place.address])
            await trio.sleep(RECHECK_S + 1)
            assert announcements.warnings()

            if ends == "here":
                announcements.remove(place)
            else:
                await trio.run_process(["ip", "-n", hosts[1], "address", "flush", "dev", "eth0"])
            with trio.fail_after(20):
                while announcements.warnings():
                    await trio.sleep(0.1)

    inside(hosts[0], partial(trio.run, watch))


@pytest.mark.skipif(shutil.which("nft") is None, reason="needs nft")
@pytest.mark.parametrize("kind", ["iptables", "nftables"])
def test_a_container_still_reaches_its_own_published_port(hosts: list[str], kind: str) -> None:
    host, container, _ = hosts
    publish = {
        "iptables": """
            iptables -t nat -A PREROUTING -p tcp --dport 8080 -j DNAT --to 10.32.0.2:80
            iptables -t nat -A POSTROUTING -s 10.32.0.2 -j MASQUERADE""",
        "nftables": """nft 'table ip ports {
            chain inward { type nat hook prerouting priority -100; tcp dport 8080 dnat to 10.32.0.2:80; }
            chain back { type nat hook postrouting priority 100; ip saddr 10.32.0.2 masquerade; }; }'""",
    }
    script = f"""
        ip link add veth0 up type veth peer eth0 netns {container}; ip address add 10.32.0.1/24 dev veth0
        ip -n {container} link set eth0 up; ip -n {container} address add 10.32.0.2/24 dev eth0
        sysctl -qw net.ipv4.ip_forward=1
        {publish[kind]}"""
    inside(host, partial(subprocess.check_call, ["sh", "-ec", script]))

    if kind == "iptables":
        inside(host, partial(iptables.admit, Opening(6783, [RANGE], [], ["eth0"])))
    else:
        assert not inside(host, partial(nftables.admit, Opening(6783, [RANGE], [], ["eth0"])))

    with (
        inside(container, partial(create_server, ("", 80))),
        inside(container, partial(create_connection, ("10.32.0.1", 8080), 10)) as connection,
    ):
        assert connection.getpeername() == ("10.32.0.1", 8080)
