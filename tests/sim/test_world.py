"""Simulated disks, processes and links behave like real ones wherever safety depends on it."""

import pytest
from support.verbs import answer, refusal, submit, until

from ringipam.api.cluster import Rejoin
from ringipam.api.leases import Allocate, Leased
from ringipam.api.views import ShowPeers
from ringipam.core.durable import PutMeta
from ringipam.core.rng import Rng
from ringipam.core.wire.members import Introduced
from ringipam.core.wire.space import Grant
from ringipam.errors import NoSpaceError, NotReadyError, RequestTimeoutError
from sim.assembly import World
from sim.world.disk import Disk
from sim.world.loop import Loop

OWNED_BY_H3 = "10.0.0.56"
"""An address in the third share of the range of `formed`."""


def formed(seed: int = 7, hosts: int = 3, address_range: str = "10.0.0.0/26") -> World:
    """A world in which every host has the ring."""
    world = World(seed=seed, hosts=hosts, address_range=address_range, init=f"consensus={hosts}")
    submit(world, "h1", Allocate("first", None, 10_000))
    until(world, lambda: world.converged, 20_000)
    return world


# ── disks ─────────────────────────────────────────────────────────────────────────────────────────


def test_a_crash_leaves_a_commit_under_way_done_or_undone_and_nobody_hears_which() -> None:
    outcomes = set()
    for seed in range(20):
        heard: list[bool] = []
        loop = Loop()
        disk = Disk(loop, Rng(seed))
        disk.delay_ms = (5, 5)
        disk.commit((PutMeta("a", "1"), PutMeta("b", "2")), heard.append)

        disk.lose_power()
        loop.run_until(100)

        assert heard == []
        outcomes.add(tuple(sorted(disk.durable.meta)))

    assert outcomes == {(), ("a", "b")}, "all of a commit or nothing, and both happen"


def test_a_failed_commit_is_reported_and_may_still_be_found_on_disk() -> None:
    found = set()
    for seed in range(40):
        heard: list[bool] = []
        loop = Loop()
        disk = Disk(loop, Rng(seed))
        disk.failing = True
        disk.commit((PutMeta("a", "1"),), heard.append)

        loop.run_until(100)

        assert heard == [False]
        found.add("a" in disk.durable.meta)

    assert found == {False, True}


def test_what_a_process_was_given_to_read_is_not_the_disk() -> None:
    disk = Disk(Loop(), Rng(1))

    disk.read().meta["peer"] = "changed in memory"

    assert disk.durable.meta == {}


def test_a_disk_that_fails_refuses_who_waits_and_the_host_goes_on_when_it_is_well_again() -> None:
    world = formed()
    world.hosts["h1"].disk.failing = True

    refused = world.ask("h1", Allocate("c1", None, 5_000))
    until(world, lambda: refused.lost, 5_000)
    world.heal()
    served = answer(world, "h1", Allocate("c1", None, 5_000), limit_ms=60_000)

    assert isinstance(served, Leased)


# ── processes ─────────────────────────────────────────────────────────────────────────────────────


def test_a_host_can_crash_behind_a_commit_and_before_what_follows_from_it_is_seen() -> None:
    world = formed()
    world.hosts["h1"].crash_in = 0

    request = world.ask("h1", Allocate("c1", None, 5_000))
    until(world, lambda: request.lost, 5_000)
    world.restart("h1")
    again = answer(world, "h1", Allocate("c1", None, 5_000), limit_ms=60_000)

    assert request.answered_ms is None
    assert isinstance(again, Leased)


def test_a_pause_keeps_answers_back_too() -> None:
    world = formed()
    host = world.hosts["h1"]
    host.disk.delay_ms = (10, 10)
    request = world.ask("h1", Allocate("c1", None, 5_000))
    resumes = host.paused_until = world.loop.now + 1_000

    until(world, lambda: not request.open, 60_000)

    assert isinstance(request.answer, Leased)
    assert request.answered_ms is not None
    assert request.answered_ms >= resumes


