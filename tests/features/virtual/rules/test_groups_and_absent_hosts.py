"""A group keeps its address where a change of the plan or a restart meets a host that is away."""

from dataclasses import replace
from itertools import product

import pytest
from group_daemons import Daemons
from group_worlds import WEB, Mode, ring_with_daemons
from msgspec.structs import replace as changed
from support.absences import remove
from support.holders import apply, lease_for
from support.verbs import answer, cut_off, refusal, restart

from ringipam.api.cluster import Apply
from ringipam.api.leases import Allocate, ClaimAddress
from ringipam.api.views import ShowStatus
from ringipam.core.wire.gossip import Members
from ringipam.core.wire.links import Envelope
from ringipam.core.wire.space import SpaceRequest
from ringipam.errors import InUseError, NotReadyError
from ringipam.features.virtual.requests import ShowGroups
from ringipam.features.virtual.voters import FirstVoters
from ringipam.model.plan import Group, Plan
from sim.assembly import World

pytestmark = pytest.mark.long


@pytest.mark.parametrize(("name", "mode"), [("www", "majority"), ("web", "available")])
def test_a_group_stays_up_if_it_is_changed_while_the_owner_of_its_address_is_down(name: str, mode: Mode) -> None:
    world, daemons = ring_with_daemons()
    apply(world, "h1", web=Group(("10.0.0.20/24",), prefer="h1"))
    world.run_for(20_000)
    world.crash("h1")
    world.run_for(20_000)
    assert daemons.up(WEB)

    change = Apply(Plan(group={name: Group(("10.0.0.20/24",), prefer="h1", mode=mode)}))
    refusal(world, "h2", change, NotReadyError, "h1 owns 10.0.0.20 and cannot be reached")
    world.run_for(180_000)

    assert daemons.up(WEB)


def test_with_verify_a_removed_host_that_is_switched_on_brings_up_no_group() -> None:
    world, daemons = ring_with_daemons()
    daemons.shared.add(WEB)
    host = world.hosts["h3"]
    apply(world, "h1", web=Group(("10.0.0.20/24",), prefer="h3", mode="available"))
    world.run_for(20_000)
    world.crash("h3")
    world.run_for(15_000)
    remove(world, "h1", host.settings.peer)
    apply(world, "h1")
    world.run_for(120_000)
    lease_for(world, "h1", ClaimAddress("c1", WEB, 24, 5_000, is_new=True))

    cut_off(world, "h3")
    host.settings = replace(host.settings, verify=True)
    host.start()
    world.run_for(30_000)

    assert daemons.up(WEB) == []


def test_with_verify_a_host_that_hears_nobody_does_not_renew_the_address_of_its_earlier_process() -> None:
    world, daemons = ring_with_daemons()
    daemons.shared.add(WEB)
    host = world.hosts["h3"]
    apply(world, "h1", web=Group(("10.0.0.20/24",), prefer="h3", mode="available"))
    world.run_for(20_000)
    cut_off(world, "h3")
    host.settings = replace(host.settings, verify=True)

    restart(world, "h3")
    assert daemons.up(WEB) == ["h3"]
    world.run_for(5_000)

    assert "h3" not in daemons.up(WEB)


def test_a_deleted_group_keeps_its_address_for_a_newcomer_of_which_gossip_has_not_told_the_owner_yet() -> None:
    """h5 joins h3 and h4 during a partition, and is cut off from them before that ends.

    Each side has two members, as a host that has lost all links confirms nothing before it has heard every member.
    """
    world = World(hosts=4, init="consensus=4", copies=1, checked=False)
    newcomer = world.add_host("h5", "observer", ["h3"])
    daemons = Daemons(world)
    daemons.shared.add(WEB)
    lease_for(world, "h1", Allocate("first", None, 9_000))
    apply(world, "h1", web=Group(("10.0.0.20/24",), prefer="h1", mode="available"))
    world.run_for(10_000)
    world.network.cut_between(["h1", "h2"], ["h3", "h4", "h5"])
    apply(world, "h1")
    world.network.unsaid = frozenset({SpaceRequest})  # the ring would name it as an owner
    newcomer.start()
    world.run_for(15_000)
    cut_off(world, "h5")
    world.run_for(55_000)

    send = world.network.send

    def lose_news_of_the_newcomer(link: int, message: object) -> None:
        if isinstance(message, Envelope) and isinstance(body := message.body, Members):
            others = tuple(one for one in body.members if one.peer != newcomer.settings.peer)
            message = changed(message, body=changed(body, members=others))
        send(link, message)

    world.network.send = lose_news_of_the_newcomer
    for one, other in product(("h1", "h2"), ("h3", "h4")):
        world.mend(one, other)
    world.run_for(14_000)

    assert daemons.up(WEB) == ["h5"]
    refusal(world, "h1", ClaimAddress("c1", WEB, 24, 5_000, is_new=True), InUseError)


