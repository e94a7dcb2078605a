"""A host learns a change of the address plan as a whole, and after a start before it issues (S40)."""

import pytest
from support.solo import Solo, ip
from support.verbs import answer, cut_off
from support.worlds import world_of

from ringipam.api.cluster import Apply
from ringipam.api.host import LookAround
from ringipam.api.leases import Allocate
from ringipam.core.documents import pages
from ringipam.core.gossip.antientropy import compare_members
from ringipam.core.gossip.roster import Roster
from ringipam.core.unleased.address_reports import OWN
from ringipam.core.wire.gossip import DocumentVersion, Members
from ringipam.model.address import Range, parse_cidr
from ringipam.model.plan import Plan, Pool

POOLS = 64
OTHER = "b.00000000bbbb"


def devices(name: str) -> Apply:
    return Apply(Plan(pool={f"{name}{n}": Pool(f"10.0.1.{4 * n}/30", managed=False) for n in range(POOLS)}))


@pytest.mark.parametrize("away", ["", "h1", "h3"], ids=["by rumour", "the operator's host is away", "another one is"])
def test_renamed_pools_of_devices_are_never_open_to_containers(away: str) -> None:
    world = world_of(3, address_range="10.0.0.0/23", checked=False)
    answer(world, "h1", devices("old"))
    world.run_for(5_000)
    if away:
        cut_off(world, away)
    answer(world, "h1", devices("new"))
    if away:
        world.run_for(60_000)
        world.network.mend_all()
    known = [host.peer.planned.pools for host in world.hosts.values()]

    assert not world.run_until(lambda: any(pools.of_devices.size < 4 * POOLS for pools in known), 30_000)
    assert [pools.all for pools in known] == [devices("new").plan.pool] * 3


@pytest.mark.parametrize("away", ["", "h1", "h3"], ids=["by rumour", "the operator's host is away", "another one is"])
def test_a_plan_of_several_pages_is_used_only_as_a_whole(away: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pages, "PLAN_TOGETHER_MAX", 20)
    world = world_of(3, address_range="10.0.0.0/23", checked=False)
    answer(world, "h1", devices("old"))
    world.run_for(5_000)
    if away:
        cut_off(world, away)
    answer(world, "h1", devices("new"))
    if away:
        world.run_for(60_000)
        world.network.mend_all()
    known = [host.peer.planned.pools for host in world.hosts.values()]
    wholes = devices("old").plan.pool, devices("new").plan.pool

    assert not world.run_until(lambda: any(pools.all not in wholes for pools in known), 10_000)
    assert [pools.all for pools in known] == [wholes[1]] * 3


def test_pages_count_in_any_order_and_a_batch_with_a_lost_page_counts_for_nothing(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(pages, "PLAN_TOGETHER_MAX", 20)
    solo = Solo("10.0.0.0/23")
    solo.allocate("a")
    solo.link(OTHER)

    def messages(name: str) -> list[Members]:
        documents = (devices(name).plan.documents() | {"network/x": ""}).items()
        versions = [DocumentVersion(document, 1, OTHER, content) for document, content in documents]
        return [Members((), (), on_page, page=page) for on_page, page in pages.pages_of(versions)]

    last, *others = messages("new")
    for message in (*messages("lost")[1:], *reversed(others), *others):
        solo.receive(OTHER, message)
    assert not solo.peer.planned.pools.all

    solo.receive(OTHER, last)
    assert solo.peer.planned.pools.all == devices("new").plan.pool


@pytest.mark.parametrize("has_own_change", [False, True])
@pytest.mark.parametrize("missed", ["a gateway", "the address of a member"])
def test_a_host_that_starts_issues_nothing_before_it_has_what_it_has_missed(missed: str, has_own_change: bool) -> None:
    world = world_of(3, address_range="10.0.0.0/23", checked=False)
    owner = world.owner_of("10.0.0.17")
    other = next(name for name in world.hosts if name != owner)
    cut_off(world, owner)
    if has_own_change:
        answer(world, owner, devices("own"))
    world.crash(owner)
    world.network.mend_all()
    if missed == "a gateway":
        answer(world, other, Apply(Plan(pool={"pods": Pool("10.0.0.16/28", gateway="10.0.0.17")})))
    else:
        answer(world, other, LookAround(needs={ip("10.0.0.17"): OWN}))
    world.run_for(20_000)
    for name in world.hosts.keys() - {owner}:
        world.network.slow(name, owner, 50)

    world.restart(owner)

    assert answer(world, owner, Allocate("c", parse_cidr("10.0.0.16/28"), 5_000)).lease.at == ip("10.0.0.18")


def test_a_plan_that_changes_during_a_comparison_is_not_sent_in_its_last_pieces() -> None:
    """Strict seeds 1318 and 1492. The next comparison, or the rumour, brings the whole plan."""
    solo = Solo("10.0.0.0/23")
    solo.allocate("a")
    solo.link(OTHER)
    solo.answer(devices("new"))
    half, theirs = Range(0, 1 << 31), Roster()
    theirs.put_entry(OTHER, "alive")

    pieces = solo.receive(OTHER, Members((), (half,)))
    ahead = solo.receive(OTHER, compare_members(theirs, bytes(8), b"outdated"))

    def pools(message: object) -> int:
        return sum(one.name.startswith("pool/") for one in getattr(message, "documents", ()))

    assert not any(map(pools, pieces))
    assert [count for count in map(pools, ahead) if count] == [POOLS]
