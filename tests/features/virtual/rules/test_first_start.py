"""A plan that arrives late brings no group up over a container outside the ranges (S37)."""

import pytest
from group_daemons import Daemons
from support.holders import apply, leased
from support.solo import ip
from support.verbs import answer, cut_off, warnings
from support.worlds import world_of

from ringipam.api.host import LookAround
from ringipam.api.leases import Release
from ringipam.core.wire.gossip import Members, Rumour
from ringipam.features.by_routes.requests import RecordLease
from ringipam.model.lease import TICKET
from ringipam.model.plan import Group

pytestmark = pytest.mark.long


ADDRESS = ip("10.60.0.2")


@pytest.mark.parametrize("preferred", ["h1", "h3"], ids=["it has asked while it was cut off", "another host"])
def test_a_group_stays_down_while_a_container_on_another_host_has_its_address(preferred: str) -> None:
    world = world_of(3, copies=0, checked=False)
    Daemons(world)
    for host in world.hosts:
        answer(world, host, LookAround())
    cut_off(world, "h1")
    apply(world, "h1", web=Group(("10.60.0.2/32",), prefer=preferred))
    world.run_for(15_000)
    leased(answer(world, "h2", RecordLease("", "c", ADDRESS, 29, "container", {TICKET: "1"})))

    world.network.mend_all()
    world.run_for(25_000)
    world.crash("h2")  # its container goes on
    world.run_for(25_000)
    world.restart("h2")

    assert not any(host.peer.state.holders.configured for host in world.hosts.values())
    assert "c on h2 has it" in warnings(world, preferred)
    answer(world, "h2", Release("c"))
    world.run_for(15_000)
    assert world.hosts[preferred].peer.state.holders.configured == {ADDRESS}


def test_a_group_that_was_deleted_on_one_side_and_shrunk_on_the_other_asks_again() -> None:
    world = world_of(3, copies=0, checked=False)
    Daemons(world)
    for host in world.hosts:
        answer(world, host, LookAround())
    apply(world, "h1", web=Group(("10.60.0.2/32", "10.60.0.3/32", "10.60.0.4/32"), prefer="h1"))
    world.run_for(20_000)
    cut_off(world, "h3")
    world.run_for(10_000)
    apply(world, "h1")
    apply(world, "h3", web=Group(("10.60.0.2/32", "10.60.0.3/32"), prefer="h1"))
    world.run_for(40_000)
    leased(answer(world, "h2", RecordLease("", "c", ADDRESS, 29, "container", {TICKET: "1"})))

    world.network.mend_all()
    world.run_for(40_000)

    assert [host.peer.state.holders.configured for host in world.hosts.values()] == [{ADDRESS + 1}, set(), set()]


def test_the_mode_that_a_group_had_under_a_former_name_blocks_no_later_plan() -> None:
    world = world_of(3, copies=0, checked=False)
    Daemons(world).shared.add(ADDRESS)
    for host in world.hosts:
        answer(world, host, LookAround())
    for name, mode in ("former", "available"), ("web", "available"), ("web", "majority"):
        apply(world, "h1", **{name: Group(("10.60.0.2/32",), prefer="h1", mode=mode)})
        world.run_for(20_000)
    world.crash("h3")
    world.run_for(30_000)

    apply(world, "h1", www=Group(("10.60.0.2/32",), prefer="h2"))
    world.run_for(30_000)

    assert world.hosts["h2"].peer.state.holders.configured == {ADDRESS}


@pytest.mark.parametrize("later", [{}, {"web": Group(("10.60.0.20/32",))}], ids=["deleted", "changed"])
def test_a_former_address_does_not_come_up_if_the_voters_answer_before_gossip_does(later: dict[str, Group]) -> None:
    world = world_of(3, copies=0, checked=False)
    daemons = Daemons(world)
    for host in world.hosts:
        answer(world, host, LookAround())
    apply(world, "h1", web=Group(("10.60.0.2/32",), prefer="h3"))
    world.run_for(20_000)
    assert daemons.up(ADDRESS) == ["h3"]
    cut_off(world, "h3")
    world.run_for(10_000)
    apply(world, "h1", **later)
    world.run_for(40_000)
    leased(answer(world, "h2", RecordLease("", "c", ADDRESS, 29, "container", {TICKET: "1"})))

    world.network.mend_all()
    for kind in (Members, Rumour) * 100:
        world.drop_next(kind)

    assert not world.run_until(lambda: bool(daemons.up(ADDRESS)), 30_000)


def test_a_host_whose_network_comes_late_hears_the_others_before_it_takes_a_group() -> None:
    world = world_of(3, copies=0, checked=False)
    daemons = Daemons(world)
    apply(world, "h1", web=Group(("10.60.0.2/32",), prefer="h1", mode="available"))
    world.run_for(10_000)
    world.crash("h3")
    apply(world, "h1")
    cut_off(world, "h3")
    daemons.unfit["h3"] = ("web",)
    world.restart("h3")
    world.run_for(12_000)

    daemons.unfit.clear()
    world.loop.after(1_000, world.network.mend_all)

    assert not world.run_until(lambda: bool(daemons.up(ADDRESS)), 20_000)
