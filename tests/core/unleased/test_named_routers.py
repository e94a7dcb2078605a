"""A gateway that a CNI network names, and that is not on the host, is not issued (S37)."""

from __future__ import annotations

from support.holders import allocate_all
from support.solo import ip
from support.verbs import answer, restart
from support.worlds import world_of

from ringipam.api.host import LookAround, NoteRouter
from ringipam.api.leases import ClaimAddress, Release
from ringipam.core.unleased import routers
from ringipam.core.unleased.addresses import HOUR_MS
from ringipam.model.address import parse_cidr

RANGE, ROUTER = "10.0.0.0/28", "10.0.0.5"
NAMED = NoteRouter(ip(ROUTER), parse_cidr(RANGE))


def test_a_router_is_not_issued_also_after_a_restart_but_can_be_claimed() -> None:
    world = world_of(1, address_range=RANGE, checked=False)
    answer(world, "h1", NAMED)
    restart(world, "h1")

    issued = allocate_all(world, "h1")
    assert len(issued) == 12
    assert ROUTER not in issued
    answer(world, "h1", ClaimAddress("router", ip(ROUTER), 28, 5_000))


def test_other_hosts_do_not_issue_a_router() -> None:
    world = world_of(2, address_range=RANGE, checked=False)
    answer(world, "h2", NAMED)
    answer(world, "h2", LookAround((), (), {}, {}))
    world.run_for(1_000)

    assert ROUTER not in allocate_all(world, "h1")


def test_a_router_is_forgotten_some_time_after_the_last_lease_of_its_subnet(monkeypatch) -> None:
    monkeypatch.setattr(routers, "HOUR_MS", HOUR_MS // 3_600)
    monkeypatch.setattr(routers, "HAD_MS", 5_000)
    world = world_of(1, address_range=RANGE, checked=False)
    unleased = world.hosts["h1"].peer.state.unleased
    answer(world, "h1", NAMED)
    world.run_for(10_000)
    answer(world, "h1", Release("first"))
    world.run_for(3_000)
    assert unleased.routers

    world.run_for(4_000)
    assert ROUTER in allocate_all(world, "h1")
