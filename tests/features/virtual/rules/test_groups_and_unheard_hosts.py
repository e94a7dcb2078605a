"""A group is up once, and keeps its address, where some host cannot know what the others have decided."""

from dataclasses import replace

import pytest
from group_daemons import Daemons
from group_partitions import part
from group_worlds import WEB, ring_with_daemons
from support.holders import allocate_all, apply
from support.solo import ip
from support.verbs import answer, refusal, submit

from ringipam.api.cluster import AddRange, Apply, Leave, Prime, RemovePeers
from ringipam.api.host import LookAround
from ringipam.api.leases import ClaimAddress, Leased
from ringipam.api.views import ShowStatus
from ringipam.core import keys
from ringipam.core.unleased.address_reports import OWN
from ringipam.errors import RequestTimeoutError
from ringipam.features.virtual.requests import ShowGroups
from ringipam.model.address import parse_cidr
from ringipam.model.plan import Group, Plan, Pool
from sim.assembly import World

pytestmark = pytest.mark.long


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
    answer(world, "h1", AddRange(parse_cidr("10.1.0.0/28"), 10_000))
    answer(world, "h1", Apply(Plan(pools, groups)))
    world.run_for(10_000)

    daemons.keep_ms = 5_000  # they are slow to take the address down
    world.run_for(600)
    answer(world, "h1", Apply(Plan(pools)))
    claimed = refusal(world, "h1", ClaimAddress("c", address, 28, 500), RequestTimeoutError)

    assert daemons.up(address) == ["h3"]
    assert not isinstance(claimed, Leased)


def ring_that_h3_has_left() -> tuple[World, Daemons]:
    """Its daemon still runs. The group is for h4, which has not started yet."""
    world = World(address_range="10.0.0.0/27", copies=1, checked=False)
    world.add_host("h4", "observer", ["h1", "h2", "h3"])
    daemons = Daemons(world)
    daemons.shared.add(WEB)
    answer(world, "h1", Prime(10_000))
    apply(world, "h1", web=Group(("10.0.0.20/27",), prefer="h4", mode="available"))
    world.run_for(15_000)
    answer(world, "h3", Leave(10_000))
    world.run_for(2_000)
    return world, daemons


def test_a_newcomer_that_only_a_departed_host_knows_brings_up_no_group() -> None:
    """No member would wait for it before the address gets another holder."""
    world, daemons = ring_that_h3_has_left()
    part(world, "h3", "h4")
    world.hosts["h4"].start()
    world.run_for(20_000)

    apply(world, "h1")
    world.run_for(80_000)

    assert "10.0.0.20" in allocate_all(world, "h1")
    assert daemons.up(WEB) == []


def test_once_members_know_it_it_does_also_after_a_restart_while_it_is_cut_off() -> None:
    world, daemons = ring_that_h3_has_left()
    allocate_all(world, "h1")  # so h4 owns no address
    world.hosts["h4"].start()
    world.run_for(20_000)
    part(world, "h4")
    world.crash("h4")
    world.run_for(10_000)

    world.restart("h4")
    world.run_for(30_000)

    assert "h4" in daemons.up(WEB)


def replaced_voters_after_a_forced_removal() -> tuple[World, Daemons]:
    """h1 and h2 still take h1 to h5 for the voters. Without two of these, they would be a majority."""
    world, daemons = ring_with_daemons(7, "10.0.0.0/26")
    daemons.keep_ms = 400
    apply(world, "h1", web=Group(("10.0.0.20/26",), prefer="h3", mode="majority"))
    world.run_for(15_000)
    part(world, "h1", "h2")
    world.run_for(100_000)
    world.crash("h4")
    world.crash("h5")

    removed = answer(world, "h1", RemovePeers(("h4", "h5"), 20_000, off=True, force=True))
    world.run_for(20_000)

    assert isinstance(removed, dict), removed
    return world, daemons


def test_a_forced_removal_gives_no_majority_to_voters_that_were_replaced() -> None:
    _, daemons = replaced_voters_after_a_forced_removal()

    assert daemons.up(WEB) == ["h3"]


def test_replaced_voters_get_no_majority_after_a_restart_when_they_take_all_members_for_alive() -> None:
    world, daemons = replaced_voters_after_a_forced_removal()
    world.crash("h1")
    world.crash("h2")

    world.restart("h1")
    world.restart("h2")
    world.run_for(30_000)

    assert daemons.up(WEB) == ["h3"]


@pytest.mark.parametrize("later_ms", [1_460, 3_650, 6_570])
def test_replaced_voters_get_no_majority_when_the_sides_meet_before_they_hear_of_the_newer_voters(
    later_ms: int,
) -> None:
    world, daemons = replaced_voters_after_a_forced_removal()
    world.run_for(later_ms)

    world.network.mend_all()
    world.run_for(15_000)

    assert daemons.up(WEB) == ["h3"]


OUTSIDE = ip("192.0.2.1")
ON_H1 = Group(("192.0.2.1/32",), prefer="h1", mode="majority")


def remove_most_voters(world: World) -> None:
    dead = "h3", "h4", "h5"
    for host in dead:
        world.crash(host)
    world.run_for(15_000)
    answer(world, "h1", RemovePeers(dead, 20_000, off=True))


