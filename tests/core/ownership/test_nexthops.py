"""Which host forwards packets to which addresses: owners, and hosts whose containers use addresses of others."""

from support.disputes import with_carried_leases
from support.peers import B, C
from support.solo import Solo, ip
from support.two_rings import give_up, two_rings
from support.verbs import answer
from support.worlds import world_of

from ringipam.api.cluster import Apply
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress
from ringipam.core.wire.claims import Claim, Segment
from ringipam.core.wire.gossip import Rumour
from ringipam.core.wire.members import Health, Member, Standing
from ringipam.features.routes.requests import FindRoutes, FoundRoutes, PrefixOwner
from ringipam.features.routes.rules import route_inputs
from ringipam.model.address import Range, parse_cidr
from ringipam.model.plan import Group, Plan, Pool
from sim.assembly import World

HOP = ip("192.168.77.1")


def found(solo: Solo) -> FoundRoutes:
    answer = solo.answer(FindRoutes())
    assert isinstance(answer, FoundRoutes)
    return answer


def routes(world: World, host: str) -> dict[str, str]:
    """Return prefix → host, as `host` sees it."""
    return {str(one.prefix): one.host for one in answer(world, host, FindRoutes()).others}


def test_each_host_has_routes_to_the_ranges_of_the_others_and_none_to_its_own() -> None:
    world = World(hosts=2, address_range="10.0.0.0/24", init="consensus=2")
    answer(world, "h1", Allocate("c1", None, 5_000))
    world.run_for(5_000)

    assert routes(world, "h1") == {"10.0.0.128/25": "h2"}
    assert routes(world, "h2") == {"10.0.0.0/25": "h1"}
    assert answer(world, "h1", FindRoutes()).own == (parse_cidr("10.0.0.0/25"),)


def test_hosts_learn_where_the_others_take_packets() -> None:
    world = World(hosts=2, address_range="10.0.0.0/24", init="consensus=2")
    answer(world, "h1", Allocate("c1", None, 5_000))
    answer(world, "h1", FindRoutes((HOP,)))
    world.run_for(2_000)

    assert [one.next_hops for one in answer(world, "h2", FindRoutes()).others] == [(HOP,)]


def test_the_answer_is_the_same_object_until_something_changes() -> None:
    world = World(hosts=2, address_range="10.0.0.0/24", init="consensus=2")
    answer(world, "h1", Allocate("c1", None, 5_000))
    world.run_for(5_000)
    before = answer(world, "h1", FindRoutes())
    answer(world, "h1", Allocate("c2", None, 5_000))

    assert answer(world, "h1", FindRoutes()) is before


def test_the_daemon_is_woken_by_what_changes_routes_and_not_by_other_news() -> None:
    solo = Solo("10.0.0.0/28")
    solo.link(B)
    member = Member(B, "b:1", 9, Health.ALIVE, ())
    stray = Range(ip("10.0.0.5"), ip("10.0.0.6"))
    news = [
        ((), (member,)),
        ((Segment(ip("10.0.0.8"), ip("10.0.0.16"), Claim(0, 9, B, B)),), ()),
        ((), (member._replace(incarnation=10),)),
        ((), (member._replace(incarnation=11, next_hops=(HOP,)),)),
        ((), (member._replace(incarnation=12, next_hops=(HOP,), strays=(stray,)),)),
    ]
    woken = []
    for number, (segments, members) in enumerate(news, 1):
        inputs, answer = route_inputs(solo.peer), found(solo)
        solo.receive(B, Rumour(number, segments, members))
        woken.append((route_inputs(solo.peer) != inputs, found(solo) is not answer))

    assert woken[1:] == [(True, True), (False, False), (True, True), (True, True)]


def test_a_host_says_which_addresses_of_others_its_containers_use() -> None:
    solo, (first, second, third) = with_carried_leases(3)

    solo.answer(FindRoutes((HOP,)))
    solo.wait(1_000)

    assert first.at + 2 == second.at + 1 == third.at
    assert solo.peer.state.members.me.strays == (Range(first.at, third.at + 1),)
    prefixes = [one.prefix.range for one in found(solo).others]
    assert not any(lease.at in prefix for lease in (first, second, third) for prefix in prefixes), "they are here"


