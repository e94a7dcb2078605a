"""An added range may be a network of devices. It does not become the default, and has no routes until it is used."""

import pytest
from support.solo import ip
from support.verbs import answer, lose_disk, restart
from support.worlds import with_old_host, world_of

from ringipam.api.cluster import AddRange, Apply
from ringipam.api.defaults import ShowPreferred
from ringipam.api.leases import Allocate, ClaimAddress, Release
from ringipam.features.routes.requests import FindRoutes
from ringipam.model.address import parse_cidr
from ringipam.model.plan import Group, Plan, Pool
from ringipam.model.preference import Added, by_preference
from sim.assembly import World

OLD, OFFICE = "10.0.0.0/26", "9.0.0.0/24"
ISSUABLE = 62


def ring(*added: str, first: str = OLD) -> World:
    world = world_of(3, address_range=first)
    for text in added:
        answer(world, "h1", AddRange(parse_cidr(text), 10_000))
    return world


def subnets(world: World, host: str, count: int = 1, prefix: str = "c") -> list[str]:
    leased = (answer(world, host, Allocate(f"{prefix}{number}", None, 10_000)) for number in range(count))
    return [str(found.lease.subnet) for found in leased]


@pytest.mark.parametrize("new", [OFFICE, "11.0.0.0/24"])
def test_an_added_range_serves_only_when_the_older_range_is_full(new: str) -> None:
    world = ring(new)

    assert subnets(world, "h2") == [OLD]
    assert subnets(world, "h1", ISSUABLE - 1) == [OLD] * (ISSUABLE - 2) + [new]


def test_added_ranges_serve_in_the_order_of_their_age() -> None:
    world = ring("11.0.0.0/29", OFFICE, first="10.0.0.0/28")

    assert subnets(world, "h1", 20) == ["10.0.0.0/28"] * 13 + ["11.0.0.0/29"] * 6 + [OFFICE]


def test_the_default_stays_after_a_restart_and_on_a_new_peer() -> None:
    world = ring(OFFICE)
    restart(world, "h2")
    lose_disk(world, "h3")

    assert subnets(world, "h3") + subnets(world, "h2") == [OLD, OLD]


def test_a_default_that_a_pool_covers_stays() -> None:
    world = ring()
    answer(world, "h1", Apply(Plan({"all": Pool(OLD)})))
    answer(world, "h1", AddRange(parse_cidr(OFFICE), 10_000))

    assert subnets(world, "h1", 40) == [OLD] * 40


def test_the_first_range_of_ipv4_does_not_replace_a_default_of_ipv6() -> None:
    world = ring(OFFICE, first="fd00::/112")

    assert answer(world, "h1", ShowPreferred()).subnets == (parse_cidr("fd00::/112"),)


def test_an_added_range_takes_over_from_a_drained_one_and_older_ranges_keep_their_order() -> None:
    old, office, storage = map(parse_cidr, (OLD, OFFICE, "8.0.0.0/24"))

    assert by_preference([storage, office], {storage}, {office: Added(2, old)}) == (office, storage)
    assert by_preference([old, office], (), {}) == (office, old)


@pytest.mark.parametrize("host", ["h1", "h2"])
def test_a_released_address_rests_while_an_added_range_has_free_ones(host: str) -> None:
    world = ring()
    subnets(world, host, ISSUABLE - 1)
    answer(world, "h1", AddRange(parse_cidr(OFFICE), 10_000))
    world.run_for(1_000)
    answer(world, host, Release("c0"))

    assert subnets(world, host, prefix="next") == [OFFICE]


def is_routed(world: World, host: str, address: str) -> bool:
    routes = answer(world, host, FindRoutes())
    prefixes = *routes.own, *(other.prefix for other in routes.others)
    return any(ip(address) in prefix.range for prefix in prefixes)


@pytest.mark.feature("routes")
def test_an_added_range_gets_routes_with_its_first_container_and_its_devices_never() -> None:
    world = ring(OFFICE)
    world.run_for(6_000)
    assert not any(is_routed(world, host, "9.0.0.20") for host in world.hosts)
    assert answer(world, "h2", FindRoutes()).unrouted == (parse_cidr(OFFICE),)

    answer(world, "h1", Apply(Plan({"devices": Pool("9.0.0.0/25", managed=False)})))
    answer(world, "h1", ClaimAddress("printer", ip("9.0.0.20"), 24, 5_000))
    world.run_for(6_000)
    assert not is_routed(world, "h2", "9.0.0.200")

    lease = answer(world, "h3", Allocate("c1", parse_cidr(OFFICE), 5_000)).lease
    world.run_for(6_000)
    assert all(is_routed(world, host, str(lease.address)) for host in world.hosts)
    assert not any(is_routed(world, host, "9.0.0.20") for host in world.hosts)


@pytest.mark.feature("routes")
def test_containers_of_the_last_release_in_an_added_range_have_routes() -> None:
    world = with_old_host()
    answer(world, "h1", AddRange(parse_cidr(OFFICE), 10_000))
    world.run_for(1_000)
    lease = answer(world, "h3", Allocate("c1", parse_cidr(OFFICE), 5_000)).lease
    world.run_for(10_000)

    assert is_routed(world, "h1", str(lease.address))


@pytest.mark.feature("routes")
def test_a_virtual_address_in_an_added_range_has_a_route_and_its_neighbours_have_none() -> None:
    world = ring(OFFICE)
    answer(world, "h1", Apply(Plan(group={"web": Group(("9.0.0.100/32",))})))
    answer(world, "h1", ClaimAddress("group:web", ip("9.0.0.100"), 32, 5_000))
    world.run_for(6_000)

    assert is_routed(world, "h2", "9.0.0.100")
    assert not is_routed(world, "h2", "9.0.0.20")