def test_a_repaired_majority_outlives_a_restart_while_another_member_is_down() -> None:
    world, daemons = ring_with_daemons(7, "10.0.0.0/26")
    daemons.keep_ms = 400
    apply(world, "h1", web=ON_H1)
    world.run_for(15_000)
    remove_most_voters(world)
    world.run_for(8_000)
    assert daemons.up(OUTSIDE) == ["h1"]

    world.crash("h7")
    world.crash("h1")
    world.run_for(5_000)
    world.restart("h1")
    world.run_for(30_000)

    assert daemons.up(OUTSIDE) == ["h1"]


def test_the_first_group_comes_up_long_after_a_removal_while_another_member_is_down() -> None:
    """Without groups, the removed voters were not replaced."""
    world, daemons = ring_with_daemons(7, "10.0.0.0/26")
    daemons.keep_ms = 400
    remove_most_voters(world)
    world.run_for(20_000)
    world.crash("h7")
    world.run_for(20_000)

    apply(world, "h1", web=ON_H1)
    world.run_for(20_000)

    assert daemons.up(OUTSIDE) == ["h1"]


def test_status_names_the_member_for_whose_sake_removed_voters_still_count() -> None:
    world, daemons = ring_with_daemons(7, "10.0.0.0/26")
    daemons.keep_ms = 400
    apply(world, "h1", web=ON_H1)
    world.run_for(15_000)
    world.crash("h7")
    world.run_for(15_000)
    assert "removed voters" not in str(answer(world, "h1", ShowStatus()))
    for host in ("h3", "h4", "h5"):
        world.crash(host)
    answer(world, "h1", RemovePeers(("h3", "h4", "h5"), 20_000, off=True, force=True))
    world.run_for(20_000)

    assert daemons.up(OUTSIDE) == []
    for verb in (ShowStatus(), ShowGroups()):
        assert "removed voters count until h7 can be reached" in str(answer(world, "h1", verb))

    world.restart("h7")
    world.run_for(20_000)
    assert daemons.up(OUTSIDE) == ["h1"]
    assert "removed voters" not in str(answer(world, "h1", ShowStatus()))


def ring_whose_only_owner_is_down(prefer: str) -> tuple[World, Daemons]:
    """h2 has the group, and owns no address. h3 has not started yet."""
    world = World(hosts=1, init="alone", address_range="10.0.0.0/27", copies=1, checked=False)
    world.add_host("h2", "observer", ["h1"])
    world.add_host("h3", "observer", ["h1", "h2"])
    daemons = Daemons(world)
    daemons.shared.add(WEB)
    answer(world, "h1", Prime(10_000))
    apply(world, "h1", web=Group(("10.0.0.20/27",), prefer=prefer, mode="available"))
    world.run_for(10_000)
    allocate_all(world, "h1")
    world.hosts["h2"].start()
    world.run_for(20_000)
    world.crash("h1")
    world.run_for(15_000)
    assert daemons.up(WEB) == ["h2"]
    return world, daemons


def test_a_group_is_not_handed_to_a_newcomer_that_may_not_bring_it_up() -> None:
    world, daemons = ring_whose_only_owner_is_down(prefer="h3")

    world.hosts["h3"].start()
    world.run_for(30_000)

    assert daemons.up(WEB) == ["h2"]
    assert "has reached no member that owns addresses" in str(answer(world, "h2", ShowGroups()))
    world.restart("h1")
    world.run_for(30_000)
    assert daemons.up(WEB) == ["h3"]


def test_a_member_with_the_data_of_an_earlier_release_is_no_newcomer() -> None:
    world, daemons = ring_whose_only_owner_is_down(prefer="h2")
    world.crash("h2")
    del world.hosts["h2"].disk.durable.meta[keys.INTRODUCED.name]

    world.restart("h2")
    world.run_for(30_000)

    assert daemons.up(WEB) == ["h2"]


def test_a_newcomer_is_still_one_after_a_restart() -> None:
    world, daemons = ring_that_h3_has_left()
    part(world, "h3", "h4")
    world.hosts["h4"].start()
    world.run_for(20_000)
    world.crash("h4")

    world.restart("h4")
    world.run_for(20_000)

    assert "h4" not in daemons.up(WEB)


def test_status_names_the_voters_without_which_a_group_is_down() -> None:
    world, daemons = ring_with_daemons(3, "10.0.0.0/26")
    apply(world, "h1", web=ON_H1)
    world.run_for(15_000)
    world.crash("h3")
    world.run_for(15_000)
    assert "voters" not in str(answer(world, "h1", ShowStatus())["warnings"])

    world.crash("h2")
    world.run_for(15_000)

    assert daemons.up(OUTSIDE) == []
    assert "most voters are out of reach (h2, h3)" in str(answer(world, "h1", ShowStatus())["warnings"])


def test_status_names_a_host_that_has_the_address_of_a_group_by_itself_unless_the_group_is_there() -> None:
    world, daemons = ring_with_daemons(3, "10.0.0.0/26")
    apply(world, "h1", web=ON_H1)
    world.run_for(15_000)
    assert daemons.up(OUTSIDE) == ["h1"]

    for host in ("h1", "h2"):
        submit(world, host, LookAround((), (), {OUTSIDE: OWN}, {}))
    world.run_for(12_000)

    for host in world.hosts:
        warnings = [text for text in answer(world, host, ShowStatus())["warnings"] if "by itself" in text]
        assert warnings == ["h2 has 192.0.2.1 of the group web by itself: remove it there"]
