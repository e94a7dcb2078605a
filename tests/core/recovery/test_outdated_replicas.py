"""An outdated replica that is read late brings back no lease that a newer replica lacks (S27)."""

import pytest
from support.holders import leased
from support.late_replicas import lose
from support.verbs import answer, refusal, restart, until
from support.worlds import SOON_MS, allocate, copies_of, leases_on, world_of

from ringipam.api.cluster import RemovePeers
from ringipam.api.leases import ClaimAddress, Release
from ringipam.errors import RingIpamError
from sim.assembly import World


def lost_without_replicas_in_reach() -> World:
    """h2 has lost its disk, and reaches only h1, which has no replica.

    The replica on h4 is current. h3 has missed that `gone` and `ended` were released, and that `next` got the address
    of `ended`.
    """
    world = world_of(copies=3, address_range="10.0.0.0/27", checked=False)
    world.network.cut_between(["h1"], ["h2", "h3", "h4"])
    _, ended = allocate(world, "h2", ["gone", "ended"])
    world.run_for(SOON_MS)
    world.network.cut_between(["h3"], ["h2", "h4"])
    answer(world, "h2", Release("gone"))
    answer(world, "h2", Release("ended"))
    leased(answer(world, "h2", ClaimAddress("next", ended.at, 27, 5_000)))
    world.run_for(SOON_MS)
    world.crash("h2")
    world.crash("h1")
    world.hosts["h1"].disk.durable.replicas.clear()
    world.restart("h1")
    assert copies_of(world, "h2") == {"h3": {"gone", "ended"}, "h4": {"next"}}
    world.network.mend_all()
    world.network.cut_between(["h1", "h2"], ["h3", "h4"])
    world.run_for(12_000)
    lose(world, "empty", world.hosts["h2"].disk.read())
    assert leases_on(world, "h2") == set()
    return world


@pytest.mark.parametrize("restarts", [False, True], ids=["h2 keeps running", "h2 restarts in between"])
def test_an_outdated_replica_adds_nothing_to_a_newer_one_that_also_came_late(restarts: bool) -> None:
    world = lost_without_replicas_in_reach()
    world.network.mend_all()
    world.network.cut_between(["h3"], ["h1", "h2", "h4"])
    until(world, lambda: leases_on(world, "h2") == {"next"}, 60_000)
    if restarts:
        restart(world, "h2", run_ms=3_000)

    world.network.mend_all()
    world.run_for(30_000)

    assert leases_on(world, "h2") == {"next"}
    assert not any(host.disk.durable.conflicts for host in world.hosts.values())
    answer(world, "h2", RemovePeers(tuple(world.lost_peers), 10_000, off=True))


def test_an_outdated_replica_that_comes_first_leaves_a_conflict_and_no_free_address_in_use() -> None:
    """This is the known fault of docs/simulator.md. The host cannot know that a newer replica will follow."""
    world = lost_without_replicas_in_reach()
    world.network.mend_all()
    world.network.cut_between(["h4"], ["h1", "h2", "h3"])
    until(world, lambda: leases_on(world, "h2") == {"gone", "ended"}, 60_000)

    world.network.mend_all()
    world.run_for(30_000)

    [used] = (lease.at for lease in world.hosts["h2"].peer.leases.values() if lease.id == "ended")
    assert any(host.disk.durable.conflicts for host in world.hosts.values())
    for host in world.hosts:
        refusal(world, host, ClaimAddress("third", used, 27, 5_000), RingIpamError)
