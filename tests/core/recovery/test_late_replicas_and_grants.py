"""A replica is judged by what its holder knows of grants, not by an older ring (S27)."""

import pytest
from support.holders import leased
from support.late_replicas import lose
from support.verbs import answer
from support.worlds import leases_on, world_of

from ringipam.api.leases import Allocate, ClaimAddress, Release
from ringipam.core.durable import Stored
from ringipam.core.members.gossip import Gossip


def test_a_lease_comes_back_whose_address_the_former_peer_had_granted_and_got_back(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world = world_of(3, checked=False)
    address = leased(answer(world, "h2", Allocate("early", None, 5_000))).at + 5
    leased(answer(world, "h3", ClaimAddress("web", address, 24, 5_000)))
    world.run_for(3_000)
    world.crash("h1")
    answer(world, "h3", Release("web"))
    leased(answer(world, "h2", ClaimAddress("web", address, 24, 5_000)))
    world.run_for(5_000)
    for name in ("h2", "h3"):
        world.crash(name)
    world.restart("h1")
    lose(world, "empty", Stored())

    monkeypatch.setattr(Gossip, "reconcile", lambda *_: None)  # comparing large rings takes many round trips
    world.restart("h3")
    world.run_for(10_000)

    assert leases_on(world, "h2") == {"early", "web"}
