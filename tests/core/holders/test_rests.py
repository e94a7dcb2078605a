"""A resting address is issued last, and a strict rest goes on whatever happens to it meanwhile (safety.md S20)."""

from dataclasses import replace

import pytest
from support.conflicts import remove
from support.holders import allocate_all, leased
from support.removed_machines import OFFERED_MS, removed
from support.solo import Solo, ip
from support.verbs import answer, refusal, restart
from support.worlds import allocate, world_of

from ringipam.api.cluster import Rejoin, RemovePeers
from ringipam.api.leases import Allocate, ClaimAddress, Leased, Release
from ringipam.api.views import Why
from ringipam.core import keys
from ringipam.errors import NoSpaceError, RequestTimeoutError
from ringipam.model.address import Range, address_text, parse_cidr
from ringipam.model.lease import CONTAINER
from sim.assembly import World

pytestmark = pytest.mark.long


def remove_while_running(world: World, host: str) -> None:
    for other in world.hosts.keys() - {host}:
        world.cut(host, other)
    world.run_for(12_000)
    remove(world, host)


@pytest.mark.parametrize("restarts", [False, True], ids=["", "after a restart"])
def test_a_rest_goes_on_when_a_third_host_reports_the_address_and_releases_it(restarts: bool) -> None:
    """h3 and then h2 were removed by mistake, each with a container at the address. Only h3 comes back."""
    world = world_of(address_range="10.0.0.0/27", checked=False)
    [lease] = allocate(world, "h3", ["first"])
    remove_while_running(world, "h3")
    world.run_for(35_000)
    leased(answer(world, "h2", ClaimAddress("second", lease.at, 27, 10_000, class_=CONTAINER)))
    remove_while_running(world, "h2")
    for other in "h1", "h4":
        world.mend("h3", other)
    world.run_for(8_000)
    assert world.hosts["h1"].disk.durable.conflicts
    if restarts:
        restart(world, "h1", run_ms=3_000)
    answer(world, "h3", Rejoin())
    world.run_for(10_000)
    assert world.hosts["h3"].peer.ring.at(lease.at).owner == world.hosts["h3"].settings.peer

    answer(world, "h3", Release("first"))

    refusal(world, "h3", ClaimAddress("next", lease.at, 27, 1_000, is_new=True), RequestTimeoutError)


@pytest.mark.parametrize("restarts", [False, True], ids=["", "after a restart"])
@pytest.mark.parametrize("asker", ["h1", "h3", "h4"])
def test_an_excluded_address_rests_after_a_takeover(asker: str, restarts: bool) -> None:
    world, address = world_of(address_range="10.0.0.0/27", checked=False), ip("10.0.0.20")
    for host in world.hosts.values():
        host.settings = replace(host.settings, excluded=(Range(address, address + 1),))
        restart(world, host.name, run_ms=3_000)
    world.run_for(10_000)
    fixed = ClaimAddress("first", address, 27, 5_000, class_=CONTAINER, is_new=True)
    leased(answer(world, "h2", fixed))
    remove_while_running(world, "h2")
    if restarts:
        restart(world, "h1", run_ms=3_000)

    refusal(world, asker, ClaimAddress("next", address, 27, 5_000, is_new=True), RequestTimeoutError)

    world.run_for(65_000)
    assert address_text(address) not in allocate_all(world, "h1", "h3", "h4")
    leased(answer(world, asker, ClaimAddress("next", address, 27, 5_000, is_new=True)))


def test_a_rest_ends_although_two_hosts_take_the_address_from_each_other() -> None:
    world = world_of(address_range="10.0.0.0/27", checked=False)
    [lease] = allocate(world, "h2", ["first"])
    remove_while_running(world, "h2")

    found = [
        answer(world, host, ClaimAddress(host, lease.at + 1, 27, 10_000, is_new=True), may_fail=RequestTimeoutError)
        for host in ["h3", "h4"] * 2
    ]

    assert [isinstance(one, Leased) for one in found].count(True) == 1


