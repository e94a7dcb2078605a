"""A host that has just started shows users and devices as the other members know them."""

import pytest
from support.holders import leased
from support.solo import ip
from support.verbs import answer, cut_off, refusal
from support.worlds import world_of

from ringipam.api.cluster import Apply
from ringipam.api.leases import ClaimAddress, Leases, Release
from ringipam.core.leases.listing import AGAIN_MS, SILENT_MS
from ringipam.errors import NotFoundError
from ringipam.model.plan import Plan, Pool
from sim.assembly import World


def passed_on_while_off(old: str = "user:old") -> World:
    world = world_of(3)
    answer(world, "h1", Apply(Plan(pool={"printers": Pool("10.0.0.192/26", managed=False)})))
    leased(answer(world, "h1", ClaimAddress(old, ip("10.0.0.200"), 26, 10_000)))
    world.run_for(5_000)
    world.crash("h2")
    world.run_for(15_000)
    answer(world, "h1", Release(old))
    leased(answer(world, "h1", ClaimAddress("user:new", ip("10.0.0.200"), 26, 10_000)))
    world.restart("h2")
    return world


@pytest.mark.parametrize("old", ["user:old", "printer"])
def test_a_former_holder_is_not_shown_the_address(old: str) -> None:
    assert not answer(passed_on_while_off(old), "h2", Leases(old)).leases


@pytest.mark.parametrize("verb", [Leases("user:new"), Leases(cluster=True)], ids=["lookup", "list"])
def test_the_new_holder_is_shown(verb: Leases) -> None:
    shown = answer(passed_on_while_off(), "h2", verb).leases

    assert [one.id for one in shown if one.class_ == "user"] == ["user:new"]


def test_a_host_that_is_cut_off_says_what_it_knows() -> None:
    world = passed_on_while_off()
    cut_off(world, "h2")

    assert answer(world, "h2", Leases("first"), limit_ms=100) is not None
    assert answer(world, "h2", Leases("user:old"), limit_ms=SILENT_MS + 2 * AGAIN_MS).leases


def test_a_wrong_pool_is_still_refused() -> None:
    refusal(passed_on_while_off(), "h2", Leases(cluster=True, pool="none"), NotFoundError, "no pool")
