"""A gateway that a CNI network names, and that is not on the host, is not issued (S37)."""

from support.holders import allocate_all
from support.solo import ip
from support.verbs import answer, restart
from support.worlds import world_of

from ringipam.api.cluster import RemovePeers
from ringipam.api.host import NoteRouter
from ringipam.api.leases import ClaimAddress

RANGE, ROUTER = "10.0.0.0/28", "10.0.0.5"
NAMED = NoteRouter(ip(ROUTER))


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
    world.run_for(1_000)

    assert ROUTER not in allocate_all(world, "h1")


def test_a_router_outlives_the_host_that_has_named_it() -> None:
    world = world_of(3, address_range=RANGE, checked=False)
    answer(world, "h3", NAMED)
    world.run_for(1_000)
    world.orders.kill(world.hosts["h3"])
    answer(world, "h1", RemovePeers(("h3",), off=True, timeout_ms=20_000), 21_000)
    world.run_for(35_000)

    assert ROUTER not in allocate_all(world, "h1")
