"""Hosts that were cloned from one image have containers with the same ids. Each has its own addresses (S7)."""

import trio
from playing import FakeEngine
from support.holders import leased
from support.verbs import answer, answer_or_refusal, refusal
from support.worlds import world_of
from trio.testing import MockClock

from ringipam.api.cluster import Apply
from ringipam.api.leases import ClaimAddress
from ringipam.api.request import Answer, Verb
from ringipam.errors import InUseError, RingIpamError
from ringipam.model.address import parse_address
from ringipam.model.plan import Plan, Pool
from ringipam.runtimes.watch.watcher import open_watcher
from sim.assembly import World

CONTAINER, ADDRESS = "c0ffee" + "0" * 58, parse_address("10.0.0.35")


def claimed_on_h1() -> World:
    world = world_of(3, checked=False)
    answer(world, "h1", Apply(Plan(pool={"fixed": Pool("10.0.0.32/28", managed=False)})))
    leased(answer(world, "h1", ClaimAddress(CONTAINER, ADDRESS, 24, 5_000)))
    world.run_for(3_000)
    return world


async def test_the_end_of_a_container_does_not_release_what_another_host_has_claimed_for_its_id(
    clock: MockClock, engine: FakeEngine
) -> None:
    world = claimed_on_h1()

    class Second:
        async def ask(self, verb: Verb) -> Answer:
            if isinstance(found := answer_or_refusal(world, "h2", verb), RingIpamError):
                raise found
            return found

    async with open_watcher(Second(), [engine.path], engine.path.parent):
        await trio.sleep(1)
        await engine.happen(CONTAINER, "create", "created")
        await engine.happen(CONTAINER, "destroy", None)
        await trio.sleep(1)

    refusal(world, "h3", ClaimAddress("other", ADDRESS, 24, 5_000), InUseError)
