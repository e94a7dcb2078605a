"""`status`, `peers` and `usage` count the same addresses as free. The metrics and `range list` show their figures."""

from typing import Any

import pytest
from support.verbs import answer
from support.worlds import allocate, with_old_host, world_of

from ringipam.api.cluster import Apply
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Release
from ringipam.api.views import ShowPeers, ShowStatus, ShowUsage
from ringipam.model.address import parse_address
from ringipam.model.plan import Plan, Pool
from sim.assembly import World

POOLS = {
    "db": Pool("10.0.3.0/25", gateway="10.0.3.1", exclude=("10.0.3.64/28",)),
    "printers": Pool("10.0.3.128/25", managed=False),
}


def agreed_free(world: World, *hosts: str) -> int:
    """The free addresses of the range, after a check that these hosts show the same figures everywhere."""
    for name in hosts:
        status: Any = answer(world, name, ShowStatus())
        shown = {peer["name"]: peer["free"] for peer in answer(world, name, ShowPeers())["peers"]}
        shown[name] = status["free"]
        rows = [row for area in answer(world, name, ShowUsage())["usage"] for row in area["hosts"]]
        assert shown == {host: sum(row["free"] for row in rows if row["host"] == host) for host in shown}
        assert status["range_free"] == sum(shown.values())
    return int(status["range_free"])


@pytest.mark.parametrize(("pools", "issuable"), [({}, 1_022), (POOLS, 767 + 109)], ids=["range", "pools"])
def test_blocks_and_resting_addresses_are_free_nowhere(pools: dict[str, Pool], issuable: int) -> None:
    world = world_of(hosts=3, address_range="10.0.0.0/22")
    answer(world, "h1", Apply(Plan(pools)))
    block = answer(world, "h2", AllocateBlock("net", 26, None, 5_000)).lease.block
    answer(world, "h2", Allocate("inside", block, 5_000))
    answer(world, "h3", ClaimAddress("laser", parse_address("10.0.3.200"), 25, 5_000))
    allocate(world, "h3", ["gone", "stays"])
    answer(world, "h3", Release("gone"))
    leased = 64 + 2 + (not pools)

    world.run_for(15_000)
    assert agreed_free(world, *world.hosts) == issuable - leased - 1
    world.run_for(30_000)
    assert agreed_free(world, *world.hosts) == issuable - leased


def test_hosts_agree_on_what_is_free_beside_a_pool_for_other_hosts() -> None:
    world = world_of(hosts=3, address_range="10.0.0.0/20")
    answer(world, "h1", Apply(Plan({"gpu": Pool("10.0.15.0/24", hosts=("gpu",))})))
    world.run_for(45_000)

    statuses = {name: answer(world, name, ShowStatus()) for name in world.hosts}

    assert len({status["range_free"] for status in statuses.values()}) == 1
    for peer in answer(world, "h1", ShowPeers())["peers"]:
        assert peer["free"] == statuses[peer["name"]]["free"]


def test_the_blocks_of_a_host_of_the_release_before_are_not_free() -> None:
    world = with_old_host()
    answer(world, "h3", AllocateBlock("net", 28, None, 5_000))
    world.run_for(15_000)

    assert agreed_free(world, "h1", "h2") == 254 - 16


def test_a_range_that_blocks_have_filled_causes_the_warning_and_stays_available_inside() -> None:
    world = world_of(hosts=2)
    answer(world, "h1", Release("first"))
    world.run_for(31_000)
    for host in world.hosts:
        answer(world, host, AllocateBlock(f"net-{host}", 25, None, 5_000))
    world.run_for(30_000)

    status: Any = answer(world, "h1", ShowStatus())

    assert (status["free"], status["range_free"]) == (0, 0)
    assert any("no more than an eighth" in text for text in status["warnings"])
    assert answer(world, "h1", ShowStatus(counts_available=True))["range_free"] == 253  # 10.0.0.128 is a lease
