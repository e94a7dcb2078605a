"""Addresses that move between hosts: they end by themselves, clients follow them, and foreign claims are heard."""

import json
import socket
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import ExitStack, asynccontextmanager
from functools import partial
from pathlib import Path

import pytest
import trio
from daemons import until, until_async
from lab import Host, Lab, run

from ringipam.host.announcements import ANNOUNCED_S, Announcements
from ringipam.host.upkeep import now_s, running
from ringipam.kernel.addresses import Interface, add_address, addresses, delete_address, present_addresses, put_address
from ringipam.kernel.announce import Announcer, Claimed, Listener
from ringipam.kernel.links import index_of
from ringipam.kernel.namespaces import inside
from ringipam.kernel.neighbours import neighbours
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import routes
from ringipam.model.address import address_text, parse_address, parse_interface

pytestmark = [pytest.mark.long, pytest.mark.root]

LIFETIME_S = 2
OURS = (
    *("192.168.77.10/24", "192.168.77.11/32", "10.41.0.10/24", "10.41.0.11/24"),
    *("fd40::10/64", "fd40::11/128", "fd41::10/64"),
)
MOVING = ("192.168.77.10/24", "fd40::10/64")


class Machine:
    """A host without a daemon, seen by the kernel."""

    def __init__(self, host: Host, netlink: Netlink) -> None:
        self.netlink = netlink
        self.device = index_of(netlink, "br0")
        self._host = host
        self.mac = bytes.fromhex(json.loads(self.run("ip", "-j", "link", "show", "br0"))[0]["address"].replace(":", ""))

    def run(self, *command: str) -> str:
        return run(*self._host.inside, *command)

    def call[T](self, function: Callable[[], T]) -> T:
        return inside(self._host.namespace, function)


@pytest.fixture
def machines(tmp_path: Path) -> Iterator[list[Machine]]:
    """Three hosts with the addresses 192.168.77.1 to 3 and fd40::1 to 3."""
    with Lab(tmp_path, 3) as lab, ExitStack() as stack:
        found = []
        for host in lab.hosts:
            netlink = stack.enter_context(inside(host.namespace, Netlink))
            add_address(netlink, "br0", f"fd40::{host.number}/64")
            found.append(Machine(host, netlink))
        yield found


def put(machine: Machine, *interfaces: str) -> None:
    for interface in interfaces:
        put_address(machine.netlink, machine.device, *parse_interface(interface), LIFETIME_S)


def delete(machine: Machine, interface: str) -> None:
    delete_address(machine.netlink, machine.device, *parse_interface(interface))


def tagged(machine: Machine) -> set[str]:
    ours = [one.interface for one in present_addresses(machine.netlink) if one.tag]
    return {f"{address_text(address)}/{length}" for _, address, length in ours}


def test_the_kernel_removes_what_is_not_renewed_and_leaves_the_rest(machines: list[Machine]) -> None:
    host = machines[0]
    own, ways = set(addresses(host.netlink)), set(routes(host.netlink, 0))
    for _ in range(2):
        put(host, *OURS)
    assert tagged(host) == set(OURS)
    assert not {address for _, address, _ in addresses(host.netlink)} & {parse_interface(one)[0] for one in OURS}

    until("they are gone", lambda: not tagged(host))
    assert own <= set(addresses(host.netlink))
    left = set(routes(host.netlink, 0)) ^ ways
    assert {str(way.destination) for way in left} <= {"fd41::/64"}, "it goes within a minute"


def test_deleting_an_address_leaves_others_of_its_subnet(machines: list[Machine]) -> None:
    host = machines[0]
    put(host, *OURS)
    for interface in ("10.41.0.10/24", "10.41.0.10/24", "fd40::10/64", "fd40::10/64"):
        delete(host, interface)
    assert tagged(host) == set(OURS) - {"10.41.0.10/24", "fd40::10/64"}
    there = [str(way.destination) for way in routes(host.netlink, 0)]
    assert [there.count(subnet) for subnet in ("192.168.77.0/24", "10.41.0.0/24", "fd40::/64")] == [1, 1, 1]


def test_the_host_itself_sends_from_its_own_address(machines: list[Machine]) -> None:
    """So its connections stay when the address moves."""
    host = machines[0]
    put(host, "192.168.77.10/24", "fd40::10/64")

    def source(family: int, to: str) -> str:
        with socket.socket(family, socket.SOCK_DGRAM) as sender:
            sender.connect((to, 7))
            return str(sender.getsockname()[0])

    assert host.call(lambda: source(socket.AF_INET, "192.168.77.2")) == "192.168.77.1"
    assert host.call(lambda: source(socket.AF_INET6, "fd40::2")) == "fd40::1"


