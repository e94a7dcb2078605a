"""Pools say what addresses are for, and the ring still decides who issues them."""

from dataclasses import replace

from support.holders import leased
from support.pools import inside
from support.verbs import answer, answer_or_refusal, refusal
from support.worlds import world_of

from ringipam.api.cluster import Apply
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Leased, Release
from ringipam.errors import NoSpaceError, NotFoundError, OutOfRangeError
from ringipam.model.address import parse_address
from ringipam.model.plan import Plan, Pool
from sim.assembly import World

RETURNED_MS = 35_000
"""Within this time a host gives away what it may not use: rests and a round of housekeeping."""


def planned(*edge: str, **pools: Pool) -> World:
    """Three hosts with these pools. `edge` are those with the tag."""
    world = world_of(hosts=3, address_range="10.0.0.0/24")
    for name in edge:
        world.crash(name)
        world.hosts[name].settings = replace(world.hosts[name].settings, tags=("edge",))
        world.restart(name)
    world.run_for(4_000)
    answer(world, "h1", Apply(Plan(pools)))
    world.run_for(1_000)
    return world


def pool_request(holder: str, pool: str = "pods") -> Allocate:
    return Allocate(holder, None, 5_000, pool=pool)


def owned_of_pool(world: World, host: str) -> int:
    peer = world.hosts[host].peer
    assert peer is not None
    assert peer.ring is not None
    return peer.ring.owners(*Pool("10.0.0.0/25").subnet.range)[world.hosts[host].settings.peer]


PODS = Pool("10.0.0.0/28")


def test_only_requests_that_name_a_pool_get_its_addresses() -> None:
    world = planned(pods=PODS)

    for host in world.hosts:
        assert inside(leased(answer(world, host, pool_request(f"{host}-pod"))), PODS.cidr)
        assert not inside(leased(answer(world, host, Allocate(f"{host}-other", None, 5_000))), PODS.cidr)


def test_the_same_id_gets_the_same_address_again_also_after_its_pool_has_grown() -> None:
    world = planned(pods=PODS)
    first = leased(answer(world, "h1", pool_request("c1")))
    answer(world, "h2", Apply(Plan({"pods": Pool("10.0.0.0/27")})))
    world.run_for(1_000)

    assert leased(answer(world, "h1", pool_request("c1"))) == first


def test_a_pool_that_covers_a_whole_range_is_the_default() -> None:
    world = planned(all=Pool("10.0.0.0/24", gateway="10.0.0.254"))

    assert {leased(answer(world, "h1", Allocate(f"c{n}", None, 5_000))).at for n in range(3)}


def test_a_host_without_the_tag_issues_nothing_of_a_pool_and_names_the_tag() -> None:
    world = planned("h2", public=Pool("10.0.0.0/28", hosts=("edge",)))

    for verb in (pool_request("c1", "public"), ClaimAddress("c2", parse_address("10.0.0.5"), 28, 5_000)):
        refusal(world, "h1", verb, OutOfRangeError, "is for hosts with the tag edge")
    assert inside(leased(answer(world, "h2", pool_request("c1", "public"))), "10.0.0.0/28")


def test_a_host_without_the_tag_gives_what_it_owns_of_a_pool_to_hosts_that_have_it() -> None:
    world = planned("h3", public=Pool("10.0.0.0/25", hosts=("edge",)))

    world.run_for(RETURNED_MS)

    third = world.hosts["h3"]
    assert third.peer is not None
    owned = third.peer.ring
    assert owned is not None
    held = {lease.at for host in world.hosts.values() for lease in host.disk.durable.leases.values()}
    for start, end, claim in owned.segments(*Pool("10.0.0.0/25").subnet.range):
        assert claim.owner == third.settings.peer or set(range(start, end)) <= held


def test_the_last_free_address_of_a_pool_is_found_by_a_host_that_has_the_tag() -> None:
    world = planned("h2", "h3", public=Pool("10.0.0.0/28", hosts=("edge",)))

    found = [answer(world, "h3", pool_request(f"c{number}", "public"), may_fail=NoSpaceError) for number in range(14)]

    assert len({leased(one).at for one in found[:-1]}) == 13, "the 14th is in use since before"
    assert isinstance(found[-1], NoSpaceError)


def test_what_a_pool_excludes_is_never_issued_and_can_be_claimed() -> None:
    world = planned(pods=Pool("10.0.0.16/28", exclude=("10.0.0.20/30",), gateway="10.0.0.17"))
    gateway = parse_address("10.0.0.17")

    issued = []
    while isinstance(got := answer_or_refusal(world, "h1", pool_request(f"c{len(issued)}")), Leased):
        issued.append(got.lease.at)

    assert {*issued} == {*range(gateway + 1, gateway + 14)} - {*range(gateway + 3, gateway + 7)}
    assert isinstance(answer(world, "h1", ClaimAddress("router", gateway, 28, 5_000)), Leased)


