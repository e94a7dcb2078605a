"""No route leads to the devices in a foreign prefix, and its containers keep theirs (docs/foreign-prefixes.md)."""

from dataclasses import replace

from support.solo import ip
from support.verbs import answer, restart, submit

from ringipam.api.cluster import AddRange, UsePrefix
from ringipam.api.host import LookAround, NoteGuest
from ringipam.api.leases import Allocate, ClaimAddress
from ringipam.core.wire.limits import STRAYS_MAX
from ringipam.features.routes.requests import FindRoutes
from ringipam.model.address import parse_cidr
from ringipam.model.lease import CONTAINER, STATIC
from ringipam.model.prefixes import OtherPath
from sim.assembly import World
from sim.world.releases import ARCHIVE, released

LAN = parse_cidr("10.0.0.0/22")
"""h1 owns it. h2 has a card there, and h3 reaches it by its default route."""
CONTAINER_AT, DEVICE_AT = ip("10.0.0.1"), ip("10.0.3.200")


def ring(**options) -> World:
    world = World(hosts=3, address_range="10.0.0.0/20", checked=False, start=False, **options)
    for host in world.hosts.values():
        host.settings = replace(host.settings, routes="direct")
        host.core = None
        host.start()
    assert answer(world, "h1", Allocate("c1", None, 5_000)).lease.at == CONTAINER_AT
    world.run_for(4_000)
    return world


def settle(world: World, hosts: str = "h1 h2 h3") -> None:
    """Let the daemons of these hosts ask for their routes."""
    for _ in range(2):
        world.run_for(1_500)
        for host in hosts.split():
            answer(world, host, FindRoutes((ip(f"198.51.100.{host[1]}"),)))
    world.run_for(1_500)


def plug_in(world: World, *, is_inner: bool = False) -> None:
    submit(world, "h2", LookAround(paths=(OtherPath(LAN, "eth1", is_inner=is_inner),)))


def way(world: World, host: str, address: int) -> str:
    """The host to which a route leads, or "" if there is none."""
    found = answer(world, host, FindRoutes())
    routes = [(owner.prefix, owner.host) for owner in found.others] + [(prefix, host) for prefix in found.own]
    matching = [route for route in routes if address in route[0].range]
    return max(matching, key=lambda route: route[0].prefix_len)[1] if matching else ""


def is_unrouted(world: World, host: str, address: int) -> bool:
    return any(address in part.range for part in answer(world, host, FindRoutes()).unrouted)


def test_a_host_routes_nothing_into_its_own_network_and_the_others_only_to_containers() -> None:
    world = ring()

    plug_in(world)
    settle(world)

    assert [way(world, host, DEVICE_AT) for host in world.hosts] == ["", "", ""]
    assert [way(world, host, CONTAINER_AT) for host in world.hosts] == ["h1", "", "h1"]
    assert is_unrouted(world, "h3", DEVICE_AT)
    assert not any(is_unrouted(world, host, CONTAINER_AT) for host in world.hosts)


def test_containers_keep_their_routes_if_the_network_of_their_host_is_larger_than_the_range() -> None:
    world = ring()
    plug_in(world)
    world.run_for(1_500)

    answer(world, "h1", FindRoutes((ip("10.9.0.1"),), near=(parse_cidr("10.0.0.0/8"),)))
    world.run_for(1_500)

    assert [way(world, "h3", address) for address in (CONTAINER_AT, DEVICE_AT)] == ["h1", ""]


def test_the_others_keep_their_routes_while_the_owner_has_not_told_of_its_containers() -> None:
    world = ring()

    plug_in(world)
    settle(world, "h2 h3")

    assert [way(world, host, DEVICE_AT) for host in ("h2", "h3")] == ["", "h1"]


def test_the_others_keep_their_routes_if_the_containers_are_too_scattered() -> None:
    world = ring()
    scattered = [LAN.start + 3 + 2 * number for number in range(STRAYS_MAX)]
    for address in scattered:
        answer(world, "h1", ClaimAddress(f"c{address}", address, 20, 5_000, class_=CONTAINER))

    plug_in(world)
    settle(world)

    assert way(world, "h3", scattered[-1]) == "h1"
    assert way(world, "h2", scattered[-1]) == ""


