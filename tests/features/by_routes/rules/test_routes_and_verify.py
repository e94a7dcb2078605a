"""With `--on-restart verify`, an old disk gives nobody an address by routes: it may lack a range there (S12)."""

from __future__ import annotations

from dataclasses import replace

import pytest
from holders import answer, leased
from msgspec import structs
from solo import ip
from test_replicas import world_of

from ringipam.api.cluster import RemovePeers
from ringipam.errors import FencedError
from ringipam.features.by_routes.requests import RecordLease
from ringipam.model.lease import TICKET, VIA
from sim.cluster import World

WEB = RecordLease("", "web", ip("10.60.0.1"), 29, "container", {TICKET: "1"})
NEW = RecordLease("", "new", ip("10.60.0.2"), 29, "container", {TICKET: "2"})
CLAIM = structs.replace(NEW, class_="static", is_named=True, is_new=False)
OTHERS = "h2", "h3", "h4"


def waiting() -> tuple[World, RecordLease]:
    """Return a world in which only h1 runs, and the request that repeats its lease."""
    world = world_of(checked=False)
    host = world.hosts["h1"]
    lease = leased(answer(world, "h1", WEB))
    world.run_for(5_000)
    for name in world.hosts:
        world.crash(name)
    host.settings = replace(host.settings, verify=True)
    world.restart("h1")
    world.run_for(10_000)
    return world, structs.replace(WEB, lease=lease.lease)


def start_others(world: World) -> None:
    for name in OTHERS:
        world.restart(name)
    world.run_for(20_000)


@pytest.mark.parametrize("verb", [None, NEW, CLAIM], ids=["repeated", "new", "claimed"])
def test_a_holder_gets_its_address_once_the_members_have_confirmed_the_data(verb: RecordLease | None) -> None:
    world, again = waiting()
    assert "--on-restart verify" in str(answer(world, "h1", verb or again))

    start_others(world)

    assert leased(answer(world, "h1", verb or again))


def test_no_holder_gets_it_on_a_host_that_was_removed() -> None:
    world, again = waiting()
    world.crash("h1")
    start_others(world)
    answer(world, "h2", RemovePeers(("h1",), 20_000, off=True))

    world.restart("h1")
    world.run_for(10_000)

    for verb in again, NEW, CLAIM:
        assert isinstance(answer(world, "h1", verb), FencedError)


def test_the_daemon_keeps_others_from_the_addresses_here_meanwhile() -> None:
    world, again = waiting()

    assert leased(answer(world, "h1", structs.replace(again, labels={TICKET: "3"}))).ticket == "3"
    assert leased(answer(world, "h1", structs.replace(CLAIM, labels={TICKET: "2", VIA: "cni"})))


def test_a_newcomer_waits_for_a_host_whose_data_is_confirmed() -> None:
    world, _ = waiting()
    newcomer = world.add_host("h5", "observer", ["h1"])
    newcomer.settings = replace(newcomer.settings, verify=True)
    newcomer.start()
    world.run_for(20_000)
    assert "--on-restart verify" in str(answer(world, "h5", NEW))

    start_others(world)

    assert leased(answer(world, "h5", NEW))