@pytest.mark.parametrize("interface", ["192.168.77.1/24", "fd40::1/64"])
def test_an_address_that_another_program_set_gets_no_lifetime(machines: list[Machine], interface: str) -> None:
    with pytest.raises(FileExistsError, match="another program"):
        put(machines[0], interface)
    assert tagged(machines[0]) == set()


@pytest.mark.parametrize("own_is_first", [True, False])
def test_the_route_of_an_address_from_a_router_keeps_its_own_lifetime(
    machines: list[Machine], own_is_first: bool
) -> None:
    """Otherwise the host would lose the route to its network together with our address."""
    host = machines[0]
    if not own_is_first:
        put(host, "fd42::10/64")
    lifetime = ("valid_lft", "9000", "preferred_lft", "9000")
    host.run("ip", "address", "add", "fd42::1/64", "dev", "br0", "nodad", *lifetime)
    for _ in range(2):
        put(host, "fd42::10/64")
    delete(host, "fd42::10/64")
    (route,) = json.loads(host.run("ip", "-6", "-j", "route", "show", "fd42::/64"))
    assert route["expires"] > 1000


def announce(host: Machine, *addresses: str) -> None:
    with host.call(Announcer) as announcer:
        for address in addresses:
            host.call(partial(announcer.announce, host.device, parse_address(address)))


def known_to(client: Machine, address: int) -> bytes | None:
    return neighbours(client.netlink, client.device).get(address)


@pytest.mark.parametrize("interface", MOVING)
def test_a_client_that_has_just_learnt_the_old_host_follows(machines: list[Machine], interface: str) -> None:
    old, new, client = machines
    address, prefix_len = parse_interface(interface)
    put_address(old.netlink, old.device, address, prefix_len, 60)
    client.run("ping", "-c1", "-W9", address_text(address))
    assert known_to(client, address) == old.mac

    delete_address(old.netlink, old.device, address, prefix_len)
    put_address(new.netlink, new.device, address, prefix_len, 60)
    announce(new, address_text(address))

    until("the client has learnt the new host", lambda: known_to(client, address) == new.mac)


@pytest.mark.parametrize("client_knows_it", [True, False])
def test_a_listed_host_is_told_by_a_packet_of_its_own(machines: list[Machine], client_knows_it: bool) -> None:
    old, new, client = machines
    address, prefix_len = parse_interface("192.168.77.10/24")
    if client_knows_it:
        put_address(old.netlink, old.device, address, prefix_len, 60)
        client.run("ping", "-c1", "-W9", address_text(address))
        delete_address(old.netlink, old.device, address, prefix_len)
    put_address(new.netlink, new.device, address, prefix_len, 60)

    with new.call(Announcer) as announcer:
        new.call(partial(announcer.announce, new.device, address, (), [parse_address("192.168.77.3")]))

    until("the client has learnt the new host", lambda: known_to(client, address) == new.mac)


def test_a_host_can_listen_for_thousands_of_addresses(machines: list[Machine]) -> None:
    first = parse_address("192.168.77.1")

    async def listen() -> None:
        listener = Listener(print)
        listener.watch([(machines[0].device, first + number) for number in range(5_000)])
        with trio.move_on_after(0.1):
            await listener.run()

    machines[0].call(partial(trio.run, listen))


@pytest.mark.parametrize("interface", MOVING)
def test_a_host_hears_who_else_claims_its_addresses_and_nothing_else(machines: list[Machine], interface: str) -> None:
    host, other, _ = machines
    address, prefix_len = parse_interface(interface)
    put_address(host.netlink, host.device, address, prefix_len, 60)
    ours = address_text(address)

    async def hear() -> Claimed:
        sender, receiver = trio.open_memory_channel[Claimed](100)
        listener = Listener(sender.send_nowait)
        listener.watch([(host.device, address), (host.device, parse_address("fd40::99"))])
        async with trio.open_nursery() as nursery:
            nursery.start_soon(listener.run)
            announce(host, ours)
            announce(other, "192.168.77.2", "fd40::2", ours)
            with trio.fail_after(20):
                claim = await receiver.receive()
            nursery.cancel_scope.cancel()
        return claim

    assert host.call(partial(trio.run, hear)) == Claimed(host.device, address, other.mac)


@asynccontextmanager
async def expecting(listening: Machine, claiming: Machine, address: int, after_s: float) -> AsyncIterator[None]:
    """Fail unless a machine hears an announcement of the address, `after_s` or more after the block began."""
    heard_s: dict[Claimed, float] = {}
    listener = listening.call(partial(Listener, lambda claim: heard_s.update({claim: now_s()})))
    listener.watch([(listening.device, address)])
    async with running(listener.run):
        from_s = now_s() + after_s
        yield
        await until_async(lambda: heard_s.get(Claimed(listening.device, address, claiming.mac), 0.0) >= from_s)