def test_an_address_that_a_host_uses_and_another_owns_gets_a_route_of_its_own() -> None:
    solo = Solo("10.0.0.0/28")
    solo.link(B)
    solo.link(C)
    owned = Segment(ip("10.0.0.0"), ip("10.0.0.16"), Claim(0, 9, B, B))
    stray = Range(ip("10.0.0.5"), ip("10.0.0.6"))
    solo.receive(B, Rumour(1, (owned,), (Member(C, "c:1", 9, Health.ALIVE, (), next_hops=(HOP,), strays=(stray,)),)))

    assert {str(one.prefix): one.host for one in found(solo).others} == {"10.0.0.0/28": "b", "10.0.0.5/32": "c"}

    removed = Member(C, "c:1", 9, Health.DEAD, (), Standing.REMOVED, next_hops=(HOP,), strays=(stray,))
    solo.receive(B, Rumour(2, (), (removed,)))
    assert {str(one.prefix): one.host for one in found(solo).others} == {"10.0.0.0/28": "b"}


def test_excluded_addresses_get_no_route_unless_they_were_claimed() -> None:
    """They are in use outside the ring, for example behind a router."""
    world = World(
        hosts=2, address_range="10.0.0.0/24", init="consensus=2", excluded=(parse_cidr("10.0.0.192/26").range,)
    )
    answer(world, "h1", Allocate("c1", None, 5_000))
    answer(world, "h2", ClaimAddress("c2", ip("10.0.0.200"), 24, 5_000))
    answer(world, "h2", FindRoutes((HOP,)))
    world.run_for(5_000)

    assert routes(world, "h1") == {"10.0.0.128/26": "h2", "10.0.0.200/32": "h2"}


def test_the_ranges_of_a_former_peer_lead_to_the_same_host() -> None:
    """A host that lost its disk is a new peer, but the containers of the old one still run there."""
    former, new = "b.0000000000b1", "b.0000000000b2"
    solo = Solo("10.0.0.0/28")
    solo.link(new)
    owned = Segment(ip("10.0.0.8"), ip("10.0.0.16"), Claim(0, 9, former, former))
    solo.receive(new, Rumour(1, (owned,), (Member(former, "b:1", 9, Health.DEAD, ()),)))
    solo.receive(new, Rumour(2, (), (Member(new, "b:1", 9, Health.ALIVE, (), next_hops=(HOP,)),)))

    assert found(solo).others == (PrefixOwner(parse_cidr("10.0.0.8/29"), "b", (HOP,), new),)


def test_the_strays_of_a_former_peer_lead_to_the_same_host() -> None:
    """Only the new peer has a tunnel."""
    former, new = "b.0000000000b1", "b.0000000000b2"
    solo = Solo("10.0.0.0/28")
    solo.link(new)
    solo.link(C)
    owned = Segment(ip("10.0.0.0"), ip("10.0.0.16"), Claim(0, 9, C, C))
    stray = Range(ip("10.0.0.5"), ip("10.0.0.6"))
    solo.receive(new, Rumour(1, (owned,), (Member(former, "b:1", 9, Health.DEAD, (), strays=(stray,)),)))

    assert {str(owner.prefix): owner.peer for owner in found(solo).others} == {"10.0.0.0/28": C, "10.0.0.5/32": new}


def test_no_route_leads_to_the_host_that_only_keeps_the_lease_of_a_user_of_another_ring() -> None:
    """It would take the packets for the holder in the ring that stays, such as the answers of its DHCP server."""
    world, lease = two_rings()
    answer(world, "h1", ClaimAddress("user:bob", lease.at, 27, 5_000))
    give_up(world)
    for host in world.hosts:
        answer(world, host, FindRoutes(next_hops=(int(host[1:]),)))
    world.run_for(5_000)

    assert [one.host for one in answer(world, "h2", FindRoutes()).others if lease.at in one.prefix.range] == ["h1"]


