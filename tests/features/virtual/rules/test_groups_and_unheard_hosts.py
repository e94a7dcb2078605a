"""A group is up once, and keeps its address, where some host cannot know what the others have decided."""

from __future__ import annotations

from dataclasses import replace

from group_daemons import Daemons
from holders import answer, apply
from solo import ip

from ringipam.api.cluster import AddRange, Apply, Prime
from ringipam.api.leases import ClaimAddress, Leased
from ringipam.model.address import parse_cidr
from ringipam.model.plan import Group, Plan, Pool
from sim.cluster import World


def part(world: World, *side: str) -> None:
    for host in side:
        for other in sorted(world.hosts.keys() - side):
            world.cut(host, other)


def test_an_address_that_is_up_in_a_new_range_is_not_granted_before_it_is_leased() -> None:
    """Its host lacks the tag of the pool, and so cannot lease it. The new owner would take it for free."""
    world = World(address_range="10.0.0.0/29", copies=1, checked=False, start=False)
    for host, tag in zip(world.hosts.values(), ("edge", "other", "lb"), strict=True):
        host.settings = replace(host.settings, tags=(tag,))
        host.start()
    daemons, address = Daemons(world), ip("10.1.0.5")
    groups = {"web": Group(("10.1.0.5/24",), hosts=("lb",), mode="available")}
    pools = {"edge": Pool("10.1.0.0/28", hosts=("edge",))}
    answer(world, "h1", Prime(10_000))
    apply(world, "h1", **groups)
    world.run_for(25_000)
    assert isinstance(answer(world, "h1", AddRange(parse_cidr("10.1.0.0/28"), 10_000)), dict)
    assert isinstance(answer(world, "h1", Apply(Plan(pools, groups))), dict)
    world.run_for(10_000)

    part(world, "h3")
    answer(world, "h1", Apply(Plan(pools)))
    claimed = answer(world, "h1", ClaimAddress("c", address, 28, 5_000))

    assert daemons.up(address) == ["h3"]
    assert not isinstance(claimed, Leased)