def test_other_addresses_do_not_rest_for_it_after_a_restart() -> None:
    world = world_of(address_range="10.0.0.0/27", checked=False)
    [lease] = allocate(world, "h2", ["first"])
    fixed = ClaimAddress("web", ip("10.0.0.5"), 27, 1_000, is_new=True)
    leased(answer(world, "h1", fixed))
    remove_while_running(world, "h2")
    leased(answer(world, "h1", ClaimAddress("found", lease.at, 27, 5_000)))
    restart(world, "h1", run_ms=3_000)

    answer(world, "h1", Release("web"))

    leased(answer(world, "h1", fixed))
    world.run_for(60_000)
    assert not [key for key in world.hosts["h1"].disk.durable.meta if key.startswith(keys.STRICT_REST.name)]


def test_the_last_seconds_of_a_removed_machine_do_not_shorten_it() -> None:
    world, lease = removed()
    world.run_for(OFFERED_MS - 25_000)
    owner = world.hosts[world.owner_of(str(lease.address))]
    world.orders.kill(owner)
    world.run_for(12_000)
    heir = next(name for name, host in world.hosts.items() if host.up)
    answer(world, heir, RemovePeers((owner.settings.peer,), 20_000, off=True))

    refusal(world, heir, ClaimAddress("next", lease.at, 24, 22_000, is_new=True), RequestTimeoutError, limit_ms=40_000)


def test_why_says_that_an_excluded_address_rests() -> None:
    world, address = world_of(address_range="10.0.0.0/27", checked=False), ip("10.0.0.9")
    for host in world.hosts.values():
        host.settings = replace(host.settings, excluded=(Range(address, address + 1),))
        restart(world, host.name, run_ms=3_000)
    world.run_for(10_000)
    assert world.owner_of("10.0.0.9") == "h2"
    remove_while_running(world, "h2")

    assert "it is excluded: it rests for" in str(answer(world, "h1", Why(address)))


@pytest.mark.parametrize("step_ms", [20_000, 3_600_000])
@pytest.mark.parametrize("is_leased", [False, True], ids=["free", "leased at the restart"])
def test_a_clock_that_is_set_forward_at_a_restart_does_not_shorten_it(step_ms: int, is_leased: bool) -> None:
    world = world_of(address_range="10.0.0.0/27", checked=False)
    [lease] = allocate(world, "h2", ["first"])
    remove_while_running(world, "h2")
    if is_leased:
        leased(answer(world, "h1", ClaimAddress("found", lease.at, 27, 5_000)))
    world.crash("h1")
    world.hosts["h1"].clock.set(world.loop.now, step_ms=step_ms)
    world.restart("h1")
    world.run_for(12_000)
    if is_leased:
        answer(world, "h1", Release("found"))
    fixed = ClaimAddress("next", lease.at, 27, 1_000, is_new=True)

    refusal(world, "h1", fixed, RequestTimeoutError)

    world.run_for(30_000)
    leased(answer(world, "h1", fixed))


def with_exclusion_after_a_takeover() -> tuple[World, int]:
    """h1 restarts during a rest of several addresses, and excludes the first of them from then on."""
    world = world_of(address_range="10.0.0.0/27", checked=False)
    allocate(world, "h2", ["first"])
    remove_while_running(world, "h2")
    world.run_for(5_000)  # else h1 would withhold the takeover after the start, and then begin a new rest
    host = world.hosts["h1"]
    first, end, *_ = max(host.disk.durable.quarantine.values(), key=lambda rest: rest.end - rest.start)
    assert end > first + 1
    host.settings = replace(host.settings, excluded=(Range(first, first + 1),))
    restart(world, "h1", run_ms=3_000)
    return world, first


def test_a_rest_goes_on_for_an_address_that_is_excluded_at_a_restart() -> None:
    world, first = with_exclusion_after_a_takeover()

    refusal(world, "h1", ClaimAddress("next", first, 27, 1_000, is_new=True), RequestTimeoutError)


