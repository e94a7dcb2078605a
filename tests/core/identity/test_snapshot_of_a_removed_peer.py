"""A host starts from the snapshot of a peer that is removed, and becomes a new peer by itself (S34)."""

from dataclasses import replace

from support.blocks import lost
from support.holders import in_doubt, leased
from support.reboots import remove
from support.verbs import answer, cut_off
from support.worlds import world_of

from ringipam.api.cluster import Resolve
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Release
from ringipam.api.views import ShowConflicts
from ringipam.core.wire.leases import FindReplicas


def test_after_the_advised_removal_a_resolved_conflict_waits_for_the_new_peer() -> None:
    world = world_of(3, checked=False)
    host = world.hosts["h2"]
    first, snapshot = host.settings.peer, host.disk.read()
    lost(world, lambda: leased(answer(world, "h2", Allocate("web", world.subnet("10.0.0.128/28"), 5_000))))
    world.restart("h2")
    world.run_for(20_000)
    remove(world, "h2", first)
    block = leased(answer(world, "h3", AllocateBlock("net", 29, world.subnet("10.0.0.96/29"), 60_000), limit_ms=40_000))
    second = host.settings.peer
    cut_off(world, "h2")
    world.crash("h2")
    world.went_back(host, snapshot, "a snapshot")
    host.settings = replace(host.settings, peer=first)
    world.restart("h2")
    twice = leased(answer(world, "h2", ClaimAddress("twice", block.at + 1, 24, 15_000)))
    world.network.mend_all()
    world.network.unsaid = frozenset({FindReplicas})  # so the old peer has the time to report its lease
    world.run_for(20_000)
    world.crash("h3")  # so it is not the witness of the rejoin
    world.network.unsaid = frozenset()
    world.run_for(30_000)
    world.restart("h3")
    world.run_for(30_000)
    remove(world, "h2", second)

    answer(world, "h3", Resolve(*twice.span))
    assert f"or has rejoined, run `ringipam remove-peer {first} --off`" in str(answer(world, "h3", ShowConflicts()))
    remove(world, "h3", first)
    world.run_for(70_000)
    assert in_doubt(world, "h3") == [str(twice.address)]

    answer(world, "h2", Release("twice"))
    answer(world, "h3", Resolve(*twice.span))
    world.run_for(70_000)
    assert not in_doubt(world, "h3")
