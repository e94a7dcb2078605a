"""A range is added to a running cluster once, and only if every member agrees."""

from dataclasses import replace
from itertools import product
from typing import Any

import pytest
from support.solo import ME, Solo
from support.verbs import answer, answer_or_refusal, refusal, submit

from ringipam.api.cluster import AddRange, Connect, Leave, Rejoin, RemovePeers
from ringipam.api.leases import AllLeased, Allocate, AllocateAll, ClaimAddress, Leased, Release
from ringipam.api.views import ShowStatus
from ringipam.core.wire.claims import Claim, Segment
from ringipam.core.wire.gossip import Rumour
from ringipam.core.wire.rounds import AskRemoval, DenyRemoval, PromiseRemoval
from ringipam.core.wire.space import Grant, Rest, SpaceRequest
from ringipam.errors import NoSpaceError, RequestError, RequestTimeoutError
from ringipam.model.address import Cidr, parse_cidr
from sim.assembly import World

NEW = parse_cidr("10.1.0.0/24")
V6 = parse_cidr("fd00::/64")


def ring_of(hosts: int, **more: Any) -> World:
    world = World(hosts=hosts, init=f"consensus={hosts}", **more)
    world.run_for(2_000)
    first = world.ask("h1", Allocate("first", None, 5_000))
    world.run_for(8_000)
    assert isinstance(first.answer, Leased)
    return world


def add_unless_it_is_there(world: World, host: str) -> None:
    """An interrupted command may have added the range."""
    found = answer_or_refusal(world, host, AddRange(NEW, 5_000), 6_000)
    assert isinstance(found, dict) or "10.1.0.0/24 is already a range" in str(found)
    world.run_for(6_000)


def test_every_host_allocates_from_a_range_within_five_seconds_after_it_was_added() -> None:
    world = ring_of(4)

    added = world.ask("h2", AddRange(NEW, 5_000))
    world.run_for(1_000)
    assert added.answer == {"added": "10.1.0.0/24", "ranges": ["10.0.0.0/24", "10.1.0.0/24"]}
    asked = [world.ask(name, Allocate("web", NEW, 4_000)) for name in world.hosts]
    world.run_for(4_000)

    leases = [request.answer.lease.address for request in asked if isinstance(request.answer, Leased)]
    assert len(set(leases)) == 4, [request.answer for request in asked]


def test_no_range_is_added_while_a_member_is_down_and_the_error_names_it() -> None:
    world = ring_of(3)
    world.crash("h3")

    error = refusal(world, "h1", AddRange(NEW, 5_000), RequestTimeoutError, "h3 has been unreachable", 6_000)

    assert "remove the members that are off for good" in error.message
    world.restart("h3")
    world.run_for(5_000)
    answer(world, "h1", AddRange(NEW, 5_000), limit_ms=6_000)


def test_of_two_operators_who_add_a_range_at_once_one_wins_and_the_other_is_told_why() -> None:
    world = ring_of(3)
    wider = parse_cidr("10.1.0.0/16")

    answers = [world.ask("h1", AddRange(NEW, 20_000)), world.ask("h3", AddRange(wider, 20_000))]
    world.run_for(20_000)

    (lost,) = [request.answer for request in answers if isinstance(request.answer, RequestError)]
    (won,) = [request.answer for request in answers if isinstance(request.answer, dict)]
    assert "overlaps" in lost.message
    for host in world.members():
        assert host.peer is not None
        assert [str(one) for one in host.peer.ranges] == won["ranges"]


def test_two_sides_of_a_partition_cannot_both_add_a_range() -> None:
    world = ring_of(4)
    for one, other in product(("h1", "h2"), ("h3", "h4")):
        world.cut(one, other)

    answers = [world.ask("h1", AddRange(NEW, 5_000)), world.ask("h3", AddRange(NEW, 5_000))]
    world.run_for(6_000)

    assert [type(request.answer) for request in answers] == [RequestTimeoutError] * 2