def test_an_owner_without_routes_yields_too() -> None:
    world = ring()
    world.hosts["h1"].settings = replace(world.hosts["h1"].settings, routes="off")
    restart(world, "h1", run_ms=3_000)

    plug_in(world)
    world.run_for(8_000)

    assert way(world, "h3", DEVICE_AT) == ""


def test_a_foreign_bridge_concerns_only_the_routes_of_its_own_host() -> None:
    world = ring()

    plug_in(world, is_inner=True)
    settle(world)

    assert [way(world, host, DEVICE_AT) for host in world.hosts] == ["h1", "", "h1"]


def test_a_claim_in_a_foreign_prefix_gets_a_route_only_for_a_guest() -> None:
    world = ring()
    plug_in(world)
    settle(world)

    answer(world, "h3", ClaimAddress("printer", DEVICE_AT, 20, 5_000))
    settle(world)
    assert way(world, "h1", DEVICE_AT) == ""

    answer(world, "h3", NoteGuest((DEVICE_AT,)))
    settle(world)
    assert way(world, "h1", DEVICE_AT) == "h3"


def test_range_use_brings_the_routes_back_also_on_the_host_that_has_the_network() -> None:
    world = ring()
    plug_in(world)
    settle(world)

    answer(world, "h3", UsePrefix(LAN))
    settle(world)

    assert [way(world, host, CONTAINER_AT + 1) for host in world.hosts] == ["h1", "h1", "h1"]


def test_a_claim_starts_no_routes_in_an_added_range_but_range_use_does_until_it_is_undone() -> None:
    world, added = ring(), parse_cidr("10.10.10.0/24")
    answer(world, "h1", AddRange(added, 10_000))
    answer(world, "h1", ClaimAddress("printer", added.start + 20, 24, 10_000))
    settle(world)
    assert way(world, "h2", added.start + 20) == ""

    answer(world, "h1", UsePrefix(added))
    settle(world)

    assert way(world, "h2", added.start + 20) == "h1"

    answer(world, "h1", UsePrefix(added, undo=True))
    settle(world)

    assert way(world, "h2", added.start + 20) == ""


def test_every_holder_from_before_the_news_keeps_its_route() -> None:
    world = ring(copies=2)
    verbs = Allocate("service", None, 5_000, STATIC), Allocate("user:ann", None, 5_000)
    addresses = [
        answer(world, "h1", verb).lease.at for verb in (*verbs, ClaimAddress("vm", ip("10.0.0.77"), 20, 5_000))
    ]

    plug_in(world)
    settle(world)

    assert [way(world, "h3", address) for address in (*addresses, DEVICE_AT)] == ["h1", "h1", "h1", ""]


def test_a_static_lease_and_a_guest_each_start_the_routes_of_an_added_range() -> None:
    world, first, second = ring(copies=2), parse_cidr("10.10.10.0/24"), parse_cidr("10.10.11.0/24")
    for added in first, second:
        answer(world, "h1", AddRange(added, 10_000))
    service = answer(world, "h1", Allocate("service", first, 10_000, STATIC)).lease.at
    machine = answer(world, "h1", Allocate("machine:vm", second, 10_000)).lease.at

    answer(world, "h1", NoteGuest((machine,)))
    settle(world)

    assert [way(world, "h2", address) for address in (service, machine)] == ["h1", "h1"]


def test_an_owner_that_goes_back_to_the_release_before_is_routed_again() -> None:
    world = ring(released=released(ARCHIVE))
    plug_in(world)
    settle(world)

    world.hosts["h1"].crash()
    world.hosts["h1"].core = released(ARCHIVE)
    world.hosts["h1"].start()
    world.run_for(8_000)

    assert way(world, "h3", CONTAINER_AT + 1) == "h1"
