"""A request gets a former address back before all others, but only if this host could issue that address anyway."""

import pytest
from support.conflicts import remove
from support.holders import leased
from support.solo import Solo, ip
from support.strangers import Network, allocate
from support.verbs import answer, cut_off
from support.worlds import world_of

from ringipam.api.cluster import Apply
from ringipam.api.leases import Allocate, FormerAddress, Release
from ringipam.model.address import Range, address_text, parse_cidr
from ringipam.model.plan import Plan, Pool

SUBNET = parse_cidr("10.0.0.0/24")
SECOND, THIRD = ip("10.0.0.2"), ip("10.0.0.3")


def asking_for(*former: FormerAddress, **fields) -> Allocate:
    return Allocate("_", SUBNET, 5_000, former=former, **fields)


def having_released(*holders: str) -> Solo:
    """c1 to c3 have got 10.0.0.1 to 10.0.0.3."""
    solo = Solo()
    for holder in "c1", "c2", "c3":
        solo.allocate(holder)
    for holder in holders:
        solo.answer(Release(holder))
    return solo


def test_the_first_former_address_that_rests_is_issued() -> None:
    solo = having_released("c2", "c3")
    solo.wait(5_000)
    verb = asking_for(FormerAddress(THIRD, 5_000), FormerAddress(SECOND, 5_000))

    assert [str(leased(solo.answer(verb)).address) for _ in range(3)] == ["10.0.0.3", "10.0.0.2", "10.0.0.4"]


@pytest.mark.parametrize(("also_if_free", "expected"), [(True, "10.0.0.3"), (False, "10.0.0.1")])
def test_a_free_former_address_is_issued_only_if_the_request_says_so(also_if_free: bool, expected: str) -> None:
    solo = having_released("c1", "c3")
    solo.wait(40_000)

    assert leased(solo.answer(asking_for(FormerAddress(THIRD, 40_000, also_if_free)))).at == ip(expected)


def test_the_rest_after_a_later_holder_is_not_cut_short() -> None:
    solo = having_released("c2")
    solo.wait(40_000)
    assert solo.allocate("later").at == SECOND
    solo.answer(Release("later"))

    assert leased(solo.answer(asking_for(FormerAddress(SECOND, 40_000, also_if_free=True)))).at == ip("10.0.0.4")


@pytest.mark.parametrize("limit", [{"avoid": (SECOND,)}, {"span": Range(THIRD, ip("10.0.0.9"))}], ids=str)
def test_a_former_address_that_the_request_excludes_is_not_issued(limit: dict) -> None:
    solo = having_released("c2")

    assert leased(solo.answer(asking_for(FormerAddress(SECOND, 0), **limit))).at == ip("10.0.0.4")


def test_a_former_address_that_a_pool_has_got_since_is_not_issued() -> None:
    solo = having_released("c1", "c2", "c3")
    solo.answer(Apply(Plan(pool={"db": Pool("10.0.0.0/29")})))

    assert leased(solo.answer(asking_for(FormerAddress(SECOND, 0)))).at == ip("10.0.0.8")


@pytest.mark.parametrize(("strangers", "expected"), [(set(), "10.0.0.1"), ({ip("10.0.0.1")}, "10.0.0.2")])
def test_a_former_address_is_searched_for_strangers(strangers: set[int], expected: str) -> None:
    network = Network(Solo())
    assert allocate(network, "c1") == "10.0.0.1"
    network.answer(Release("c1"))
    network.unleased |= strangers

    assert leased(network.answer(asking_for(FormerAddress(ip("10.0.0.1"), 0)))).at == ip(expected)


def test_no_other_host_is_asked_for_a_former_address_and_its_strict_rest_holds() -> None:
    world = world_of(address_range=str(SUBNET), checked=False)
    address = leased(answer(world, "h2", asking_for())).at
    verb = asking_for(FormerAddress(address, 0, also_if_free=True), FormerAddress(address + 1, 0, also_if_free=True))
    assert leased(answer(world, "h1", verb)).at not in (address, address + 1)

    cut_off(world, "h2", run_ms=12_000)
    remove(world, "h2")
    heir = world.owner_of(address_text(address))

    assert world.hosts[heir].peer.state.table.must_rest(address, address + 2)
    assert leased(answer(world, heir, verb)).at not in (address, address + 1)