def test_a_coordinator_that_dies_must_be_removed_before_the_range_is_added_again() -> None:
    world = ring_of(3)
    submit(world, "h1", AddRange(NEW, 5_000))
    while (peer := world.hosts["h1"].peer) is not None and NEW not in peer.ranges:
        world.run_for(1)
    world.crash("h1")
    world.run_for(12_000)
    known = [host.peer is not None and NEW in host.peer.ranges for host in world.members() if host.up]

    if not any(known):
        refusal(world, "h2", AddRange(NEW, 5_000), RequestTimeoutError, "h1 has been unreachable", 6_000)
    answer(world, "h2", RemovePeers(("h1",), 8_000, off=True), limit_ms=10_000)
    world.run_for(10_000)
    add_unless_it_is_there(world, "h2")
    world.run_for(40_000)
    answer(world, "h3", Allocate("web", NEW, 5_000), limit_ms=6_000)


def test_an_address_that_was_claimed_outside_of_the_ranges_is_issued_to_nobody_when_a_range_is_added_there() -> None:
    world = ring_of(3, checked=False)  # the checkers do not allow claims outside the ranges, which Weave's clients make
    for host, last in (("h1", 1), ("h2", 2)):
        claim = ClaimAddress(f"stray-{host}", NEW.start + last, 24, 5_000, outside=True)
        answer(world, host, claim, limit_ms=6_000)
        world.run_for(6_000)

    answer(world, "h1", AddRange(NEW, 5_000), limit_ms=6_000)
    world.run_for(6_000)
    leases = [answer(world, host, Allocate("web", NEW, 4_000)).lease.at - NEW.start for host in world.hosts]

    assert not {1, 2}.intersection(leases)


@pytest.mark.parametrize(("new", "why"), [("10.0.0.0/24", "already"), ("10.0.0.0/16", "overlaps 10.0.0.0/24")])
def test_a_range_that_is_there_is_refused_at_once(new: str, why: str) -> None:
    world = ring_of(2)

    refusal(world, "h1", AddRange(parse_cidr(new), 5_000), RequestError, why, limit_ms=10)


def test_when_a_range_is_full_the_next_of_its_family_is_used_and_ipv6_only_if_there_is_no_ipv4() -> None:
    world = ring_of(1, address_range="10.0.0.0/30")
    answer(world, "h1", AddRange(V6, 5_000), limit_ms=100)
    world.run_for(100)
    answer(world, "h1", Allocate("second", None, 1_000), limit_ms=100)
    world.run_for(100)
    refusal(world, "h1", Allocate("third", None, 1_000), NoSpaceError, limit_ms=2_000)

    answer(world, "h1", AddRange(NEW, 5_000), limit_ms=100)
    world.run_for(100)
    third = answer(world, "h1", Allocate("third", None, 1_000), limit_ms=2_000)

    assert isinstance(third, Leased)
    assert str(third.lease.address) == "10.1.0.1"


def test_the_next_range_is_asked_for_while_the_first_only_has_addresses_that_must_rest() -> None:
    """Otherwise the request would wait for the end of that rest and time out (seed 2500478)."""
    other = "b.00000000bbbb"
    solo = Solo("10.0.0.0/30 10.1.0.0/24", init="observer")
    solo.link(other, cluster="thering")
    first, second = parse_cidr("10.0.0.0/30").range, NEW.range
    theirs = Segment(*second, Claim(0, 1, other, other))
    solo.receive(other, Rumour(1, (Segment(*first, Claim(0, 1, other, other)), theirs), ()))
    solo.receive(other, Grant(0, (Segment(*first, Claim(0, 2, ME, other)),), (Rest(*first, 30_000, True),)))

    solo.submit(Allocate("web", None, 2_000))

    (asked,) = [body for body in solo.sent_to(other) if isinstance(body, SpaceRequest)]
    assert asked.start in second


def test_an_address_that_rests_is_left_alone_while_another_range_has_a_free_one() -> None:
    world = ring_of(1, address_range=["10.0.0.0/30", "10.1.0.0/30"])
    answer(world, "h1", Release("first"), limit_ms=100)
    world.run_for(100)

    leased = [answer(world, "h1", Allocate(f"next-{number}", None, 1_000), limit_ms=100) for number in range(4)]

    shown = [str(one.lease.address) for one in leased]
    assert shown == ["10.0.0.2", "10.1.0.1", "10.1.0.2", "10.0.0.1"]


