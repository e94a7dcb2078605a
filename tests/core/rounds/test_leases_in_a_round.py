"""A removal or a new range gives nobody an address that is leased, even if its host was away."""

from itertools import product

import pytest
from support.absences import remove
from support.holders import allocate_all, in_doubt, lease_for
from support.solo import ip
from support.two_rings import give_up, two_rings
from support.verbs import answer, cut_off, lose_disk, until
from support.worlds import SOON_MS, world_of

from ringipam.api.cluster import AddRange, Connect, Rejoin, RemovePeers
from ringipam.api.leases import Allocate, ClaimAddress, Leased, Release
from ringipam.errors import NoSpaceError
from ringipam.features.by_routes.requests import RecordLease
from ringipam.model.address import parse_cidr
from ringipam.model.lease import TICKET


def test_a_removal_leaves_a_host_a_leased_address_whose_grant_arrives_late() -> None:
    """h1 grants h5 the address of its container, and dies. h5 learns of that only during the removal of h1."""
    world, _ = two_rings()
    lease = lease_for(world, "h5", ClaimAddress("c1", ip("10.0.0.5"), 27, 9_000))
    answer(world, "h5", Connect("h1:6783"))
    world.run_for(3_000)
    answer(world, "h5", Rejoin())
    until(world, lambda: world.owner_of("10.0.0.5") == "h5", 20_000)
    for one, other in product(("h1", "h2"), ("h3", "h5")):
        world.cut(one, other)
    world.run_for(2_000)
    world.crash("h1")
    world.run_for(15_000)
    removal = world.ask("h3", RemovePeers((world.hosts["h1"].settings.peer,), 60_000, off=True))
    world.run_for(6_500)
    world.network.mend_all()
    until(world, lambda: not removal.open, 30_000)
    assert isinstance(removal.answer, dict)

    cut_off(world, "h5")
    world.run_for(35_000)

    assert str(lease.address) not in allocate_all(world, "h3")


@pytest.mark.parametrize("is_refused", [True, False], ids=["after the refusal", "before it"])
def test_a_removal_that_is_refused_hides_no_free_address(is_refused: bool) -> None:
    """h3 is back while h1 waits for h4. What it grants until the round is aborted is suspended."""
    world = world_of(address_range="10.0.0.0/27", checked=False)
    world.network.cut_between(["h4"], ["h1", "h2", "h3"])
    world.crash("h3")
    world.run_for(12_000)
    removal = world.ask("h1", RemovePeers((world.hosts["h3"].settings.peer,), 60_000, off=True))
    world.run_for(1_000)
    world.restart("h3")
    world.run_for(100)
    world.network.mend_all()
    if is_refused:
        until(world, lambda: not removal.open, 10_000)
        assert "has a connection with h3" in str(removal.answer)
        assert not world.hosts["h1"].disk.durable.pledges

    for number in range(29):
        lease_for(world, "h1", Allocate(f"fill-{number}", None, 40_000))


@pytest.mark.long
@pytest.mark.parametrize(("remover", "silent", "other"), [("h2", "h1", "h4"), ("h2", "h4", "h1"), ("h1", "h1", "h4")])
def test_a_removal_that_finds_two_holders_of_an_address_lets_nobody_issue_it(
    remover: str, silent: str, other: str
) -> None:
    """One has restored its lease, and one has brought it from another ring. One is down before it can report."""
    world, _ = two_rings()
    former = world.hosts["h1"].settings.peer
    (address,) = {
        str(lease_for(world, host, Allocate(f"first-on-{host}", None, 5_000)).address) for host in ("h1", "h4")
    }
    world.run_for(SOON_MS)
    lose_disk(world, "h1", down_ms=3_000, run_ms=15_000)
    give_up(world)

    remove(world, remover, former)
    world.crash(silent)
    answer(world, other, Release(f"first-on-{other}"))
    world.run_for(45_000)

    assert address not in allocate_all(world, other, "h2")


