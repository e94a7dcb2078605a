"""Which address a pod gets, and for how long that is kept, on simulated hosts (docs/kept-addresses.md)."""

import re
from typing import Any

import pytest
from pod_worlds import KEEP, SUBNET, add, apply, keeping, kept, request, start, stop
from support.verbs import answer, lose_disk, refusal, restart, warnings
from support.worlds import SOON_MS, world_of

from ringipam.api.cluster import AddRange
from ringipam.api.leases import AllLeased, Allocate, Leased
from ringipam.api.views import Why
from ringipam.errors import InUseError, NoSpaceError, NotFoundError, NotReadyError, RequestTimeoutError
from ringipam.features.pods.requests import ChooseKept, Chosen, ForgetKept, ShowKept
from ringipam.model.address import parse_address, parse_cidr
from sim.assembly import World


def exhaust(world: World, host: str, prefix: str) -> set[str]:
    """Allocate all that the subnet has left."""
    answers = [
        answer(world, host, Allocate(f"{prefix}{n}", parse_cidr(SUBNET), 5_000), may_fail=NoSpaceError)
        for n in range(15)
    ]
    assert not isinstance(answers[-1], Leased)
    return {str(one.lease.address) for one in answers if isinstance(one, Leased)}


def part(world: World, host: str) -> None:
    for other in world.hosts.keys() - {host}:
        world.cut(host, other)


def test_a_pod_gets_its_address_on_every_host_and_other_pods_are_not_kept() -> None:
    world = keeping()
    address = start(world, "h1", "a")
    start(world, "h1", "web", pod="web-0")

    for old, host, container in (("h1", "h2", "a"), ("h2", "h3", "a2"), ("h3", "h3", "a22")):
        stop(world, old, container)
        assert start(world, host, f"{container}2") == address

    assert start(world, "h3", "a222") == address, "an ADD can be repeated"
    assert kept(world, "h2") == [("db/pg-0", address)]


def test_a_pod_is_refused_while_its_predecessor_has_the_address() -> None:
    world = keeping()
    address = start(world, "h1", "old")

    for host, holder in ("h1", "pod db/pg-0"), ("h2", "old"):
        error = add(world, host, "new")
        assert isinstance(error, InUseError)
        assert error.message == f"{address} is in use by {holder} on h1"


def test_a_pod_of_a_dead_host_gets_its_address_within_45_s_after_the_removal() -> None:
    world = keeping()
    address = start(world, "h3", "old")
    world.orders.kill(world.hosts["h3"])
    world.run_for(20_000)

    error = add(world, "h2", "new")
    assert isinstance(error, RequestTimeoutError)
    assert "h3 owns it (unreachable" in error.message

    due_ms = world.loop.now + 45_000
    world.orders.remove("h1", world.hosts["h3"].settings.peer)
    assert any(isinstance(add(world, "h2", "new"), AllLeased) for _ in range(9))
    assert world.loop.now < due_ms
    assert start(world, "h2", "new") == address


def test_a_host_that_has_lost_its_data_names_the_steps_that_keep_the_address_of_its_pod() -> None:
    world = keeping()
    address, former = start(world, "h3", "old"), world.hosts["h3"].settings.peer
    world.run_for(5_000)
    world.run_for(SOON_MS)
    lose_disk(world, "h3", down_ms=3_000, run_ms=15_000)
    world.run_for(20_000)

    chosen = answer(world, "h3", ChooseKept(request("new")))
    assert isinstance(chosen, Chosen)
    refusal(world, "h3", chosen.verb, InUseError)
    assert chosen.advice.startswith("This host has lost its data, and got that lease back from a copy")
    assert re.findall("`ringipam (.*?)`", chosen.advice) == ["release old", "list", f"remove-peer {former} --off"]

    stop(world, "h3", "old")
    world.orders.remove("h3", former)
    assert any(isinstance(add(world, "h3", "new"), AllLeased) for _ in range(9))
    assert start(world, "h3", "new") == address


def test_a_forgotten_address_stays_forgotten_while_its_lease_goes_on() -> None:
    world = keeping()
    address = start(world, "h1", "old")

    refusal(world, "h2", ForgetKept("db/pg-"), NotFoundError)
    answer(world, "h2", ForgetKept("db/pg-0"))
    world.run_for(30_000)
    assert kept(world) == []

    other = start(world, "h2", "new")
    stop(world, "h1", "old")
    world.run_for(30_000)
    assert other != address
    assert kept(world) == [("db/pg-0", other)]
    assert address in exhaust(world, "h3", "c")


def test_forgetting_wins_against_what_a_silent_host_has_written() -> None:
    world = keeping()
    start(world, "h3", "old")
    part(world, "h3")
    answer(world, "h1", ForgetKept("db/pg-0"))
    stop(world, "h3", "old")
    world.run_for(15_000)

    world.network.mend_all()
    world.run_for(30_000)

    assert kept(world, "h1") == kept(world, "h3") == []