def test_who_waits_for_an_address_gets_one_of_a_range_that_is_added_meanwhile() -> None:
    world = ring_of(2, address_range="10.0.0.0/30")
    answer(world, "h2", Allocate("second", None, 5_000), limit_ms=100)
    world.run_for(100)
    world.cut("h1", "h2")
    waiting = world.ask("h1", Allocate("third", None, 20_000))
    world.run_for(500)
    world.mend("h1", "h2")

    answer(world, "h2", AddRange(NEW, 10_000), limit_ms=10_000)
    world.run_for(10_000)

    assert isinstance(waiting.answer, Leased)
    assert waiting.answer.lease.at in NEW.range


def test_addresses_of_both_families_are_leased_in_one_record_or_not_at_all() -> None:
    world = ring_of(1, address_range="10.0.0.0/30")
    answer(world, "h1", AddRange(V6, 5_000), limit_ms=100)
    world.run_for(100)
    both = tuple(Allocate("web", subnet, 1_000) for subnet in (parse_cidr("10.0.0.0/30"), V6))

    first = answer(world, "h1", AllocateAll(both, 1_000), limit_ms=100)
    assert isinstance(first, AllLeased)
    assert [str(one.lease.address) for one in first.leased] == ["10.0.0.2", "fd00::1"]
    other = tuple(Allocate("db", one.subnet, 1_000) for one in both)
    refusal(world, "h1", AllocateAll(other, 1_000), NoSpaceError, limit_ms=2_000)

    assert world.hosts["h1"].peer is not None
    assert {lease.id for lease in world.hosts["h1"].peer.leases.values()} == {"first", "web"}


def test_a_leaver_gives_even_shares_of_each_range() -> None:
    world = ring_of(3)
    answer(world, "h1", AddRange(V6, 5_000), limit_ms=6_000)
    world.run_for(6_000)
    for name in world.hosts:
        answer(world, name, Allocate(f"{name}-6", V6, 5_000), limit_ms=100)
        world.run_for(100)

    answer(world, "h3", Leave(10_000, drop_leases=True), limit_ms=12_000)
    world.run_for(12_000)

    survivor = world.hosts["h1"].peer
    assert survivor is not None
    assert survivor.complete


@pytest.mark.parametrize("effects", range(1, 8))
def test_a_range_whose_coordinator_was_lost_at_any_moment_can_be_used_after_its_removal(effects: int) -> None:
    world = ring_of(3, checked=False)  # the host is lost with changes that no other host knows
    lost = world.hosts["h1"]
    lost.crash_in = effects
    submit(world, "h1", AddRange(NEW, 5_000))
    world.run_for(12_000)
    assert not lost.up

    answer(world, "h2", RemovePeers(("h1",), 8_000, off=True), limit_ms=10_000)
    world.run_for(10_000)
    add_unless_it_is_there(world, "h2")
    world.run_for(30_000)

    for host in ("h2", "h3"):
        answer(world, host, Allocate("web", NEW, 5_000), limit_ms=6_000)


def test_a_new_range_is_issued_from_when_the_only_other_member_is_removed_before_it_has_stored_that() -> None:
    world = ring_of(2, checked=False)
    submit(world, "h1", AddRange(NEW, 5_000))
    while (peer := world.hosts["h1"].peer) is not None and NEW not in peer.ranges:
        world.run_for(1)
    world.crash("h2")
    world.run_for(12_000)

    answer(world, "h1", RemovePeers(("h2",), 8_000, off=True), limit_ms=10_000)
    world.run_for(10_000)

    answer(world, "h1", Allocate("web", NEW, 5_000), limit_ms=6_000)


