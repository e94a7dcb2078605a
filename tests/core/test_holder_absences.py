"""Holders keep their addresses where a change of the plan, a restart or lost data meets a host that is away."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest
from holders import answer, apply
from test_holder_groups import WEB, Mode, ring_with_daemons
from test_holder_meetings import leased
from test_holder_rings import give_up, two_rings
from test_replicas import SOON_MS, world_of

from ringipam.api.cluster import AddRange, Apply, RemovePeers
from ringipam.api.leases import Allocate, ClaimAddress, Release
from ringipam.features.machines.requests import AddressMachine, PutMachine
from ringipam.features.spares.requests import KeepSpares, UseSpare
from ringipam.model.address import parse_cidr
from ringipam.model.config import parse_init
from ringipam.model.lease import STANDBY, STATE, Lease, spare_id
from ringipam.model.plan import Group, Plan, Pool
from sim import dhcp
from sim.cluster import World

MAC = "02:00:5e:10:00:01"
OTHER_RANGE = parse_cidr("10.1.0.0/24")


def lose_disk(world: World, name: str) -> None:
    """A host comes back with an empty data directory."""
    host = world.hosts[name]
    world.run_for(SOON_MS)
    world.crash(name)
    world.lose_disk(host, parse_init("observer", ("h1:6783",)))
    world.run_for(3_000)
    world.restart(name)
    world.run_for(15_000)


def remove(world: World, host: str, peer: str) -> None:
    assert isinstance(answer(world, host, RemovePeers((peer,), 15_000, off=True)), dict)


def cut_off(world: World, host: str) -> None:
    for other in sorted(world.hosts.keys() - {host}):
        world.cut(host, other)


@pytest.mark.parametrize("cidr", ["10.0.0.0/28", "10.0.0.0/30"])
def test_machines_are_still_served_when_their_pool_is_resized_while_a_host_is_down(cidr: str) -> None:
    servers = dhcp.begin(1)
    servers.networks = dict.fromkeys(servers.networks, (parse_cidr("10.0.0.0/24"),))
    world = servers.world
    world.run_for(20_000)
    answer(world, "h1", PutMachine("m1", MAC))
    lease = leased(world, "h1", AddressMachine("m1", dhcp.POOL, 8_000))
    world.crash("h4")  # it has no DHCP server
    world.run_for(15_000)

    answer(
        world,
        "h1",
        Apply(Plan(pool={dhcp.POOL: Pool(cidr, announce=("dhcp",), gateway="10.0.0.14" if "/28" in cidr else "")})),
    )
    world.run_for(60_000)

    assert servers.offers == {"h1": {lease.at: MAC}, "h2": {lease.at: MAC}}


def test_a_spare_address_in_use_is_configured_again_after_a_lost_disk() -> None:
    world = world_of(checked=False)
    pool = Pool("10.0.0.64/27", announce=("arp",), standby=1, test="10.0.0.1")
    answer(world, "h2", Apply(Plan(pool={"ready": pool})))
    _, second = (
        leased(world, "h2", Allocate(spare_id("ready", number), None, 5_000, "spare", {STATE: STANDBY}, pool="ready"))
        for number in (1, 2)
    )
    answer(world, "h2", UseSpare(second.at))

    lose_disk(world, "h2")
    rounds: list[Any] = [answer(world, "h2", KeepSpares(frozenset({second.at}))) for _ in range(3)]

    assert second.at in [first for first, *_ in rounds[-1].places]


@pytest.mark.parametrize(("name", "mode"), [("www", "majority"), ("web", "available")])
def test_a_group_stays_up_if_it_is_changed_while_the_owner_of_its_address_is_down(name: str, mode: Mode) -> None:
    world, daemons = ring_with_daemons()
    apply(world, "h1", web=Group(("10.0.0.20/24",), prefer="h1"))
    world.run_for(20_000)
    world.crash("h1")
    world.run_for(20_000)
    assert daemons.up(WEB)

    answer(world, "h2", Apply(Plan(group={name: Group(("10.0.0.20/24",), prefer="h1", mode=mode)})))
    world.run_for(180_000)

    assert daemons.up(WEB)


def test_with_verify_a_removed_host_that_is_switched_on_brings_up_no_group() -> None:
    world, daemons = ring_with_daemons()
    daemons.shared.add(WEB)
    host = world.hosts["h3"]
    apply(world, "h1", web=Group(("10.0.0.20/24",), prefer="h3", mode="available"))
    world.run_for(20_000)
    world.crash("h3")
    world.run_for(15_000)
    remove(world, "h1", host.settings.peer)
    apply(world, "h1")
    world.run_for(120_000)
    leased(world, "h1", ClaimAddress("c1", WEB, 24, 5_000, is_new=True))

    cut_off(world, "h3")
    host.settings = replace(host.settings, verify=True)
    host.start()
    world.run_for(30_000)

    assert daemons.up(WEB) == []


def user_outside_the_ranges() -> tuple[World, Lease]:
    """A ring was given up, and the one that stays lacks the range of a user."""
    world, _ = two_rings()
    answer(world, "h4", AddRange(OTHER_RANGE, 9_000))
    answer(world, "h4", Release("first-on-h4"))
    lease = leased(world, "h4", Allocate("user:bob", OTHER_RANGE, 9_000))
    give_up(world)
    return world, lease


def test_a_range_that_is_added_for_a_user_of_another_ring_gives_nobody_else_the_address() -> None:
    world, user = user_outside_the_ranges()

    answer(world, "h1", AddRange(OTHER_RANGE, 9_000))

    assert leased(world, "h1", Allocate("c1", OTHER_RANGE, 9_000)).at != user.at
    world.run_for(20_000)
    assert leased(world, "h2", Allocate(user.id, OTHER_RANGE, 9_000)).at == user.at
