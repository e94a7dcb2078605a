"""A block in which a container engine issues addresses by itself ends only when the engine has given it up (S42)."""

import pytest
from support.holders import leased
from support.verbs import answer, refusal
from support.worlds import SOON_MS, world_of

from ringipam.api.cluster import Leave, Rejoin, RemovePeers
from ringipam.api.leases import AllocateBlock, Reconcile, Release
from ringipam.api.request import Verb
from ringipam.errors import RequestError
from ringipam.model.lease import RETURNED_BY, Lease
from sim.assembly import World

COMMAND = "ringipam podman remove web"


def lend(world: World) -> Lease:
    return leased(answer(world, "h2", AllocateBlock("podman:web", 28, None, 5_000, {RETURNED_BY: COMMAND})))


def leases(world: World) -> list[Lease]:
    return list(world.hosts["h2"].disk.durable.leases.values())


@pytest.mark.parametrize("verb", [Leave(5_000), Leave(5_000, drop_leases=True), Release("podman:web")], ids=repr)
def test_nothing_ends_it_but_a_release_by_its_number(verb: Verb) -> None:
    world = world_of(3)
    block = lend(world)

    error = refusal(world, "h2", verb, RequestError)
    answer(world, "h2", Reconcile(frozenset(), 0))

    assert f"{block.subnet} by itself: first run `{COMMAND}`" in error.message
    assert leases(world) == [block]
    answer(world, "h2", Release("podman:web", lease=block.lease))
    answer(world, "h2", Leave(20_000))


def test_a_removed_host_does_not_drop_it_when_it_rejoins() -> None:
    world = world_of(3)
    block = lend(world)
    world.crash("h2")
    world.run_for(30_000)
    answer(world, "h1", RemovePeers(("h2",), 20_000, off=True))
    world.restart("h2")
    world.run_for(SOON_MS)

    error = refusal(world, "h2", Rejoin(drop_leases=True), RequestError)

    assert COMMAND in error.message
    assert leases(world) == [block]
    answer(world, "h2", Release("podman:web", lease=block.lease))
    answer(world, "h2", Rejoin(drop_leases=True))
