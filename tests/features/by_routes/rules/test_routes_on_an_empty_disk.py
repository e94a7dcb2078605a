"""A request by routes that comes before its host knows the plan still follows its pool."""

import pytest
import trio
from msgspec.structs import replace
from routed_nodes import daemon, in_own_network, pass_time
from support.holders import miss_a_plan
from support.verbs import answer, lose_disk, until
from support.worlds import world_of

from ringipam.api.cluster import Apply
from ringipam.api.leases import Allocate
from ringipam.model.address import IPV4, address_text
from ringipam.model.plan import Plan, Pool
from ringipam.runtimes.cni.call import read_network
from ringipam.runtimes.cni.ranges import read_ipam

POOL = Pool("192.0.2.0/24", unique_by="routes", settle=25)


@pytest.mark.root
def test_a_request_before_the_plan_is_known_waits_as_long_as_the_pool_says() -> None:
    async def play() -> None:
        world = world_of(2, checked=False)
        answer(world, "h1", Apply(Plan(pool={"edge": POOL})))
        world.run_for(5_000)
        host = world.hosts["h2"]
        lose_disk(world, "h2")
        until(world, lambda: host.peer.state.holders.is_learning, 5_000)
        async with daemon(world, "h2") as asker, trio.open_nursery() as nursery:
            nursery.start_soon(pass_time, world, 60)
            await asker.ask(Allocate("c", POOL.subnet, 60_000, settle_ms=1))
            assert trio.current_time() >= POOL.settle

    in_own_network(play)


@pytest.mark.root
@pytest.mark.parametrize("tries", [1, 2])
def test_a_plan_that_arrives_during_the_wait_prolongs_it(tries: int) -> None:
    async def play() -> None:
        world = world_of(2, checked=False)
        async with daemon(world, "h2") as asker:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(asker.ask, Allocate("c", POOL.subnet, 20_000, settle_ms=12_000))
                await trio.sleep(8)
                lost = tuple(address_text(IPV4 | chosen) for chosen in asker.holdings.held if tries > 1)
                answer(world, "h2", Apply(Plan(pool={"edge": replace(POOL, exclude=lost)})))
            assert int(trio.current_time()) == tries * POOL.settle

    in_own_network(play)


@pytest.mark.root
@pytest.mark.parametrize("caller", ["allocate", "CNI"])
@pytest.mark.parametrize("before", [{"edge": POOL}, {}], ids=["moved", "added"])
def test_a_request_at_the_start_follows_a_pool_that_has_changed_while_its_host_was_off(caller: str, before) -> None:
    async def play() -> None:
        world, moved = world_of(2, checked=False), replace(POOL, cidr="198.51.100.0/24")
        miss_a_plan(world, Plan(pool=before), Plan(pool={"edge": moved}))
        async with daemon(world, "h2") as asker, trio.open_nursery() as nursery:
            nursery.start_soon(pass_time, world, 60)
            if caller == "CNI":
                network = read_network(b'{"cniVersion": "1.0.0", "name": "n", "ipam": {"pool": "edge"}}')
                assert (await read_ipam(network, asker, 10_000)).text("subnet") == moved.cidr
            else:
                assert (await asker.ask(Allocate("c", None, 60_000, pool="edge"))).lease.at in moved.subnet.range

    in_own_network(play)
