"""Docker keeps its networks over a reboot. After lost data, their blocks and gateways come back like claims (S41)."""

from types import SimpleNamespace

import pytest
import trio
from support.blocks import lost, put_back
from support.holders import allocate_all, in_doubt
from support.reboots import on_h2, rebooted, remove
from support.verbs import answer_or_refusal, refusal
from support.worlds import world_of

from ringipam.api.leases import ClaimAddress
from ringipam.errors import InUseError
from ringipam.model.address import parse_address
from ringipam.runtimes.docker.driver import BLOCK, ENDPOINT, Driver
from ringipam.runtimes.docker.pools import LOCAL, DockerPool, PoolRequest
from sim.assembly import World


def driver_on_h2(world: World) -> Driver:
    async def ask(verb):
        if isinstance(found := answer_or_refusal(world, "h2", verb), Exception):
            raise found
        return found

    return Driver(SimpleNamespace(ask=ask))


def networks(world: World):
    """Make a network with a block and one with a subnet, each with a container. Returns the leases of the networks."""

    async def create() -> None:
        driver = driver_on_h2(world)
        own = await driver.request_pool(PoolRequest(LOCAL, "", "", {"ringipam.prefix-len": "29"}, False))
        for pool in own, DockerPool(LOCAL, world.address_range):
            await driver.request_address(str(pool), gateway=True)
            await driver.request_address(str(pool))

    trio.run(create)
    return [lease for lease in on_h2(world) if lease.role != ENDPOINT]


@pytest.mark.long
@pytest.mark.parametrize("accident", [lost, put_back])
@pytest.mark.parametrize("remover", ["h1", "h2"])
def test_nobody_else_gets_the_block_or_a_gateway(accident, remover: str) -> None:
    world = world_of(3, checked=False)
    former, made = rebooted(world, accident, networks)
    assert [lease.role for lease in made] == [BLOCK, "gateway", "gateway"]

    remove(world, remover, former)

    assert on_h2(world) == made
    world.run_for(60_000)
    refusal(world, "h3", ClaimAddress("other", made[-1].at, 24, 5_000), InUseError)
    issued = list(map(parse_address, allocate_all(world, "h3")))
    assert issued
    assert not [at for at in issued for lease in made if at in lease.span]
    assert not any(in_doubt(world, host) for host in world.hosts)

    block = DockerPool(LOCAL, made[0].block, block=(made[0].id, made[0].lease))
    address = trio.run(driver_on_h2(world).request_address, str(block))
    assert parse_address(address.partition("/")[0]) in made[0].span
