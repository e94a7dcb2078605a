"""A group does not come up with an address that something else on the network uses (S37)."""

from dataclasses import replace
from typing import Any

import pytest
from support.peers import B
from support.solo import Solo, ip
from support.strangers import NEAR, PRINTER, Network

from ringipam.api.cluster import AddRange, Apply
from ringipam.api.leases import ClaimAddress
from ringipam.core.unleased.addresses import AGAIN_MS, VALID_MS
from ringipam.core.wire.gossip import Members
from ringipam.core.wire.members import Health, Member, Serving
from ringipam.errors import InUseError
from ringipam.features.virtual.requests import KeepGroups, ShowGroups
from ringipam.model.address import parse_cidr
from ringipam.model.plan import Group, Plan


def is_up(network: Network) -> bool:
    """Let the daemon keep groups for a while. Returns whether an address may be up."""
    for _ in range(30):
        answer: Any = network.solo.answer(KeepGroups(frozenset()))
        if answer.up:
            return True
        for holder, at, length in answer.unleased:
            network.answer(ClaimAddress(holder, at, length, 5_000), may_fail=InUseError)
        network.solo.wait(500)
        network.look()
    return False


@pytest.mark.parametrize("address", ["10.0.0.50/24", "192.0.2.50/24"], ids=["inside the ranges", "outside"])
def test_a_virtual_address_that_a_stranger_has_does_not_come_up(address: str) -> None:
    solo = Solo()
    solo.settings = replace(solo.settings, copies=1)
    solo.restart()
    network = Network(solo, address.partition("/")[0], near=())
    plan = Plan(group={"web": Group((address,), mode="available")})
    network.answer(Apply(plan))
    network.near = NEAR, parse_cidr("192.0.2.0/24")
    network.look()

    assert not is_up(network)
    network.unleased.clear()
    network.solo.wait(AGAIN_MS)
    assert is_up(network)


def test_if_a_host_dies_as_it_takes_a_group_the_others_do_not_mistake_it_for_a_stranger() -> None:
    network = Network(Solo(), near=(parse_cidr("192.0.2.0/24"),))
    network.answer(Apply(Plan(group={"web": Group(("192.0.2.50/24",), mode="available")})))

    assert is_up(network)

    assert network.solo.peer.shared.contents["searched/web"] == "available 192.0.2.50"


@pytest.mark.parametrize("later_ms", [1_000, VALID_MS])
def test_a_group_that_is_added_again_does_not_come_up_over_a_printer(later_ms: int) -> None:
    network = Network(Solo(), near=(parse_cidr("192.0.2.0/24"),))
    plan = Plan(group={"web": Group(("192.0.2.50/24",), mode="available")})
    network.answer(Apply(plan))
    assert is_up(network)
    network.look()
    network.answer(Apply(Plan()))
    network.solo.answer(KeepGroups(frozenset()))
    network.solo.wait(later_ms)
    network.unleased.add(ip("192.0.2.50"))
    network.look()

    network.refusal(Apply(plan), InUseError)


def test_an_address_that_its_group_had_some_time_ago_is_searched_like_any_other() -> None:
    network = Network(Solo(), near=(parse_cidr("192.0.2.0/24"),))
    both = Plan(group={"web": Group(("192.0.2.50/24", "192.0.2.51/24"), mode="available")})
    network.answer(Apply(both))
    assert is_up(network)
    network.answer(Apply(Plan(group={"web": Group(("192.0.2.50/24",), mode="available")})))
    network.solo.answer(KeepGroups(frozenset({ip("192.0.2.50")})))
    network.solo.wait(VALID_MS)
    network.unleased.add(ip("192.0.2.51"))
    network.look()

    network.refusal(Apply(both), InUseError)


def test_the_answer_of_a_host_of_an_earlier_release_does_not_count_once_it_has_given_the_group_up() -> None:
    network, address = Network(solo := Solo(), near=(parse_cidr("192.0.2.0/24"),)), ip("192.0.2.50")
    network.answer(Apply(Plan(group={"web": Group(("192.0.2.50/24",), mode="available")})))
    network.look({address: PRINTER})
    solo.link(B)

    for version, holds in enumerate([("web",), ()], 5):
        network.unleased = {address} if holds else set()
        solo.receive(B, Members((Member(B, "", version, Health.ALIVE, (), serving=Serving(holds)),), ()))
        solo.answer(ShowGroups())
        network.look()
        assert bool(solo.peer.state.holders.stranger(address)) == bool(holds)


@pytest.mark.parametrize("answers", [False, True], ids=["alone", "also up on another host"])
def test_a_group_that_is_up_gets_its_lease_in_a_new_range(answers: bool) -> None:
    solo, lan, address = Solo(), parse_cidr("192.0.2.0/24"), ip("192.0.2.50")
    solo.settings = replace(solo.settings, copies=1)
    solo.restart()
    network = Network(solo, near=(lan,))
    network.answer(Apply(Plan(group={"web": Group(("192.0.2.50/24",), mode="available")})))
    assert is_up(network)
    network.answer(AddRange(lan, 5_000))
    network.unleased.update([address] if answers else [])
    for _ in range(70):
        solo.answer(KeepGroups(frozenset({address})))
        solo.wait(1_000)
        network.look()

    assert network.answer(ClaimAddress("group:web", address, 24, 5_000)).lease.at == address
