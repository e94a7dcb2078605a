"""A change of mode takes no group down, also if a member is leaving or off."""

import pytest
from group_daemons import Daemons
from group_worlds import WEB, ring_with_daemons
from support.holders import apply, leased
from support.verbs import answer, answer_or_refusal, refusal

from ringipam.api.cluster import Apply, Leave
from ringipam.api.leases import Allocate
from ringipam.errors import NotReadyError, RequestTimeoutError
from ringipam.features.virtual.requests import ShowGroups
from ringipam.model.lease import STATE, spare_id
from ringipam.model.plan import Group, Plan
from sim.assembly import World

pytestmark = pytest.mark.long


BY_MAJORITY = Group(("10.0.0.20/24",), prefer="h2", mode="majority")


def available_on_h1() -> tuple[World, Daemons]:
    world, daemons = ring_with_daemons(4)
    daemons.shared.add(WEB)
    apply(world, "h1", web=Group(("10.0.0.20/24",), prefer="h1", mode="available"))
    world.run_for(15_000)
    return world, daemons


def begin_to_leave(world: World, host: str) -> None:
    leased(answer(world, host, Allocate(spare_id("ready", 1), None, 5_000, "spare", {STATE: "active"})))
    refusal(world, host, Leave(timeout_ms=5_000, drop_leases=True), RequestTimeoutError, "waiting for spare addresses")


def test_a_member_that_is_leaving_confirms_the_change() -> None:
    world, daemons = available_on_h1()
    begin_to_leave(world, "h4")

    apply(world, "h1", web=BY_MAJORITY)
    world.run_for(45_000)

    assert daemons.up(WEB) == ["h2"]


@pytest.mark.parametrize("name", ["web", "renamed"])
def test_a_change_of_mode_is_refused_while_the_owner_of_the_address_is_leaving(name: str) -> None:
    world, _ = available_on_h1()
    begin_to_leave(world, "h1")

    refusal(world, "h2", Apply(Plan(group={name: BY_MAJORITY})), NotReadyError, "h1 owns 10.0.0.20 and is leaving")


def test_the_holder_hands_the_group_over_only_once_all_have_confirmed() -> None:
    world, daemons = available_on_h1()
    world.crash("h4")
    apply(world, "h1", web=BY_MAJORITY)
    world.run_for(30_000)
    assert daemons.up(WEB) == ["h1"]
    assert "before all have confirmed its new mode" in str(answer(world, "h1", ShowGroups()))

    world.restart("h4")
    world.run_for(60_000)

    assert daemons.up(WEB) == ["h2"]


@pytest.mark.parametrize("first", ["web", "former"])
def test_a_change_to_available_beside_an_absent_host_is_refused_if_the_group_would_go_down(first: str) -> None:
    world, daemons = ring_with_daemons(4)
    for name in first, "web":
        apply(world, "h1", **{name: BY_MAJORITY})
        world.run_for(20_000)
    world.crash("h4")
    world.run_for(30_000)

    found = answer_or_refusal(
        world, "h1", Apply(Plan(group={"web": Group(("10.0.0.20/24",), prefer="h2", mode="available")}))
    )
    world.run_for(15_000)

    assert ("under a former name" in str(found)) == (first == "former")
    assert daemons.up(WEB) == ["h2"]


def test_a_group_moves_while_it_waits_for_the_address_of_one_in_mode_available() -> None:
    world, daemons = available_on_h1()
    world.crash("h4")
    for host in "h1", "h2":
        apply(world, "h1", db=Group(("10.0.0.20/24", "10.0.0.21/24"), prefer=host, mode="majority"))
        world.run_for(45_000)

    assert (daemons.up(WEB), daemons.up(WEB + 1)) == ([], ["h2"])