def test_an_address_with_two_holders_is_not_issued_if_its_user_goes_while_the_other_host_is_down() -> None:
    """Seed 8955439. The owner was off when that host came from another ring."""
    world, _ = two_rings()
    address = ip("10.0.0.22")
    for host, holder in (("h3", "user:bob"), ("h5", "web")):
        lease_for(world, host, ClaimAddress(holder, address, 27, 5_000))
    world.crash("h3")
    give_up(world)

    remove(world, "h1", world.hosts["h3"].settings.peer)
    world.crash("h5")
    answer(world, "h1", Release("user:bob"))
    world.run_for(45_000)

    assert "10.0.0.22" not in allocate_all(world, "h1")


@pytest.mark.parametrize("is_routed", [True, False], ids=["by routes", "claimed"])
@pytest.mark.parametrize(("many", "single"), [("h2", "h3"), ("h3", "h2")])
def test_a_host_with_too_many_leases_for_a_message_issues_no_address_of_another_one_in_a_new_range(
    many: str, single: str, is_routed: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It reports the addresses between its leases too. The other host answers later, and is down before it objects."""
    monkeypatch.setattr("ringipam.core.rounds.pledges.RANGES_PER_MESSAGE_MAX", 1)
    world, network = world_of(checked=False), parse_cidr("10.60.0.0/28")
    for host, number in ((many, 2), (single, 5), (many, 9)):
        routed = RecordLease("", f"c{number}", network.start + number, 28, "container", {TICKET: "1"})
        claimed = ClaimAddress(f"c{number}", network.start + number, 28, 5_000, outside=True)
        lease_for(world, host, routed if is_routed else claimed)
    world.network.slow(single, "h1", 100)

    answer(world, "h1", AddRange(network, 9_000))
    world.crash(single)
    world.run_for(45_000)
    answers = [
        answer(world, many, Allocate(f"new-{number}", network, 5_000), may_fail=NoSpaceError)
        for number in range(network.size)
    ]

    issued = {one.lease.at - network.start for one in answers if isinstance(one, Leased)}
    assert issued == {*range(1, 15)} - {2, 5, 9}


def test_a_user_among_too_many_leases_for_a_message_is_in_no_conflict_after_a_removal(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    for module in ("rounds.pledges", "conflicts.disputes"):
        monkeypatch.setattr(f"ringipam.core.{module}.RANGES_PER_MESSAGE_MAX", 1)
    world = world_of(3, checked=False)
    for holder in ("before", "user:bob", "after"):
        lease_for(world, "h2", Allocate(holder, None, 5_000))
    former = world.hosts["h2"].settings.peer
    world.run_for(SOON_MS)
    lose_disk(world, "h2", down_ms=3_000, run_ms=15_000)

    remove(world, "h1", former)
    world.run_for(30_000)

    assert in_doubt(world, "h1") == []


@pytest.mark.parametrize(("stale", "running"), [("h2", "h3"), ("h3", "h2"), ("h1", "h2")])
def test_an_address_that_two_hosts_lease_by_routes_is_in_conflict_in_a_new_range(stale: str, running: str) -> None:
    """One of them is down before it can object."""
    world, network = world_of(checked=False), parse_cidr("10.60.0.0/29")
    for host in stale, running:
        lease_for(world, host, RecordLease("", f"on-{host}", network.start + 2, 29, "container", {TICKET: host}))
    answer(world, "h1", AddRange(network, 9_000))
    world.crash(running)

    answer(world, stale, Release(f"on-{stale}"))

    world.run_for(45_000)
    answers = [
        answer(world, stale, Allocate(f"new-{number}", network, 5_000), may_fail=NoSpaceError)
        for number in range(network.size)
    ]
    assert {one.lease.at - network.start for one in answers if isinstance(one, Leased)} == {1, 3, 4, 5, 6}


def test_an_address_rests_that_its_host_has_released_before_it_heard_of_the_new_range() -> None:
    world, network = world_of(), parse_cidr("10.60.0.0/29")
    lease_for(world, "h2", RecordLease("", "web", network.start + 2, 29, "container", {TICKET: "1"}))
    world.network.slow("h1", "h2", 500)
    for other in "h3", "h4":
        world.cut("h2", other)
    answer(world, "h1", AddRange(network, 9_000))
    assert network not in world.hosts["h2"].peer.ranges

    answer(world, "h2", Release("web"))
    world.run_for(5_000)

    assert world.hosts["h2"].peer.state.table.resting(network.start + 2, network.start + 3)
