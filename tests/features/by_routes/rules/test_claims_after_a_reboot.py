"""A claim by routes outlives a reboot: its holder may use the address without asking (docs/edge.md)."""

from __future__ import annotations

import pytest
import trio
from holders import leased
from test_holder_routes import daemon, flush, in_own_network, pass_time, publish_elsewhere, routed, run_ip, site

from ringipam.api.leases import ClaimAddress, Release
from ringipam.errors import InUseError
from ringipam.features.by_routes.table import route_to
from ringipam.features.by_routes.tickets import new_ticket
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import put_route
from ringipam.model.address import parse_address
from ringipam.server.questions import leases_of

pytestmark = pytest.mark.root

ADDRESS = parse_address("10.61.0.9")
CLAIM = ClaimAddress("db", ADDRESS, 24, 20_000, settle_ms=1_000)
CANDIDATE = new_ticket(ADDRESS, 1, 1)


async def claim_and_reboot():
    async with daemon(world := site(), "h2") as asker:
        lease = leased(await asker.ask(CLAIM))
    flush()
    return world, lease.lease


@pytest.mark.parametrize("ticket", [CANDIDATE, CANDIDATE.held], ids=["candidate", "holder"])
def test_a_claim_whose_address_another_host_has_is_shown_and_comes_back_when_that_gives_it_up(ticket) -> None:
    async def play() -> None:
        world, number = await claim_and_reboot()
        publish_elsewhere(ADDRESS, ticket)

        async with daemon(world, "h2", boot="other") as asker:
            await pass_time(world, 25)
            assert not routed(), "the other holder is not disturbed"
            with pytest.raises(InUseError, match="db must not use it"):
                await asker.ask(CLAIM)
            (warning,) = asker.holdings.warnings()
            assert warning.startswith("10.61.0.9 of db was taken while this host was off")

            run_ip("-4 route flush proto bird", "-6 route flush proto bird")
            await pass_time(world, 15)
            assert ADDRESS in routed()
            assert not asker.holdings.warnings()
            assert [lease.lease for lease in await leases_of(asker)] == [number]

    in_own_network(play)


def test_the_warning_ends_with_the_claim() -> None:
    async def play() -> None:
        world, _ = await claim_and_reboot()
        publish_elsewhere(ADDRESS, CANDIDATE.held)

        async with daemon(world, "h2", boot="other") as asker:
            await pass_time(world, 2)
            assert asker.holdings.warnings()
            await asker.ask(Release("db"))
            await pass_time(world, 2)
            assert not asker.holdings.warnings()

    in_own_network(play)


def test_a_holder_without_routes_is_not_cut_off_by_each_further_try() -> None:
    async def play() -> None:
        world, _ = await claim_and_reboot()
        async with daemon(world, "h1") as other:
            world.crash("h2")
            await other.ask(ClaimAddress("web", ADDRESS, 24, 20_000, settle_ms=1_000))
        flush()
        world.restart("h2")
        world.run_for(10_000)

        async with daemon(world, "h2", boot="other") as asker:
            await pass_time(world, 5)
            for _ in range(60):
                await trio.sleep(0.5)
                assert not routed()
            assert asker.holdings.warnings()

    in_own_network(play)


def test_a_claim_is_taken_again_although_a_killed_process_has_left_its_route_without_a_ticket() -> None:
    async def play() -> None:
        world, number = await claim_and_reboot()
        with Netlink() as netlink:
            put_route(netlink, route_to(ADDRESS))

        async with daemon(world, "h2", boot="other") as asker:
            assert leased(await asker.ask(CLAIM)).lease == number

    in_own_network(play)


def test_a_claim_is_taken_again_although_its_new_ticket_is_deleted_during_the_wait() -> None:
    """As by `ip route flush`, or when `lo` goes down. No other host has the address."""

    async def play() -> None:
        world, number = await claim_and_reboot()

        async with daemon(world, "h2", boot="other") as asker:
            await asker.holdings.wait_until_known(trio.current_time() + 20)
            await trio.sleep(0.3)
            assert ADDRESS in routed()
            flush()

            assert leased(await asker.ask(CLAIM)).lease == number

    in_own_network(play)
