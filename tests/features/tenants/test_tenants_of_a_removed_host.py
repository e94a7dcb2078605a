"""A tenant's lease outlives the host that issued it, and the tenant releases it on another host (S45)."""

import pytest
from support.verbs import answer, answer_or_refusal
from support.worlds import world_of

from ringipam.api.cluster import Apply, RemovePeers
from ringipam.api.leases import Allocate, Release
from ringipam.errors import NotFoundError, RingIpamError
from ringipam.features.tenants.confinement import Confinement, TenantAsker
from ringipam.model.plan import Plan, Pool

POOLS = {"acme": Pool("10.0.0.64/28")}


class SimulatedHost:
    def __init__(self, world, name):
        self._world, self._name = world, name

    async def ask(self, verb):
        found = answer_or_refusal(self._world, self._name, verb)
        if isinstance(found, RingIpamError):
            raise found
        return found


async def test_a_tenant_is_told_to_name_the_address_of_an_adopted_lease_and_can_then_release_it():
    world = world_of(3, checked=False)
    answer(world, "h3", Apply(Plan(pool=POOLS)))
    on_h2, on_h3 = (TenantAsker(Confinement("acme", POOLS), SimulatedHost(world, name)) for name in ("h2", "h3"))
    lease = (await on_h3.ask(Allocate("vm", None, 5_000))).lease
    world.run_for(2_000)
    world.crash("h3")
    answer(world, "h1", RemovePeers(("h3",), 15_000, off=True))
    world.run_for(1_000)

    with pytest.raises(NotFoundError, match=f"name its address, {lease.address}"):
        await on_h2.ask(Release("vm"))
    assert [ended.id for ended in (await on_h2.ask(Release("vm", lease.at))).leases] == ["acme/vm"]
