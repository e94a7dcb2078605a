"""A clock that was set back costs no lease of a late replica (S27)."""

import pytest
from support.late_replicas import assert_kept, lose
from support.verbs import answer, restart
from support.worlds import SOON_MS, allocate, world_of

from ringipam.api.leases import Release
from ringipam.core.durable import Stored


@pytest.mark.long
@pytest.mark.parametrize("between", ["a restart", "a loss of data"])
@pytest.mark.parametrize("holder", ["late", "early"])
def test_a_late_replica_brings_back_a_lease_that_was_made_after_the_clock_was_set_back(
    between: str, holder: str
) -> None:
    world = world_of(copies=3, address_range="10.0.0.0/27", checked=False)
    clock = world.hosts["h2"].clock
    clock.set(world.loop.now, step_ms=7_200_000)
    world.run_for(20_000)
    allocate(world, "h2", ["early"])
    world.run_for(SOON_MS)
    world.crash("h2")
    clock.set(world.loop.now, step_ms=-7_200_000)
    if between == "a restart":
        world.network.cut_between(["h1", "h4"], ["h2", "h3"])
        restart(world, "h2", run_ms=3_000)
        answer(world, "h2", Release("early"))
        restart(world, "h2", run_ms=3_000)
    else:
        lose(world, "empty", Stored())
        world.network.cut_between(["h1", "h4"], ["h2", "h3"])
    (late,) = allocate(world, "h2", [holder])
    world.run_for(5_000)
    world.crash("h2")
    world.network.mend_all()
    world.network.cut_between(["h3"], ["h1", "h2", "h4"])
    lose(world, "empty", Stored())

    assert_kept(world, late)


def test_a_lease_of_an_earlier_peer_whose_clock_was_ahead_does_not_replace_that_of_a_later_one() -> None:
    world = world_of(copies=3, address_range="10.0.0.0/27", checked=False)
    clock = world.hosts["h2"].clock
    world.crash("h2")
    clock.set(world.loop.now, step_ms=7_200_000)
    restart(world, "h2", run_ms=3_000)
    world.network.cut_between(["h1", "h4"], ["h2", "h3"])
    for step_ms, apart in (-7_200_000, ["h3"]), (0, ["h1", "h4"]):
        (last,) = allocate(world, "h2", ["web"])
        world.run_for(5_000)
        world.crash("h2")
        clock.set(world.loop.now, step_ms=step_ms)
        world.network.mend_all()
        world.network.cut_between(apart, [name for name in world.hosts if name not in apart])
        lose(world, "empty", Stored())
    world.network.mend_all()
    world.run_for(40_000)

    assert_kept(world, last)
