"""A range that one pool covers comes last for requests that name no pool or subnet."""

from dataclasses import replace
from typing import Any

import pytest
from support.holders import leased
from support.pools import inside
from support.solo import Solo
from support.verbs import answer
from support.worlds import world_of

from ringipam.api.cluster import AddRange, Apply, Prime
from ringipam.api.defaults import Preferred, ShowPreferred
from ringipam.api.leases import Allocate, AllocateBlock, Release, Source
from ringipam.api.request import Verb
from ringipam.api.views import ShowStatus
from ringipam.core import keys
from ringipam.core.plan.defaults import PLAN_MS
from ringipam.model.address import parse_cidr
from ringipam.model.plan import Plan, Pool
from sim.assembly import World

LOW, HIGH = "10.0.0.0/24", "10.1.0.0/28"
COVERED = Apply(Plan({"storage": Pool(LOW)}))


def host(ranges: str = f"{LOW} {HIGH}") -> Solo:
    solo = Solo(ranges)
    solo.submit(Prime(5_000))
    return solo


def status(solo: Solo) -> Any:
    return solo.answer(ShowStatus())


def moves(solo: Solo) -> list[str]:
    return [text for text in status(solo)["warnings"] if "default subnet" in text]


def test_a_covered_range_serves_only_when_the_others_are_full() -> None:
    solo = host()
    solo.answer(COVERED)

    assert status(solo)["subnet"] == f"{HIGH} {LOW}"
    assert [str(solo.allocate(f"c{number}").subnet) for number in range(15)] == [HIGH] * 14 + [LOW]


def test_a_block_comes_from_a_covered_range_only_if_no_other_has_one() -> None:
    solo = host()
    solo.answer(COVERED)

    blocks = [leased(solo.answer(AllocateBlock(name, 29, None, 5_000))) for name in "abcc"]

    assert [inside(block, HIGH) for block in blocks] == [True, True, False, False]
    assert blocks[2] == blocks[3]


@pytest.mark.parametrize(
    "pools",
    [
        {"half": Pool("10.0.0.0/25"), "other": Pool("10.0.0.128/25")},
        {"storage": Pool(LOW), "pods": Pool(HIGH)},
        {"pods": Pool(HIGH)},
    ],
)
def test_the_lowest_range_stays_first_with_other_pools(pools: dict[str, Pool]) -> None:
    solo = host()
    solo.allocate("c1")
    solo.answer(Apply(Plan(pools)))

    assert status(solo)["subnet"] == f"{LOW} {HIGH}"
    assert moves(solo) == []


def test_a_pool_does_not_change_the_family_of_the_default() -> None:
    solo = host(f"{LOW} fd00::/64")
    solo.answer(COVERED)

    assert status(solo)["subnet"] == LOW


def test_an_id_keeps_its_address_and_status_warns_until_the_earlier_containers_have_ended() -> None:
    solo = host()
    before = solo.allocate("before")
    solo.answer(COVERED)
    solo.wait(10)
    solo.allocate("named", LOW)
    solo.restart()

    assert solo.allocate("before") == before
    [warning] = moves(solo)
    assert f"moved to {HIGH}" in warning
    assert f"--subnet {LOW}" in warning
    solo.answer(Release("before"))
    assert moves(solo) == []


def test_a_second_network_whose_pool_came_before_its_containers_causes_no_warning() -> None:
    solo = host(HIGH)
    solo.allocate("ordinary")
    solo.answer(AddRange(parse_cidr(LOW), 5_000))
    solo.answer(COVERED)
    solo.wait(10)
    assert inside(leased(solo.answer(Allocate("second", None, 5_000, pool="storage"))), LOW)

    assert moves(solo) == []
    solo.restart()
    assert moves(solo) == []


def test_data_of_an_earlier_release_warns_and_the_option_keeps_the_default() -> None:
    solo = host()
    solo.answer(COVERED)
    solo.allocate("before", LOW)
    del solo.stored.meta[f"{keys.PASSED_OVER.name}{LOW}"]

    solo.restart()
    assert len(moves(solo)) == 1

    solo.settings = replace(solo.settings, subnet=parse_cidr(LOW))
    solo.restart()
    assert moves(solo) == []
    assert inside(solo.allocate("after"), LOW)
    assert inside(leased(solo.answer(AllocateBlock("block", 29, None, 5_000))), LOW)


def test_a_host_that_names_its_ordinary_range_takes_no_block_of_the_second_network() -> None:
    solo = host()
    solo.settings = replace(solo.settings, subnet=parse_cidr(HIGH))
    solo.restart()
    solo.answer(COVERED)

    assert inside(leased(solo.answer(AllocateBlock("block", 29, None, 5_000))), HIGH)


def test_an_address_that_rests_is_issued_before_one_of_a_covered_range() -> None:
    solo = host()
    solo.answer(COVERED)
    first, *_ = (solo.allocate(f"c{number}") for number in range(14))
    solo.answer(Release(first.id))

    assert solo.allocate("next").at == first.at


def with_second_network() -> World:
    """h1 has added the lower range, so it has many addresses there, and a third of the other range."""
    world = world_of(hosts=3, address_range="10.1.0.0/26")
    answer(world, "h1", AddRange(parse_cidr(LOW), 5_000))
    answer(world, "h1", COVERED)
    world.run_for(4_000)
    return world


@pytest.mark.parametrize("kind", ["allocate", "cni", "block"])
def test_a_host_asks_the_others_before_it_takes_its_own_addresses_of_a_covered_range(kind: str) -> None:
    world, usual = with_second_network(), parse_cidr("10.1.0.0/26")

    def verb(holder: str) -> Verb:
        if kind == "block":
            return AllocateBlock(holder, 30, None, 10_000)
        by_cni = Allocate(holder, usual, 10_000, instead=(Source(parse_cidr(LOW)),), is_implied=True)
        return by_cni if kind == "cni" else Allocate(holder, None, 10_000)

    requests = [world.ask("h1", verb(f"c{number}")) for number in range(8 if kind == "block" else 50)]
    world.run_for(10_000)

    assert all(inside(leased(request.answer), str(usual)) for request in requests)


def test_runtimes_wait_for_the_plan_of_a_silent_member_only_for_a_moment() -> None:
    solo = host()
    solo.link("b.00000000bbbb")
    solo.restart()

    def is_settled() -> bool:
        found = solo.structs[solo.ask(ShowPreferred())]
        assert isinstance(found, Preferred)
        return found.is_settled

    assert not is_settled()
    solo.wait(PLAN_MS)
    assert is_settled()
