"""Docker's driver reads the plan only once its host has caught up with it (safety.md S40)."""

from types import SimpleNamespace

import pytest
from support.holders import miss_a_plan
from support.verbs import answer_or_refusal
from support.worlds import world_of

from ringipam.model.plan import Plan, Pool
from ringipam.runtimes.docker.driver import Driver
from ringipam.runtimes.docker.pools import DockerPool

LAN = Pool("10.0.0.16/28", gateway="10.0.0.30")


@pytest.mark.parametrize("before", [{"lan": Pool(LAN.cidr, gateway="10.0.0.29")}, {}], ids=["changed", "added"])
async def test_a_network_gets_the_gateway_that_was_planned_while_its_host_was_off(before, autojump_clock) -> None:
    world = world_of(2, checked=False)
    miss_a_plan(world, Plan(pool=before), Plan(pool={"lan": LAN}))

    async def ask(verb):
        if isinstance(found := answer_or_refusal(world, "h2", verb), Exception):
            world.run_for(200)
            raise found
        return found

    driver = Driver(SimpleNamespace(ask=ask))
    gateway = await driver.request_address(str(DockerPool("local", LAN.subnet)), gateway=True)

    assert gateway == "10.0.0.30/28"