def test_a_caller_leaves_only_while_nothing_is_decided() -> None:
    world = formed()
    world.hosts["h1"].disk.delay_ms = (10, 10)
    request = world.ask("h1", Allocate("c1", None, 5_000))

    world.cancel(request)

    assert not request.cancelled
    until(world, lambda: not request.open, 60_000)
    assert isinstance(request.answer, Leased)


# ── links ─────────────────────────────────────────────────────────────────────────────────────────


def linked(world: World, host: str) -> set[str]:
    """The hosts to which `host` has a link."""
    shown = world.ask(host, ShowPeers()).answer
    assert isinstance(shown, dict)
    peers = shown["peers"]
    assert isinstance(peers, list)
    return {peer["name"] for peer in peers if peer["linked"]}


def test_a_cut_breaks_links_within_seconds_and_dials_fail_until_it_is_mended() -> None:
    world = formed()

    world.cut("h1", "h2")
    world.run_for(8_000)
    during = linked(world, "h1")
    world.heal()
    world.run_for(8_000)

    assert during == {"h3"}
    assert linked(world, "h1") == {"h2", "h3"}


def test_a_process_does_not_hear_of_its_predecessors_dials() -> None:
    heard: list[object] = []
    lives = {"a": 1, "b": 1}
    world = World(hosts=0)
    world.network._deliver = lambda host, event: heard.append((host, event))
    world.network._life = lives.__getitem__

    world.network.dial("a", "b:6783")
    lives["a"] = 2
    world.run_for(5_000)

    assert heard == []


def test_the_message_named_is_lost_once() -> None:
    world = formed(address_range="10.0.0.0/27")
    subnet = world.subnet("10.0.0.0/29")  # all of it belongs to one host
    others = [name for name in world.hosts if name != world.owner_of("10.0.0.1")]
    world.run_for(1_000)
    world.drop_next(Grant)

    found = answer(world, others[0], Allocate("c1", subnet, 30_000), limit_ms=60_000)

    assert isinstance(found, Leased), "the search goes on, or the grant arrives by gossip"


def test_hosts_apart_answer_in_time_and_agree_when_they_are_together_again() -> None:
    world = formed()
    for other in ("h2", "h3"):
        world.cut("h1", other)
    request = world.ask("h1", Allocate("c1", world.subnet(f"{OWNED_BY_H3}/30"), 3_000))

    until(world, lambda: not request.open, 60_000)
    world.heal()

    assert world.owner_of(OWNED_BY_H3) == "h3"
    assert isinstance(request.answer, NoSpaceError | RequestTimeoutError)
    assert request.answered_ms is not None
    assert request.answered_ms <= request.asked_ms + 3_000
    until(world, lambda: world.converged, 20_000)
    world.finish()


# ── operators ─────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize("lost", [True, False], ids=["its disk is lost", "its disk goes back"])
def test_operators_also_remove_a_peer_that_a_host_was_about_to_become(lost: bool) -> None:
    """The other members know the new peer. Without its answer, the host's former peer could never be removed."""
    world = formed()
    host = world.hosts["h3"]
    former, earlier = host.settings.peer, host.disk.read()
    answer(world, "h3", Allocate("c1", None, 5_000), limit_ms=60_000)
    world.run_for(3_000)
    world.crash("h3")
    world.went_back(host, earlier, "its disk was put back")
    world.restart("h3")
    until(world, lambda: bool(host.fenced), 10_000)
    fenced = host.disk.read()
    world.network.unsaid = frozenset({Introduced})
    refusal(world, "h3", Rejoin(drop_leases=False), NotReadyError, "must know the new peer first", 60_000)
    successor = host.disk.durable.meta["successor"]
    world.crash("h3")
    if lost:
        world.lose_disk(host, host.settings.init)
    else:
        world.went_back(host, fenced, "its disk was put back again")
    world.network.unsaid = frozenset()

    world.heal()

    assert world.run_until(lambda: world.converged and world.orders.content, 100_000), world.orders.missing()
    members = world.hosts["h1"].disk.durable.members
    assert members[former].standing.gone
    assert members[successor].standing.gone