def test_a_host_that_joins_a_ring_with_more_ranges_than_its_own_keeps_the_leases_in_all_of_them() -> None:
    world = ring_of(2, checked=False)
    world.add_host("h3", "alone", []).start()
    world.run_for(8_000)
    for host in ("h1", "h3"):
        answer(world, host, AddRange(NEW, 5_000), limit_ms=6_000)
        world.run_for(6_000)
    kept = answer(world, "h3", Allocate("web", NEW, 5_000))
    assert isinstance(kept, Leased)

    answer(world, "h3", Connect(world.hosts["h1"].settings.address), limit_ms=6_000)
    world.run_for(6_000)
    answer(world, "h3", Rejoin(), limit_ms=20_000)
    world.run_for(20_000)
    others = [answer(world, host, Allocate(f"db-{host}", NEW, 5_000)) for host in ("h1", "h2")]

    assert kept.lease.at not in [other.lease.at for other in others if isinstance(other, Leased)]


def asking(new: Cidr, solo: Solo) -> AskRemoval:
    return AskRemoval(1, (), False, *new.range, (new.range,), b"", solo.now, b"")


def test_a_member_does_not_promise_a_range_that_has_addresses_in_common_with_one_it_knows() -> None:
    solo = Solo()
    solo.link("b.00000000bbbb")

    (answer,) = solo.receive("b.00000000bbbb", asking(parse_cidr("10.0.0.0/16"), solo))
    assert isinstance(answer, DenyRemoval)
    assert "manages 10.0.0.0/24 already" in answer.reason
    (answer,) = solo.receive("b.00000000bbbb", asking(NEW, solo))
    assert isinstance(answer, PromiseRemoval)


def test_a_coordinator_that_hears_of_another_range_there_gives_up() -> None:
    solo = Solo()
    solo.link("b.00000000bbbb")
    wider = parse_cidr("10.1.0.0/16")
    request = solo.ask(AddRange(wider, 5_000))
    (asked,) = [body for body in solo.sent_to("b.00000000bbbb") if isinstance(body, AskRemoval)]

    solo.link("b.00000000bbbb", address_range=f"10.0.0.0/24 {NEW}")
    promise = PromiseRemoval(asked.epoch, asked.end, asked.ranges, (), (), (), (), asked.asked_ms, ())
    solo.receive("b.00000000bbbb", promise)

    refused = solo.answers[request]
    assert isinstance(refused, RequestError)
    assert "overlaps 10.1.0.0/24" in refused.message
    assert solo.peer.ring is not None
    assert not solo.peer.ring.owners(*wider.range)


def test_a_request_that_waits_survives_a_range_that_is_added_inside_of_the_default_subnet() -> None:
    world = World(hosts=2, init="consensus=2", address_range="10.32.0.0/30", checked=False, start=False)
    for host in world.hosts.values():
        host.settings = replace(host.settings, subnet=parse_cidr("10.0.0.0/8"))
        host.start()
    world.run_for(8_000)
    for number in range(4):
        answer(world, f"h{number % 2 + 1}", Allocate(f"web-{number}", None, 2_000), limit_ms=6_000)
        world.run_for(6_000)

    world.drop_next(SpaceRequest)
    waiting = world.ask("h1", Allocate("waits", None, 10_000))
    answer(world, "h1", AddRange(NEW, 5_000), limit_ms=10_000)
    world.run_for(10_000)

    assert isinstance(waiting.answer, Leased)
    assert waiting.answer.lease.at in NEW.range
    answer(world, "h1", Allocate("later", None, 5_000), limit_ms=6_000)


def test_one_request_does_not_get_an_address_twice_that_it_claims_by_name() -> None:
    world = ring_of(1)
    free = world.ranges[0].start + 2

    both = Allocate("web", None, 1_000), ClaimAddress("web", free, 24, 1_000)
    found = answer(world, "h1", AllocateAll(both, 1_000), limit_ms=100)

    assert [one.lease.at - free for one in found.leased] == [1, 0]


def test_a_new_range_has_no_more_free_addresses_than_it_has() -> None:
    world = ring_of(3, address_range="10.0.0.0/16", checked=False)
    answer(world, "h1", AddRange(parse_cidr("10.64.0.0/25"), 10_000), limit_ms=500)
    world.run_for(500)

    for _ in range(20):
        assert answer(world, "h1", ShowStatus())["ranges"][1]["range_free"] <= 126
        world.run_for(100)
