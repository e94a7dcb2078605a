"""Null routes and policy rules hide routes from a lookup. They count all the same (docs/edge.md)."""

import pytest
import trio
from routed_nodes import daemon, in_own_network, publish_elsewhere, run_ip, site
from support.holders import leased

from ringipam.api.leases import Allocate, ClaimAddress
from ringipam.api.views import Why
from ringipam.errors import InUseError
from ringipam.features.by_routes.table import route_to
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import put_route, routes
from ringipam.model.address import address_text, parse_address, parse_cidr
from ringipam.model.tickets import new_ticket

pytestmark = pytest.mark.root


@pytest.mark.parametrize(
    ("network", "commands"),
    [
        ("10.64.0.0/14", "route add default dev up0 table 52; rule add priority 5270 lookup 52"),
        ("fd60::/64", "-6 route add default dev up0 table 1052; -6 rule add priority 5270 lookup 1052"),
        ("10.64.0.0/14", "route add blackhole 10.0.0.0/8"),
        ("fd60::/64", "route add blackhole fd60::/64"),
    ],
)
def test_a_taken_address_is_refused_and_a_free_one_is_found(network: str, commands: str) -> None:
    subnet = parse_cidr(network)
    taken = subnet.start + 9

    async def play() -> None:
        link = "link add up0 up type veth peer name up1; link set up1 up"
        run_ip(*f"{link}; route add {address_text(taken)} dev up0 proto bird; {commands}".split(";"))

        async with daemon(site(), "h2") as asker:
            with pytest.raises(InUseError, match="a route leads to it"):
                await asker.ask(ClaimAddress("web", taken, subnet.prefix_len, 20_000, settle_ms=100))
            assert leased(await asker.ask(Allocate("web", subnet, 20_000, settle_ms=100))).at in subnet.range

    in_own_network(play)


def test_the_routes_of_the_table_that_a_rule_prefers_count_too() -> None:
    async def play() -> None:
        run_ip(
            "link add up0 up type veth peer name up1",
            "link set up1 up",
            "route add default dev up0 table 52",
            "route add 10.64.0.128/25 dev up0 table 52",
            "rule add priority 5270 lookup 52",
        )

        async with daemon(site(), "h2") as asker:
            for number in range(20):
                verb = Allocate(f"c{number}", parse_cidr("10.64.0.0/24"), 20_000, settle_ms=100)
                assert leased(await asker.ask(verb)).at in parse_cidr("10.64.0.0/25").range

    in_own_network(play)


@pytest.mark.parametrize("has_vpn", [False, True])
def test_why_does_not_call_an_address_free_that_a_host_without_a_ring_has(has_vpn: bool) -> None:
    async def play() -> None:
        taken, free = parse_address("10.61.0.9"), parse_address("10.61.0.10")
        publish_elsewhere(taken, new_ticket(taken, 1, 1).held)
        if has_vpn:
            run_ip("route add default dev lo table 52", "rule add priority 5270 lookup 52")

        async with daemon(site(), "h2") as asker:
            assert (await asker.ask(Why(taken))).used_by == "whatever its route leads to"
            run_ip("route add 10.61.0.11 dev lo table 52" if has_vpn else "route add 10.61.0.11 dev lo")
            assert (await asker.ask(Why(parse_address("10.61.0.11")))).used_by
            assert not (await asker.ask(Why(free))).used_by
            assert not (await asker.ask(Why(parse_address("127.0.0.1")))).used_by

    in_own_network(play)


@pytest.mark.parametrize("is_alone", [False, True])
def test_an_unknown_candidate_stays_while_another_daemon_runs_on_the_host(is_alone: bool) -> None:
    async def play() -> None:
        address = parse_address("10.61.0.9")
        published = {address, new_ticket(address, 1, 1).route}
        with Netlink() as netlink:
            for one in published:
                put_route(netlink, route_to(one))
            world = site()
            world.run_for(30_000)

            async with daemon(world, "h2") as asker:
                asker.holdings.is_alone = lambda: is_alone
                await asker.holdings.wait_until_known(trio.current_time() + 20)

            assert {route.destination.start for route in routes(netlink)} == (set() if is_alone else published)

    in_own_network(play)