def test_an_address_for_20_s_is_withheld_after_15_s_and_issued_after_60_s() -> None:
    world = keeping({"keep": {"short": {"pods": ["db/*"], "for": "20s"}}})
    address = start(world, "h1", "a")
    assert len(exhaust(world, "h2", "c")) >= 12
    stop(world, "h1", "a")
    stopped_ms = world.loop.now

    world.run_for(15_000)
    shown: Any = answer(world, "h2", ShowKept())
    why: Any = answer(world, "h2", Why(parse_address(address)))
    refusal(world, "h1", Allocate("early", parse_cidr(SUBNET), 1_000), NoSpaceError)
    refusal(world, "h2", Allocate("early", parse_cidr(SUBNET), 1_000), NoSpaceError)
    assert shown["kept"][0]["idle_since"] < shown["kept"][0]["until"]
    assert why["free"] == "it is kept for db/pg-0: it can only be claimed"

    world.run_for(stopped_ms + 60_000 - world.loop.now)
    assert exhaust(world, "h2", "late") == {address}


def test_of_two_addresses_from_a_partition_the_one_used_last_stays() -> None:
    world = keeping()
    part(world, "h3")
    first, last = (start(world, host, "a", subnet="10.0.0.0/24") for host in ("h1", "h3"))
    world.network.mend_all()
    world.run_for(20_000)
    assert {address for _, address in kept(world)} == {first, last}

    stop(world, "h1", "a")
    world.run_for(30_000)
    stop(world, "h3", "a")
    world.run_for(30_000)

    assert kept(world) == [("db/pg-0", last)]
    assert start(world, "h2", "b", subnet="10.0.0.0/24") == last


def test_a_missing_document_is_restored_from_the_lease() -> None:
    world = keeping()
    chosen = answer(world, "h1", ChooseKept(request("a")))
    assert isinstance(chosen, Chosen)
    leased = answer(world, "h1", chosen.verb)
    assert isinstance(leased, AllLeased)

    restart(world, "h1", run_ms=25_000)

    assert kept(world, "h2") == [("db/pg-0", str(leased.leases[0].address))]


def test_addresses_are_given_up_with_their_table() -> None:
    world = keeping()
    start(world, "h1", "a")

    apply(world, {})
    world.run_for(12_000)

    assert kept(world, "h2") == []


@pytest.mark.parametrize("change", ["excluded", "in a pool", "another subnet"])
def test_an_address_that_the_request_could_not_get_is_replaced(change: str) -> None:
    world = keeping()
    address = start(world, "h1", "a")
    stop(world, "h1", "a")
    subnet = "10.0.0.128/28" if change == "another subnet" else SUBNET
    if change == "excluded":
        apply(world, KEEP | {"pool": {"pods": {"cidr": SUBNET, "exclude": [address]}}})
    elif change == "in a pool":
        subnet = "10.0.0.0/24"
        apply(world, KEEP | {"pool": {"pods": {"cidr": SUBNET}}})

    other = start(world, "h2", "b", subnet=subnet)
    world.run_for(25_000)

    assert other != address
    assert kept(world) == [("db/pg-0", other)]


def test_a_claim_is_refused_if_its_address_was_excluded_after_it_was_chosen() -> None:
    world = keeping()
    address = start(world, "h1", "a")
    stop(world, "h1", "a")
    chosen = answer(world, "h2", ChooseKept(request("b")))
    assert isinstance(chosen, Chosen)

    apply(world, KEEP | {"pool": {"pods": {"cidr": SUBNET, "exclude": [address]}}})

    refusal(world, "h2", chosen.verb, NotReadyError)


def test_a_host_that_has_heard_nobody_since_its_start_serves_only_pods_that_are_not_kept() -> None:
    world = keeping()
    world.crash("h3")
    address = start(world, "h1", "a")
    stop(world, "h1", "a")
    part(world, "h3")
    world.restart("h3")
    world.run_for(10_000)

    assert isinstance(add(world, "h3", "b", subnet="10.0.0.0/24"), NotReadyError)
    assert not world.ask("h3", ChooseKept(request("web", "web-0"))).waited
    assert start(world, "h3", "web", "web-0", "10.0.0.0/24")

    world.network.mend_all()
    world.run_for(10_000)
    assert start(world, "h3", "b") == address


def test_pods_beyond_the_limit_get_ordinary_addresses_and_status_warns(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ringipam.features.pods.stays.KEPT_MAX", 2)
    world = keeping()

    addresses = [start(world, "h1", f"c{n}", f"pg-{n}") for n in range(3)]
    world.run_for(12_000)

    assert kept(world) == [("db/pg-0", addresses[0]), ("db/pg-1", addresses[1])]
    assert "which is the limit" in warnings(world, "h2")
    stop(world, "h1", "c0")
    assert start(world, "h2", "again") == addresses[0]


def test_a_cluster_without_the_table_keeps_nothing() -> None:
    world = world_of(2)

    assert answer(world, "h1", ChooseKept(request("a"))) == Chosen(request("a"))
    start(world, "h1", "a")

    assert kept(world) == []


@pytest.mark.feature("retiring")
def test_a_kept_address_in_a_draining_range_is_given_up_for_one_of_the_new_range() -> None:
    from ringipam.features.retiring.requests import MarkRange

    world, old, new = keeping(checked=False), "10.0.0.0/24", "10.1.0.0/24"
    first = start(world, "h1", "a", subnet="10.0.0.0/25")
    stop(world, "h1", "a")
    answer(world, "h1", AddRange(parse_cidr(new), 10_000))
    answer(world, "h1", MarkRange(parse_cidr(old), "draining"))

    assert start(world, "h2", "b", subnet="10.0.0.0/25") != first
    stop(world, "h2", "b")
    moved = start(world, "h2", "c", subnet=new)
    world.run_for(30_000)
    assert kept(world) == [("db/pg-0", moved)]
