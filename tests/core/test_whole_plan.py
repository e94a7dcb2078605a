"""A host learns a change of the address plan as a whole (S40)."""

from __future__ import annotations

import pytest
from holders import answer, cut_off
from test_replicas import world_of

from ringipam.api.cluster import Apply
from ringipam.model.plan import Plan, Pool

POOLS = 64


def devices(name: str) -> Apply:
    return Apply(Plan(pool={f"{name}{n}": Pool(f"10.0.1.{4 * n}/30", managed=False) for n in range(POOLS)}))


@pytest.mark.parametrize("away", ["", "h1", "h3"], ids=["by rumour", "the operator's host is away", "another one is"])
def test_renamed_pools_of_devices_are_never_open_to_containers(away: str) -> None:
    world = world_of(3, address_range="10.0.0.0/23", checked=False)
    answer(world, "h1", devices("old"))
    world.run_for(5_000)
    if away:
        cut_off(world, away)
    answer(world, "h1", devices("new"))
    if away:
        world.run_for(60_000)
        world.network.mend_all()
    known = [host.peer.shared.pools for host in world.hosts.values()]

    assert not world.run_until(lambda: any(pools.of_devices.size < 4 * POOLS for pools in known), 30_000)
    assert [pools.all for pools in known] == [devices("new").plan.pool] * 3