def test_devices_get_no_route_and_groups_none_if_their_range_is_a_part_of_the_hosts_network() -> None:
    world = World(hosts=2, address_range="10.0.0.0/24", init="consensus=2", copies=1)
    answer(world, "h1", Allocate("c1", None, 5_000))
    plan = Plan(pool={"printers": Pool("10.0.0.16/28", managed=False)}, group={"web": Group(("10.0.0.200/23",))})
    answer(world, "h1", Apply(plan))

    def without_route(network: str) -> set[int]:
        routes = answer(world, "h1", FindRoutes(near=(parse_cidr(network),)))
        prefixes = *routes.own, *(one.prefix for one in routes.others)
        return {last for last in range(256) if not any(ip(f"10.0.0.{last}") in one.range for one in prefixes)}

    assert without_route("10.0.0.0/23") == {*range(16, 32)}, "a container may still have the address of the group"
    answer(world, "h1", ClaimAddress("group:web", ip("10.0.0.200"), 23, 5_000))
    assert without_route("10.0.0.0/23") == {*range(16, 32), 200}
    assert without_route("192.168.77.0/24") == {*range(16, 32)}, "the devices may be behind a router"


def test_a_container_keeps_its_route_when_a_pool_of_devices_is_laid_over_it() -> None:
    world, near = World(hosts=2, address_range="10.0.0.0/24", init="consensus=2"), (parse_cidr("10.0.0.0/23"),)
    lease = answer(world, "h1", Allocate("c1", None, 5_000)).lease
    answer(world, "h1", Apply(Plan(pool={"printers": Pool("10.0.0.0/25", managed=False)})))
    answer(world, "h1", FindRoutes((HOP,), near=near))
    world.run_for(5_000)

    assert f"{lease.address}/32" in [str(one.prefix) for one in answer(world, "h2", FindRoutes(near=near)).others]


def test_the_firewall_stays_closed_for_the_hosts_network_and_devices_but_not_for_a_virtual_address() -> None:
    world = World(hosts=2, address_range="10.0.0.0/22", init="consensus=2")
    answer(world, "h1", Allocate("c1", None, 5_000))
    plan = Plan({"printers": Pool("10.0.1.0/30", managed=False)}, {"web": Group(("10.0.1.3/32",), mode="available")})
    answer(world, "h1", Apply(plan))
    world.run_for(5_000)

    def unrouted(*near: str) -> list[str]:
        return list(map(str, answer(world, "h1", FindRoutes(near=tuple(map(parse_cidr, near)))).unrouted))

    assert unrouted() == ["10.0.1.0/31", "10.0.1.2/32"]
    assert unrouted("10.0.2.0/24") == ["10.0.1.0/31", "10.0.1.2/32", "10.0.2.0/24"]
    assert unrouted("10.0.0.0/16") == ["10.0.1.0/30"], "containers inside the hosts' network are routed"


def test_a_claim_in_the_exclude_of_a_pool_is_a_container_unless_the_pool_is_the_hosts_network() -> None:
    world = World(hosts=2, address_range="10.0.0.0/22", init="consensus=2")
    answer(world, "h1", Allocate("c1", None, 5_000))
    answer(world, "h1", Apply(Plan({"lan": Pool("10.0.1.0/24", exclude=("10.0.1.8/31",))})))
    world.run_for(5_000)
    answer(world, "h2", ClaimAddress("dns", ip("10.0.1.9"), 24, 5_000))

    def unrouted(*near: str) -> list[str]:
        networks = tuple(map(parse_cidr, near))
        answer(world, "h2", FindRoutes((HOP,), near=networks))
        world.run_for(2_000)
        return list(map(str, answer(world, "h1", FindRoutes(near=networks)).unrouted))

    assert unrouted() == ["10.0.1.8/32"]
    assert unrouted("10.0.1.0/24") == ["10.0.1.0/24"]


def test_a_block_keeps_its_route_when_a_pool_of_devices_covers_it() -> None:
    world = world_of(2, checked=False)
    block = answer(world, "h2", AllocateBlock("pods", 29, None, 5_000)).lease.block
    answer(world, "h1", Apply(Plan({"devices": Pool("10.0.0.0/24", managed=False)})))
    world.run_for(3_000)

    answer(world, "h2", FindRoutes((ip("192.168.0.2"),)))
    world.run_for(3_000)

    found = answer(world, "h1", FindRoutes((ip("192.168.0.1"),)))
    assert [(other.prefix, other.host) for other in found.others] == [(block, "h2")]
