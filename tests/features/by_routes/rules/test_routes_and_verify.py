"""With `--on-restart verify`, an old disk gives nobody an address by routes: it may lack a range there (S12)."""

from dataclasses import replace

import pytest
import trio
from msgspec import structs
from routed_nodes import daemon, in_own_network, pass_time, routed, site
from support.holders import leased
from support.solo import ip
from support.verbs import answer, refusal, restart
from support.worlds import world_of

from ringipam.api.cluster import RemovePeers
from ringipam.api.host import UnverifiedError
from ringipam.api.leases import Allocate, ClaimAddress, Release
from ringipam.errors import FencedError, NotReadyError
from ringipam.features.by_routes.requests import RecordLease
from ringipam.model.lease import TICKET, VIA
from sim.assembly import World

WEB = RecordLease("", "web", ip("10.60.0.1"), 29, "container", {TICKET: "1 boot 0.1"})
NEW = RecordLease("", "new", ip("10.60.0.2"), 29, "container", {TICKET: "2"})
CLAIM = structs.replace(NEW, class_="static", is_named=True, is_new=False)
DB = ClaimAddress("db", ip("10.61.0.9"), 24, 20_000, settle_ms=1_500)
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
    refusal(world, "h1", verb or again, UnverifiedError, "--on-restart verify")

    start_others(world)

    assert leased(answer(world, "h1", verb or again))


def test_a_clone_repeats_no_address_even_without_verify() -> None:
    world = world_of(2, checked=False)
    host = world.hosts["h1"]
    host.settings = replace(host.settings, hardware=("original",))
    restart(world, "h1", run_ms=3_000)
    lease = leased(answer(world, "h1", WEB))
    world.crash("h2")
    host.settings = replace(host.settings, boot_id="second", hardware=("clone",))
    restart(world, "h1", run_ms=30_000)

    refusal(world, "h1", structs.replace(WEB, lease=lease.lease), UnverifiedError, "other network cards")


def test_no_holder_gets_it_on_a_host_that_was_removed() -> None:
    world, again = waiting()
    world.crash("h1")
    start_others(world)
    answer(world, "h2", RemovePeers(("h1",), 20_000, off=True))

    world.restart("h1")
    world.run_for(10_000)

    for verb in again, NEW, CLAIM:
        refusal(world, "h1", verb, FencedError)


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
    refusal(world, "h5", NEW, UnverifiedError, "--on-restart verify")

    start_others(world)

    assert leased(answer(world, "h5", NEW))


def test_a_host_that_was_alone_waits_for_the_call_of_unknown_members() -> None:
    world = World(hosts=1, init="alone", dial=lambda _: (), older_ring_ms=5_000, checked=False)
    leased(answer(world, "h1", Allocate("first", None, 10_000)))
    world.crash("h1")
    world.hosts["h1"].settings = replace(world.hosts["h1"].settings, verify=True)
    world.restart("h1")
    world.run_for(4_000)
    refusal(world, "h1", CLAIM, UnverifiedError, "--on-restart verify")

    world.run_for(2_000)

    assert leased(answer(world, "h1", CLAIM))


@pytest.mark.root
def test_a_claim_waits_without_a_route_and_succeeds_when_the_members_are_back() -> None:
    async def scenario() -> None:
        world, _ = waiting()
        async with daemon(world, "h1") as asker, trio.open_nursery() as nursery:
            nursery.start_soon(asker.ask, DB)
            await pass_time(world, 5)
            assert DB.address not in routed()
            start_others(world)
        assert DB.address in routed()

    in_own_network(scenario)


@pytest.mark.root
def test_a_refused_request_keeps_no_route_of_a_lease_that_had_ended() -> None:
    async def scenario() -> None:
        world = site()
        host = world.hosts["h1"]
        async with daemon(world, "h1") as asker:
            await asker.ask(DB)
            earlier = host.disk.read()
            await asker.ask(Release(DB.id))
            await pass_time(world, 5)
        for name in world.hosts:
            world.crash(name)
        world.went_back(host, earlier, "its disk was put back")
        host.settings = replace(host.settings, verify=True)
        world.restart("h1")

        async with daemon(world, "h1") as asker:
            with pytest.raises(NotReadyError, match="verify"):
                await asker.ask(DB)
            assert DB.address in routed()
            start_others(world)
            await pass_time(world, 30)
            assert DB.address not in routed()

    in_own_network(scenario)