def test_no_restart_brings_back_a_rest_that_has_ended() -> None:
    world, first = with_exclusion_after_a_takeover()
    world.run_for(60_000)

    restart(world, "h1", run_ms=3_000)

    leased(answer(world, "h1", ClaimAddress("next", first + 1, 27, 1_000, is_new=True)))


SUBNET = parse_cidr("10.0.0.16/28")


def with_a_released_claim() -> tuple[World, str]:
    """Returns a host whose only address in `SUBNET` is resting."""
    world = world_of()
    owners = world.hosts["h1"].peer.ring.owners(*SUBNET.range)
    host = next(name for name, one in world.hosts.items() if one.settings.peer not in owners)
    leased(answer(world, host, ClaimAddress("imported", ip("10.0.0.20"), 28, 10_000)))
    answer(world, host, Release("imported"))
    return world, host


def test_a_host_asks_for_free_addresses_before_it_issues_a_resting_one() -> None:
    world, host = with_a_released_claim()

    assert leased(answer(world, host, Allocate("next", SUBNET, 5_000))).at != ip("10.0.0.20")


@pytest.mark.parametrize("has_failed", [False, True])
@pytest.mark.parametrize("with_free", range(3))
def test_a_host_gets_free_addresses_although_other_owners_have_none_or_have_just_failed(
    with_free: int, has_failed: bool
) -> None:
    """Each of the others owns four or five addresses of the subnet, and only one has released them."""
    world, host = with_a_released_claim()
    others = sorted(world.hosts.keys() - {host})
    for last in set(range(17, 31)) - {20}:
        claim = ClaimAddress(f"c{last}", ip(f"10.0.0.{last}"), 28, 10_000, class_="container")
        leased(answer(world, others[last % 3], claim))
        if last % 3 == with_free:
            answer(world, others[with_free], Release(claim.id))
    world.run_for(35_000)
    leased(answer(world, host, ClaimAddress("imported", ip("10.0.0.20"), 28, 10_000)))
    answer(world, host, Release("imported"))
    for other in set(others) - {others[with_free]} if has_failed else ():
        world.cut(host, other)
        world.cut(others[with_free], other)

    assert leased(answer(world, host, Allocate("next", SUBNET, 5_000))).at != ip("10.0.0.20")


def test_requests_that_come_together_ask_again_when_the_first_has_used_up_the_grant() -> None:
    """The owner has so few that it grants one or two at a time."""
    world = world_of()
    for last in range(17, 31):
        host = "h2" if last < 26 else "h3"
        leased(answer(world, host, ClaimAddress(f"c{last}", ip(f"10.0.0.{last}"), 28, 10_000, class_="container")))
    for last in range(17, 26, 2):
        answer(world, "h2", Release(f"c{last}"))
    world.run_for(35_000)
    for last in range(26, 31):
        answer(world, "h3", Release(f"c{last}"))

    requests = [world.ask("h3", Allocate(f"next-{number}", SUBNET, 5_000)) for number in range(3)]
    world.run_for(2_000)

    assert all(leased(request.answer).at < ip("10.0.0.26") for request in requests)


@pytest.mark.parametrize("timeout_ms", [100, 5_000])
def test_a_host_issues_a_resting_address_in_time_if_nobody_answers(timeout_ms: int) -> None:
    world, host = with_a_released_claim()
    for other in world.hosts.keys() - {host}:
        world.cut(host, other)

    found = answer(world, host, Allocate("next", SUBNET, timeout_ms), limit_ms=1_100)

    assert leased(found).at == ip("10.0.0.20")


def test_an_address_excluded_while_it_rests_is_not_issued_after_a_restart() -> None:
    solo = Solo("10.0.0.0/30")
    first = solo.allocate("c1")
    solo.answer(Release("c1"))
    solo.settings = replace(solo.settings, excluded=(Range(first.at, first.at + 1),))
    solo.restart()

    solo.allocate("c2")
    number = solo.ask(Allocate("c3", None, 1_000))

    assert isinstance(solo.answers[number], NoSpaceError)
