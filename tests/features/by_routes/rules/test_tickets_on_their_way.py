"""Other hosts always see a ticket of the host that has won an address (docs/edge.md, "How two hosts decide")."""

import os
from contextlib import suppress

import pytest
import trio
from routed_nodes import (
    BIRD,
    LOOPBACK,
    daemon,
    flush,
    in_own_network,
    lease,
    pass_time,
    routed,
    run_ip,
    site,
)

from ringipam.api.leases import ClaimAddress, Release
from ringipam.errors import InUseError
from ringipam.features.by_routes.holdings import Holdings
from ringipam.features.by_routes.host import ByRoutesAsker
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import Route, delete_route, put_route, routes
from ringipam.model.address import Cidr, parse_address
from ringipam.model.tickets import new_ticket, read_ticket

pytestmark = pytest.mark.root

SETTLE_MS, DELAY_S = 6_000, 2.5


async def carry(source: Holdings, target: Holdings) -> None:
    """Act as BIRD can: a new ticket is late, and its deletion is not. Routes to an address of both hide each other."""
    due_s: dict[Cidr, float] = {}
    while True:
        there = {one.destination for one in routes(source.table.netlink) if read_ticket(one.destination.start)}
        for ticket in there | due_s.keys():
            route = Route(ticket, LOOPBACK, protocol=BIRD, metric=32)
            if ticket not in there:
                del due_s[ticket]
                delete_route(target.table.netlink, route)
            elif due_s.setdefault(ticket, trio.current_time() + DELAY_S) <= trio.current_time():
                put_route(target.table.netlink, route)
        await trio.sleep(0.1)


def test_one_host_keeps_an_address_although_a_deletion_overtakes_a_new_ticket() -> None:
    addresses = [parse_address(f"10.61.0.{last}") for last in range(1, 17)]  # chance decides who has the lower number
    won: list[int] = []

    async def claim(asker: ByRoutesAsker, address: int, after_s: float) -> None:
        await trio.sleep(after_s)
        with suppress(InUseError):
            await asker.ask(ClaimAddress(f"c{address}", address, 24, 20_000, settle_ms=SETTLE_MS))
            won.append(address)

    async def play() -> None:
        world = site()
        async with daemon(world, "h1") as first:
            await trio.sleep(0.1)
            os.unshare(os.CLONE_NEWNET)  # the sockets of the first host stay where they are
            run_ip("link set lo up", "address add 10.99.0.2/24 dev lo")
            async with daemon(world, "h2") as second, trio.open_nursery() as nursery:
                await trio.sleep(0.1)
                nursery.start_soon(carry, first.holdings, second.holdings)
                nursery.start_soon(carry, second.holdings, first.holdings)
                for address in addresses:
                    nursery.start_soon(claim, first, address, 0)
                    nursery.start_soon(claim, second, address, 1)
                await trio.sleep(10)
                nursery.cancel_scope.cancel()

    in_own_network(play)

    assert sorted(won) == addresses


def test_the_first_ticket_of_a_winner_goes_after_the_wait_or_with_the_lease() -> None:
    async def play() -> None:
        world = site()
        async with daemon(world, "h2") as asker:
            await lease(asker, "short")
            await asker.ask(Release("short"))
            assert not routed()

            await lease(asker, "web")
            await pass_time(world, 2)
            assert len(routed()) == 2

    in_own_network(play)


def test_a_host_that_loses_its_data_while_it_has_both_tickets_keeps_the_address() -> None:
    async def play() -> None:
        async with daemon(site(), "h2") as asker:
            web = await lease(asker, "web")

        async with daemon(world := site(), "h2") as asker:
            await pass_time(world, 30)
            assert web.at in routed()
            assert len(routed()) == 2

    in_own_network(play)


@pytest.mark.parametrize("data", ["kept", "lost"])
def test_the_first_ticket_of_a_winner_stays_over_a_restart_of_its_daemon(data: str) -> None:
    async def play() -> None:
        async with daemon(world := site(), "h2") as asker:
            await asker.ask(ClaimAddress("web", parse_address("10.61.0.1"), 24, 20_000, settle_ms=SETTLE_MS))

        async with daemon(world := world if data == "kept" else site(), "h2"):
            await pass_time(world, 3)
            assert len(routed()) == 3
            await pass_time(world, 30)
            assert len(routed()) == 2

    in_own_network(play)


@pytest.mark.parametrize("has_ticket", [False, True])
def test_a_route_that_comes_and_goes_during_the_wait_counts_unless_its_host_has_a_ticket(has_ticket: bool) -> None:
    """BIRD withdraws the route of a host without ringipam as soon as it learns ours. One with a ticket has lost."""
    address = parse_address("10.61.0.9")
    learned = [Route(Cidr(address, 32), LOOPBACK, parse_address("10.99.0.3"), BIRD, 32)]
    if has_ticket:
        learned.append(Route(Cidr(new_ticket(address, 1, 1).route, 128), LOOPBACK, protocol=BIRD, metric=32))

    async def come_and_go() -> None:
        with Netlink() as netlink:
            for change in (put_route, delete_route):
                await trio.sleep(1.5)
                for route in learned:
                    change(netlink, route)

    async def play() -> None:
        async with daemon(site(), "h2") as asker, trio.open_nursery() as nursery:
            nursery.start_soon(come_and_go)
            with suppress(InUseError):
                await asker.ask(ClaimAddress("web", address, 24, 20_000, settle_ms=SETTLE_MS))
            assert (address in routed()) == has_ticket

    in_own_network(play)


async def route_comes_and_goes(address: int) -> None:
    with Netlink() as netlink:
        for change in (put_route, delete_route):
            await trio.sleep(1.5)
            change(netlink, Route(Cidr(address, 32), LOOPBACK, parse_address("10.99.0.3"), BIRD, 32))


def test_an_address_that_was_given_up_for_such_a_route_is_not_chosen_before_that_can_be_back() -> None:
    claim = ClaimAddress("web", parse_address("10.61.0.9"), 24, 20_000, settle_ms=SETTLE_MS)

    async def play() -> None:
        async with daemon(world := site(), "h2") as asker, trio.open_nursery() as nursery:
            nursery.start_soon(route_comes_and_goes, claim.address)
            for _ in range(2):
                with pytest.raises(InUseError, match="a route leads to it"):
                    await asker.ask(claim)
                await pass_time(world, 2)
                assert [bool(read_ticket(at)) for at in routed()] == [True]

            await pass_time(world, 4)
            assert not routed()
            await asker.ask(claim)

    in_own_network(play)


def test_the_route_of_another_host_counts_when_an_address_is_taken_again_after_a_reboot() -> None:
    claim = ClaimAddress("web", parse_address("10.61.0.9"), 24, 20_000, settle_ms=SETTLE_MS)

    async def play() -> None:
        async with daemon(world := site(), "h2") as asker:
            await asker.ask(claim)
        flush()

        async with daemon(world, "h2", boot="other") as asker:
            await route_comes_and_goes(claim.address)
            await pass_time(world, 4)
            assert claim.address not in routed()
            run_ip("route add 10.61.0.9 via 10.99.0.3 proto bird metric 32")  # it is back once ours is gone
            await pass_time(world, 30)

            assert not routed()
            assert "10.61.0.9 of web was taken while this host was off" in asker.holdings.warnings()[0]

    in_own_network(play)
