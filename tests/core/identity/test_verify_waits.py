"""What `--on-restart verify` waits for, and what goes on meanwhile (S12, S27)."""

from dataclasses import replace

import pytest
from support.disks import start_with
from support.holders import leased
from support.peers import B
from support.removal import HALF, A, entry, gossip
from support.solo import Solo
from support.verbs import answer, refusal
from support.worlds import allocate, leases_on, world_of

from ringipam.api.cluster import Leave
from ringipam.api.leases import Allocate, ClaimAddress, Release
from ringipam.core.holders.kinds.virtual import GroupUse
from ringipam.core.wire.links import Recall
from ringipam.errors import FencedError, NotReadyError
from sim.assembly import World


def restart_with_verify(world: World, name: str) -> None:
    world.hosts[name].settings = replace(world.hosts[name].settings, verify=True)
    world.restart(name)


@pytest.fixture
def alone() -> World:
    world = World(hosts=1, init="alone", dial=lambda _: (), older_ring_ms=5_000, checked=False)
    world.run_for(6_000)
    return world


def test_a_first_host_from_before_the_others_joined_waits_for_their_call(alone: World) -> None:
    early = alone.hosts["h1"].disk.read()
    alone.add_host("h2", "observer", ["h1"]).start()
    web = leased(answer(alone, "h2", Allocate("web", None, 20_000)))
    alone.run_for(5_000)
    alone.crash("h1")
    alone.run_for(20_000)
    alone.went_back(alone.hosts["h1"], early, "a snapshot")

    restart_with_verify(alone, "h1")

    refusal(alone, "h1", ClaimAddress("db", web.at, 24, 10_000), FencedError)


def test_a_host_that_is_alone_goes_on_after_that_time(alone: World) -> None:
    alone.crash("h1")
    restart_with_verify(alone, "h1")

    assert leased(answer(alone, "h1", Allocate("web", None, 7_000)))


def test_a_newcomer_does_not_shorten_that_time(alone: World) -> None:
    alone.crash("h1")
    restart_with_verify(alone, "h1")
    alone.add_host("h3", "observer", ["h1"]).start()

    refusal(alone, "h1", Allocate("web", None, 4_500), NotReadyError)


def test_a_newcomer_does_not_answer_for_a_peer(alone: World) -> None:
    alone.crash("h1")
    peer = alone.add_host("h2", "observer", ["h1"])
    alone.hosts["h1"].settings = replace(alone.hosts["h1"].settings, dial=("h2:6783",))
    restart_with_verify(alone, "h1")
    alone.add_host("h3", "observer", ["h1"]).start()

    for _ in "first start", "second start":
        refusal(alone, "h1", Allocate("web", None, 15_000), NotReadyError, "start a PEER")
        assert GroupUse(alone.hosts["h1"].peer.state).verifies
        alone.crash("h1")
        alone.restart("h1")
    peer.start()
    assert leased(answer(alone, "h1", Allocate("web", None, 15_000)))


def test_a_start_with_trust_ends_the_wait_for_a_peer(alone: World) -> None:
    host = alone.hosts["h1"]
    for verify in True, False:
        alone.crash("h1")
        host.settings = replace(host.settings, dial=("h2:6783",), verify=verify)
        alone.restart("h1")
        alone.run_for(3_000)
    alone.add_host("h3", "observer", ["h1"]).start()
    alone.run_for(10_000)
    alone.crash("h1")

    restart_with_verify(alone, "h1")

    assert leased(answer(alone, "h1", Allocate("web", None, 15_000)))


def test_a_host_whose_only_member_has_left_waits_too(alone: World) -> None:
    alone.add_host("h2", "observer", ["h1"]).start()
    alone.run_for(10_000)
    answer(alone, "h2", Leave(10_000))
    alone.run_for(5_000)
    alone.crash("h1")
    restart_with_verify(alone, "h1")

    refusal(alone, "h1", Allocate("web", None, 4_500), NotReadyError)
    assert leased(answer(alone, "h1", Allocate("web", None, 2_000)))


def test_groups_wait_for_that_time_too(alone: World) -> None:
    alone.crash("h1")
    restart_with_verify(alone, "h1")
    groups = GroupUse(alone.hosts["h1"].peer.state)

    alone.run_for(4_500)
    assert groups.verifies
    alone.run_for(2_000)
    assert not groups.verifies


def test_members_that_wait_for_a_dead_one_keep_their_replicas_current() -> None:
    world = world_of(checked=False)
    allocate(world, "h2", ["web"])
    world.run_for(3_000)
    for name in sorted(world.hosts.keys() - {"h2"}):
        world.crash(name)
        if name != "h4":
            restart_with_verify(world, name)
    world.run_for(10_000)
    answer(world, "h2", Release("web"))
    allocate(world, "h2", ["db"])

    start_with(world, None)
    world.run_for(20_000)

    assert leases_on(world, "h2") == {"db"}


@pytest.mark.parametrize("knows", [False, True])
def test_who_knows_nothing_of_a_host_does_not_confirm_its_data_while_others_can_be_asked(knows: bool) -> None:
    solo = Solo("10.0.0.0/28")
    solo.link(A)
    solo.link(B)
    gossip(solo, entry(HALF, B, B, 2))
    solo.wait(2_000)
    position = solo.peer.state.members.position
    assert position is not None
    solo.settings = replace(solo.settings, verify=True)
    solo.restart()
    solo.link(A)
    solo.link(B)

    solo.receive(A, Recall(None))
    assert solo.peer.possessed() == []
    solo.receive(B, Recall(position if knows else None))

    assert solo.peer.possessed() != []