def test_a_ring_of_the_first_release_says_that_it_has_no_voters(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(FirstVoters, "enter", lambda _: None)
    world, daemons = ring_with_daemons()
    apply(world, "h1", web=Group(("10.0.0.20/24",)))
    world.run_for(20_000)
    assert daemons.up(WEB) == []
    assert 'mode = "available"' in answer(world, "h2", ShowGroups())["groups"][0]["why"]

    apply(world, "h1", web=Group(("10.0.0.20/24",), mode="available"))
    world.run_for(40_000)

    assert len(daemons.up(WEB)) == 1


@pytest.mark.parametrize("mode", ["available", "majority"])
def test_with_verify_a_newcomer_does_not_bring_back_the_group_of_an_old_disk(mode: str) -> None:
    world = World(hosts=2, init="consensus=2", copies=1, checked=False)
    old, newcomer = world.hosts["h1"], world.add_host("h3", "observer", ["h1"])
    daemons = Daemons(world)
    lease_for(world, "h1", Allocate("first", None, 5_000))
    apply(world, "h1", web=Group(("10.0.0.20/24",), mode=mode))
    world.run_for(30_000)
    assert daemons.up(WEB)
    snapshot = old.disk.read()
    apply(world, "h1")
    world.run_for(120_000)
    lease_for(world, "h2", ClaimAddress("c1", WEB, 24, 5_000, is_new=True))
    for name in "h1", "h2":
        world.crash(name)
    world.went_back(old, snapshot, "a snapshot")

    for _ in "first start", "second start":
        for host in old, newcomer:
            host.settings = replace(host.settings, verify=True)
            if host.peer is None:
                host.start()
        world.run_for(40_000)
        assert daemons.up(WEB) == []
        world.crash("h1")


@pytest.mark.parametrize("mode", ["available", "majority"])
@pytest.mark.parametrize("preferred", ["h3", "h4"])
def test_no_group_is_handed_over_to_a_host_that_waits_for_verify(mode: str, preferred: str) -> None:
    """h2 has heard h3 before that restarted, so it alone may have groups."""
    world = World(hosts=3, init="consensus=3", copies=1, checked=False)
    newcomer = world.add_host("h4", "observer", ["h2", "h3"])
    daemons = Daemons(world)
    for host in world.hosts.values():
        host.settings = replace(host.settings, verify=True)
    lease_for(world, "h1", Allocate("first", None, 5_000))
    apply(world, "h1", web=Group(("10.0.0.20/24",), mode=mode, prefer=preferred))
    world.run_for(30_000)
    world.crash("h1")
    for name in "h2", "h3":
        restart(world, name, run_ms=30_000)

    newcomer.start()

    for _ in range(40):
        world.run_for(1_000)
        assert daemons.up(WEB) == ["h2"]


def test_two_groups_that_get_one_address_on_two_sides_keep_the_leases_of_their_others() -> None:
    world, _ = ring_with_daemons(3)
    groups = {"db": Group(("10.0.0.21/24",)), "web": Group(("10.0.0.20/24",))}
    apply(world, "h1", **groups)
    world.run_for(20_000)
    cut_off(world, "h3")
    world.run_for(10_000)
    for host, name in ("h1", "web"), ("h3", "db"):
        plan = Plan(group=groups | {name: Group((*groups[name].addresses, "10.0.0.22/24"))})
        answer(world, host, Apply(plan, based_on=answer(world, host, Apply(plan, dry_run=True))["version"]))
    world.network.mend_all()
    world.run_for(120_000)

    assert "the group web is up on no host" in str(answer(world, "h2", ShowStatus()))
    refusal(world, "h2", ClaimAddress("other", WEB, 24, 5_000), InUseError, "group:web")


@pytest.mark.parametrize("other", [{"web": Group(("10.0.0.21/24",))}, {}], ids=["changed", "deleted too"])
def test_apply_ends_the_warning_about_a_group_that_was_deleted_on_one_side(other: dict[str, Group]) -> None:
    world, _ = ring_with_daemons(3)
    apply(world, "h1", web=Group(("10.0.0.20/24",)))
    world.run_for(10_000)
    cut_off(world, "h3")
    world.run_for(10_000)
    apply(world, "h1", **other)
    apply(world, "h3")
    world.network.mend_all()
    world.run_for(20_000)
    assert ("at the same time" in str(answer(world, "h2", ShowStatus()))) == bool(other)

    apply(world, "h2")

    assert "at the same time" not in str(answer(world, "h2", ShowStatus()))