def test_an_unmanaged_pool_is_only_for_addresses_that_are_claimed_by_hand() -> None:
    world = planned(printers=Pool("10.0.0.0/28", managed=False))

    refusal(world, "h1", pool_request("c1", "printers"), OutOfRangeError, "not managed: claim")

    assert isinstance(answer(world, "h1", ClaimAddress("laser", parse_address("10.0.0.9"), 28, 5_000)), Leased)


def test_a_whole_block_of_a_pool_can_be_allocated_and_none_of_another() -> None:
    world = planned(pods=Pool("10.0.0.0/26"), rest=Pool("10.0.0.64/26"))

    block = leased(answer(world, "h2", AllocateBlock("node", 28, None, 5_000, pool="pods")))

    assert inside(block, "10.0.0.0/26")
    for number in range(5):
        other = answer(world, "h2", AllocateBlock(f"b{number}", 26, None, 5_000), may_fail=NoSpaceError)
        assert isinstance(other, NoSpaceError) or not inside(leased(other), "10.0.0.0/25")


def test_requests_for_other_addresses_do_not_drain_a_pool() -> None:
    """Donors know the pools, too."""
    world = planned(pods=Pool("10.0.0.0/25"))
    before = owned_of_pool(world, "h1")
    count = 0
    while isinstance(answer_or_refusal(world, "h1", Allocate(f"c{count}", None, 5_000)), Leased):
        count += 1

    assert count == 127, "all others of the range"
    assert owned_of_pool(world, "h1") == before
    assert inside(leased(answer(world, "h2", pool_request("pod"))), "10.0.0.0/25")


def test_a_pool_that_is_not_there_is_named() -> None:
    world = planned(pods=PODS)

    refusal(world, "h1", pool_request("c1", "pots"), NotFoundError, "there is no pool 'pots'")


def test_leases_stay_whatever_becomes_of_their_pool() -> None:
    world = planned(pods=PODS)
    lease = leased(answer(world, "h1", pool_request("c1")))
    answer(world, "h1", Apply(Plan({"pods": Pool(PODS.cidr, hosts=("edge",), managed=False)})))
    world.run_for(RETURNED_MS)

    assert leased(answer(world, "h1", pool_request("c1"))) == lease
    answer(world, "h1", Release("c1"))


def test_a_host_that_has_just_joined_waits_until_it_knows_the_pools() -> None:
    world = planned(pods=PODS)
    world.add_host("h4", "observer", ("h1", "h2")).start()
    world.run_for(10)
    requests = []
    for number in range(40):
        requests.append(world.ask("h4", pool_request(f"c{number}")))
        world.run_for(10)

    world.run_for(9_000)

    assert not any(isinstance(request.answer, NotFoundError) for request in requests)


def test_a_request_that_waits_gets_an_address_of_the_pool_as_it_is_then() -> None:
    world = planned(pods=Pool("10.0.0.192/28"))  # of another host
    world.cut("h1", "h2")
    world.cut("h1", "h3")
    waiting = world.ask("h1", pool_request("late"))
    world.run_for(500)
    assert waiting.open

    answer(world, "h1", Apply(Plan({"pods": Pool("10.0.0.32/28")})))

    assert inside(leased(waiting.answer), "10.0.0.32/28")


def test_space_does_not_go_back_and_forth_between_a_pool_and_its_surroundings() -> None:
    """Housekeeping gives small free ranges to the owner around them, who may not use this one."""
    world = planned("h2", public=Pool("10.0.0.0/25", hosts=("edge",)))
    world.run_for(120_000)
    peer = world.hosts["h2"].peer
    assert peer is not None
    assert peer.ring is not None
    before = peer.ring.tokens()

    world.run_for(700_000)

    assert peer.ring.tokens() == before


def test_a_part_of_a_subnet_that_lies_in_a_pool_is_refused_and_drains_nothing() -> None:
    """CNI names such a part with `rangeStart` and `rangeEnd`."""
    world = planned(pods=Pool("10.0.0.0/25"))
    whole, before = Pool("10.0.0.0/24").subnet, owned_of_pool(world, "h1")

    refusal(
        world,
        "h1",
        Allocate("c1", whole, 5_000, span=Pool("10.0.0.64/26").subnet.range),
        OutOfRangeError,
        "belong to pools: name one with --pool (pool=…), such as pods",
    )

    assert owned_of_pool(world, "h1") == before