def test_an_address_that_ended_in_a_pause_is_announced_for_seconds(machines: list[Machine]) -> None:
    """Another host has had it meanwhile, and its clients ignore what is announced in the next second."""
    host, other, _ = machines
    place = Interface(host.device, *parse_interface("192.168.77.100/24"))
    put_address(host.netlink, *place, 60)

    async def pause_and_go_on() -> None:
        announcements = Announcements(None)
        async with running(announcements.run):
            announcements.put(place, now_s() + 1)
            await trio.sleep(ANNOUNCED_S[-1] + 1)
            async with expecting(other, host, place.address, after_s=0.3):
                announcements.put(place, now_s() + 60)
                announcements.repeat()  # the other hosts are back

    host.call(partial(trio.run, pause_and_go_on))


def test_an_address_is_announced_for_seconds_when_the_other_hosts_are_back(machines: list[Machine]) -> None:
    """A host that had the address during a split may announce it once more before it gives it up."""
    host, other, _ = machines
    place = Interface(host.device, *parse_interface("192.168.77.100/24"))
    put_address(host.netlink, *place, 60)

    async def meet_again() -> None:
        announcements = Announcements(None)
        async with running(announcements.run):
            announcements.put(place, now_s() + 60)
            await trio.sleep(ANNOUNCED_S[-1] + 1)
            async with expecting(other, host, place.address, after_s=0.3):
                announcements.repeat()

    host.call(partial(trio.run, meet_again))


def test_an_address_is_announced_again_after_its_rival_has_gone(machines: list[Machine]) -> None:
    host, rival, client = machines
    address, prefix_len = parse_interface("192.168.77.100/24")
    put_address(host.netlink, host.device, address, prefix_len, 60)

    async def outlast_the_rival() -> None:
        announcements = Announcements(None)
        async with running(announcements.run):
            announcements.put(Interface(host.device, address, prefix_len), now_s() + 60)
            await trio.sleep(ANNOUNCED_S[-1] + 1)
            async with expecting(client, host, address, after_s=0.5):  # it also defends the address at once
                await trio.to_thread.run_sync(announce, rival, "192.168.77.100")

    host.call(partial(trio.run, outlast_the_rival))


def test_a_busy_daemon_misses_no_answer_to_a_search(machines: list[Machine]) -> None:
    host, other, _ = machines
    used = [parse_address(f"192.168.77.{number}") for number in range(100, 130)]
    for address in used:
        put_address(other.netlink, other.device, address, 24, 60)

    async def search() -> dict[int, str]:
        announcements = Announcements(None)
        async with trio.open_nursery() as nursery:
            await nursery.start(announcements.run)
            nursery.start_soon(be_busy)
            found = await announcements.find_others(host.device, used)
            nursery.cancel_scope.cancel()
        return found

    async def be_busy() -> None:
        for _ in range(100):
            time.sleep(0.1)
            await trio.sleep(0)

    assert sorted(host.call(partial(trio.run, search))) == used


@pytest.mark.parametrize(("own", "used"), [("192.168.77.1", "192.168.77.2"), ("fd40::1", "fd40::2")])
def test_a_search_from_an_own_address_finds_a_neighbour(machines: list[Machine], own: str, used: str) -> None:
    host, other, _ = machines

    async def search() -> dict[int, str]:
        announcements = Announcements(None)
        async with trio.open_nursery() as nursery:
            await nursery.start(announcements.run)
            found = await announcements.find_others(host.device, [parse_address(used)], parse_address(own))
            nursery.cancel_scope.cancel()
        return found

    assert host.call(partial(trio.run, search)) == {parse_address(used): other.mac.hex(":")}


def found_among(host: Machine, addresses: range) -> list[int]:
    async def search() -> dict[int, str]:
        announcements = Announcements(None)
        async with trio.open_nursery() as nursery:
            await nursery.start(announcements.run)
            found = await announcements.find_others(host.device, addresses)
            nursery.cancel_scope.cancel()
        return found

    return sorted(host.call(partial(trio.run, search)))


@pytest.mark.parametrize(
    ("queue", "sought", "used"),
    [
        ("br0 root noqueue", 600, 600),
        ("br0 root tbf rate 1mbit burst 1600 limit 300", 200, 3),
        ("br0 root tbf rate 20kbit burst 300 limit 100", 200, 3),
        ("eth0 root tbf rate 300kbit burst 1600 limit 3000", 200, 3),
    ],
    ids=["more answers than the socket holds", "the card refuses probes", "most of them", "a port drops them"],
)
def test_a_large_search_finds_its_last_addresses(machines: list[Machine], queue: str, sought: int, used: int) -> None:
    host, *others = machines
    host.run("tc", "qdisc", "replace", "dev", *queue.split())
    addresses = range(first := parse_address("10.77.0.1"), first + sought)
    for other in others:
        for address in addresses[-used:]:
            put_address(other.netlink, other.device, address, 16, 60)

    assert found_among(host, addresses) == list(addresses[-used:])
