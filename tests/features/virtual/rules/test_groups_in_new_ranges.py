"""A virtual address that is up when its range is added gets no other holder, although it has no lease yet (V6)."""

from dataclasses import replace

from group_daemons import Daemons
from group_partitions import part
from support.holders import apply, leased
from support.solo import ip
from support.verbs import answer, refusal, submit, until

from ringipam.api.cluster import AddRange, Apply, Leave, Prime
from ringipam.api.leases import Allocate, ClaimAddress, Leased
from ringipam.errors import NoSpaceError, RequestTimeoutError
from ringipam.model.address import parse_cidr
from ringipam.model.plan import Group, Plan, Pool
from sim.assembly import World

ADDRESS = ip("10.1.0.5")
RANGE = parse_cidr("10.1.0.0/24")
GROUPS = {"web": Group(("10.1.0.5/24",), hosts=("lb",), mode="available")}
POOLS = {"edge": Pool("10.1.0.0/28", hosts=("edge",))}
"""Hosts with the tag `lb` cannot lease the address."""


def ring_with_tags(*tags: str) -> tuple[World, Daemons]:
    """The group is up outside the ranges."""
    world = World(address_range="10.0.0.0/29", copies=1, checked=False, start=False)
    for host, tag in zip(world.hosts.values(), tags, strict=True):
        host.settings = replace(host.settings, tags=(tag,), housekeeping_ms=1_000)
        host.start()
    daemons = Daemons(world)
    daemons.shared.add(ADDRESS)
    answer(world, "h1", Prime(10_000))
    apply(world, "h1", **GROUPS)
    world.run_for(25_000)
    return world, daemons


def up_on_h3_without_a_lease() -> tuple[World, Daemons]:
    world, daemons = ring_with_tags("edge", "other", "lb")
    answer(world, "h3", AddRange(RANGE, 10_000))
    answer(world, "h3", Apply(Plan(POOLS, GROUPS)))
    world.run_for(10_000)
    assert daemons.up(ADDRESS) == ["h3"]
    return world, daemons


def slow_down(world: World, daemons: Daemons) -> None:
    """From now on, the daemons take two seconds to follow a change."""
    daemons.keep_ms = 2_000
    world.run_for(150)


def test_a_claim_waits_until_the_address_of_a_deleted_group_is_down() -> None:
    world, daemons = up_on_h3_without_a_lease()
    slow_down(world, daemons)
    answer(world, "h1", Apply(Plan(POOLS)))

    leased(answer(world, "h1", ClaimAddress("c", ADDRESS, 28, 5_000)))

    assert daemons.up(ADDRESS) == []


def test_an_allocation_waits_until_the_address_of_a_deleted_group_is_down() -> None:
    world, daemons = up_on_h3_without_a_lease()
    slow_down(world, daemons)
    answer(world, "h1", Apply(Plan(POOLS)))
    world.run_for(500)

    found = [
        answer(world, "h1", Allocate(f"c{number}", parse_cidr("10.1.0.4/30"), 500), may_fail=NoSpaceError)
        for number in range(2)
    ]

    assert daemons.up(ADDRESS) == ["h3"]
    assert [str(one.lease.address) for one in found if isinstance(one, Leased)] == ["10.1.0.6"]


def test_the_address_of_a_group_is_not_given_to_a_neighbour_as_a_free_fragment() -> None:
    world, daemons = up_on_h3_without_a_lease()

    world.run_for(40_000)

    assert daemons.up(ADDRESS) == ["h3"]
    assert world.hosts["h1"].disk.durable.tokens[ADDRESS].owner == world.hosts["h3"].settings.peer


def test_a_host_that_leaves_takes_it_down_before_an_heir_gets_it() -> None:
    world, daemons = up_on_h3_without_a_lease()
    slow_down(world, daemons)

    answer(world, "h3", Leave(10_000))

    assert daemons.up(ADDRESS) == []


def test_of_two_hosts_that_had_it_up_in_a_partition_the_one_that_keeps_it_becomes_the_owner() -> None:
    """`range add` has waited for the end of the partition. The other host would take the address for free."""
    world, daemons = ring_with_tags("edge", "lb", "lb")
    part(world, "h3")
    world.run_for(20_000)
    assert daemons.up(ADDRESS) == ["h2", "h3"]
    adding = submit(world, "h1", AddRange(RANGE, 30_000))
    world.network.mend_all()
    until(world, lambda: not adding.open, 30_000)
    answer(world, "h1", Apply(Plan(POOLS, GROUPS)))
    world.run_for(3_000)
    (holder,) = daemons.up(ADDRESS)

    part(world, holder)
    answer(world, "h1", Apply(Plan(POOLS)))
    refusal(world, "h1", ClaimAddress("c", ADDRESS, 28, 5_000), RequestTimeoutError)

    assert daemons.up(ADDRESS) == [holder]
