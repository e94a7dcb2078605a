"""Machines keep their addresses and get them by DHCP, and users keep floating ones."""

from dataclasses import replace
from typing import Any

import pytest
from machine_worlds import MAC, OTHER, THIRD, address_of, with_machine
from support.solo import Solo, claim, ip, keeping_copies
from support.verbs import answer, refusal, restart, submit, until

from ringipam.api.cluster import Apply, RemovePeers
from ringipam.api.leases import Allocate, Leased, LeaseList, Release
from ringipam.api.overview import overview
from ringipam.errors import InUseError, NotFoundError, NotReadyError, RequestError
from ringipam.features.machines.requests import (
    AddressMachine,
    AssociateMachine,
    NoteUse,
    PutMachine,
    RemoveMachine,
    ServeDhcp,
    ShowMachines,
)
from ringipam.model.address import parse_cidr
from ringipam.model.plan import Plan, Pool
from sim.features.machines.daemon import POOL, begin, run


def test_m1_a_machine_keeps_its_address_also_with_another_mac() -> None:
    solo = with_machine()
    address = address_of(solo, "m1")

    assert address_of(solo, "m1") == address
    assert solo.answer(PutMachine("m1", OTHER)) is None
    assert address_of(solo, "m1") == address


def test_m2_further_interfaces_get_addresses_by_request() -> None:
    solo = with_machine()
    first, second = address_of(solo, "m1"), address_of(solo, "m1", OTHER)

    assert first != second
    assert address_of(solo, "m1", OTHER) == second
    assert address_of(solo, "m1", MAC) == first


def test_an_unknown_machine_and_a_mac_of_another_one_are_refused() -> None:
    solo = with_machine()

    solo.refusal(AddressMachine("m2", "metal", 1_000), NotFoundError)
    solo.refusal(PutMachine("m2", MAC), InUseError)


def test_m3_a_floating_address_stays_as_long_as_a_machine_uses_it() -> None:
    solo = with_machine()
    leased = solo.answer(Allocate("user:ann", None, 1_000, pool="metal"))
    assert isinstance(leased, Leased)
    floating = leased.lease.at

    assert solo.answer(AssociateMachine("m1", floating)) is None
    solo.refusal(Release("user:ann"), RequestError, "ringipam machine detach m1")

    assert solo.answer(RemoveMachine("m1")) is None
    solo.answer(Release("user:ann"))


def test_a_removed_machine_gives_all_its_addresses_back() -> None:
    solo = with_machine()
    addresses = {address_of(solo, "m1"), address_of(solo, "m1", OTHER)}

    assert solo.answer(RemoveMachine("m1")) is None

    assert all(solo.peer.register.at(address) is None for address in addresses)
    found: Any = solo.answer(ShowMachines())
    assert found["machines"] == []
    solo.refusal(RemoveMachine("m1"), NotFoundError)


def test_only_addresses_of_users_can_be_attached() -> None:
    solo = with_machine()

    solo.refusal(AssociateMachine("m1", ip("10.0.0.9")), NotFoundError)


# ── the DHCP server of this host (safety.md S30) ──────────────────────────────────────────────────


class Served(Solo):
    """A host with a DHCP server, which carries out its changes when `carry_out` is called."""

    def __init__(self) -> None:
        super().__init__("10.0.0.0/28")
        self.settings = replace(self.settings, copies=1)
        self.restart()
        self.answer(Apply(Plan(pool={"metal": Pool("10.0.0.0/28", announce=("dhcp",))})))
        self.offers: dict[int, str] = {}
        self._waiting = self.ask(ServeDhcp(self.settings.ranges, 0))
        self.settle()
        assert self.answer(PutMachine("m1", MAC)) is None

    def carry_out(self, problem: str = "") -> bool:
        """Do what the host wants next. Returns whether there was anything."""
        answer: Any = self.answers.pop(self._waiting, None)
        if answer is None:
            return False
        problems = dict.fromkeys(answer.check, problem) if problem else {}
        self.offers = {at: mac for at, mac in (self.offers | answer.changes).items() if mac}
        self._waiting = self.ask(ServeDhcp(self.settings.ranges, answer.number, problems))
        return True

    def settle(self) -> None:
        while self.carry_out():
            pass


def test_m4_the_server_offers_an_address_before_the_answer() -> None:
    solo = Served()
    request = solo.ask(AddressMachine("m1", "metal", 1_000))
    assert request not in solo.answers

    solo.carry_out()

    answer = solo.answers[request]
    assert isinstance(answer, Leased)
    assert solo.offers == {answer.lease.at: MAC}


def test_without_the_server_everything_is_undone_and_the_reason_is_told() -> None:
    solo = Served()
    request = solo.ask(AddressMachine("m1", "metal", 1_000))

    solo.carry_out("offers nothing")
    solo.settle()

    answer = solo.answers[request]
    assert isinstance(answer, NotReadyError)
    assert "me offers nothing" in answer.message
    assert solo.offers == {}
    assert not solo.peer.register.of("machine:m1")


def test_a_pool_without_a_server_gives_no_address() -> None:
    solo = keeping_copies()
    solo.answer(Apply(Plan(pool={"metal": Pool("10.0.0.0/28", announce=("dhcp",))})))
    solo.answer(PutMachine("m1", MAC))
    request = solo.ask(AddressMachine("m1", "metal", 1_000))

    solo.wait(2_000)

    answer = solo.answers[request]
    assert isinstance(answer, NotReadyError)
    assert "launch one with --dhcp own" in answer.message


def test_a_host_with_a_server_on_another_network_is_not_told_to_start_one() -> None:
    solo = keeping_copies()
    solo.answer(Apply(Plan(pool={"metal": Pool("10.0.0.0/28", announce=("dhcp",))})))
    solo.answer(PutMachine("m1", MAC))
    solo.submit(ServeDhcp((parse_cidr("172.20.9.0/24"),), 0, {}, True))
    request = solo.ask(AddressMachine("m1", "metal", 1_000))

    solo.wait(2_000)

    message = solo.answers[request].message
    assert "has --dhcp, but is on no network that contains the whole pool, and DHCP relays are not" in message
    assert "--dhcp own" not in message


def test_s30_an_address_is_offered_to_nobody_before_it_gets_another_mac() -> None:
    solo = Served()
    request = solo.ask(AddressMachine("m1", "metal", 1_000))
    solo.settle()
    assert isinstance(solo.answers[request], Leased)

    request = solo.ask(PutMachine("m1", OTHER))
    solo.carry_out()
    assert solo.offers == {}
    assert request not in solo.answers
    solo.settle()

    assert solo.answers[request] is None
    assert [*solo.offers.values()] == [OTHER]


def test_s30_a_released_address_is_free_only_when_no_server_offers_it() -> None:
    solo = Served()
    solo.submit(AddressMachine("m1", "metal", 1_000))
    solo.settle()
    (address,) = solo.offers

    request = solo.ask(Release("machine:m1"))
    assert solo.peer.register.at(address) is not None
    solo.settle()

    assert isinstance(solo.answers[request], LeaseList)
    assert solo.offers == {}
    assert solo.peer.register.at(address) is None


def test_a_request_for_another_mac_at_the_same_time_is_refused() -> None:
    solo = Served()
    solo.submit(AddressMachine("m1", "metal", 1_000))
    solo.settle()

    requests = [solo.ask(PutMachine("m1", mac)) for mac in (OTHER, THIRD)]
    solo.settle()

    assert [solo.answers[request] for request in requests].count(None) == 1
    assert len(solo.offers) == 1


def test_an_interface_has_one_address_in_a_network() -> None:
    solo = Served()
    solo.submit(AddressMachine("m1", "metal", 1_000))
    solo.settle()
    (address,) = solo.offers

    request = solo.ask(claim("machine:m1", "10.0.0.9", 28))
    solo.settle()

    answer = solo.answers[request]
    assert isinstance(answer, NotReadyError)
    assert "already offers" in answer.message
    assert "release that first" in answer.message
    assert [*solo.offers] == [address]


def test_users_get_nothing_by_dhcp_whatever_their_labels_say() -> None:
    solo = Served()

    answer = solo.answer(Allocate("user:ann", None, 1_000, labels={"mac": MAC}, pool="metal"))

    assert isinstance(answer, Leased)
    solo.settle()
    assert solo.offers == {}


def test_a_removal_that_fails_leaves_the_machine_its_address() -> None:
    solo = Served()
    solo.submit(AddressMachine("m1", "metal", 1_000))
    solo.settle()
    before = dict(solo.offers)

    request = solo.ask(RemoveMachine("m1"))
    solo.carry_out("offers it still")
    solo.settle()
    solo.wait(30_000)
    solo.settle()

    assert isinstance(solo.answers[request], NotReadyError)
    assert solo.offers == before


def test_s30_a_machine_keeps_its_address_while_a_server_that_offers_it_cannot_be_reached() -> None:
    servers = begin(1)
    world = servers.world

    assert answer(world, "h1", PutMachine("m1", MAC)) is None
    leased = answer(world, "h1", AddressMachine("m1", POOL, 8_000))
    for name in "h1", "h3", "h4":
        world.cut("h2", name)
    world.run_for(15_000)

    refusal(world, "h1", RemoveMachine("m1"), NotReadyError)
    assert all(offers == {leased.lease.at: MAC} for offers in servers.offers.values())


@pytest.mark.parametrize("restarts", [False, True], ids=["", "also after a restart"])
def test_s30_a_server_begins_only_when_every_member_knows_of_it(restarts: bool) -> None:
    """h4 is cut off just then, so it still counts as reachable. It could give the address to other hardware."""
    servers = begin(1)
    world, h1 = servers.world, servers.world.hosts["h1"]
    assert answer(world, "h1", PutMachine("m1", MAC)) is None
    leased = answer(world, "h1", AddressMachine("m1", POOL, 8_000))
    networks, servers.networks["h1"] = servers.networks["h1"], ()
    world.run_for(20_000)
    assert not h1.peer.state.holders.machines.dhcp[h1.settings.peer]

    servers.networks["h1"] = networks
    until(world, lambda: bool(h1.peer.state.holders.machines.dhcp[h1.settings.peer]), 10_000)
    for name in "h1", "h2", "h3":
        world.cut("h4", name)
    if restarts:
        world.run_for(100)
        restart(world, "h1")
    assert not world.run_until(lambda: bool(servers.offers["h1"]), 20_000)

    world.network.mend_all()
    until(world, lambda: servers.offers["h1"] == {leased.lease.at: MAC}, 40_000)


def test_s30_a_host_that_is_cut_off_names_no_new_server() -> None:
    """It may lack leases, and would offer an address that was released meanwhile."""
    servers = begin(1)
    world = servers.world
    assert answer(world, "h1", PutMachine("m1", MAC)) is None
    assert isinstance(answer(world, "h1", AddressMachine("m1", POOL, 8_000)), Leased)
    networks, servers.networks["h2"] = servers.networks["h2"], ()
    world.run_for(20_000)
    world.network.cut_between(["h2"], ["h1", "h3", "h4"])
    world.run_for(15_000)
    servers.networks["h2"] = networks
    world.run_for(15_000)

    h2 = world.hosts["h2"]
    assert not h2.peer.state.holders.machines.dhcp[h2.settings.peer]


@pytest.mark.long
@pytest.mark.parametrize("seed", [*range(4), 16, 18, 107, 193])
def test_m4_no_server_offers_an_address_to_two_machines_whatever_fails(seed: int) -> None:
    run(seed)


# ── who uses what ─────────────────────────────────────────────────────────────────────────────────


def test_m5_addresses_that_were_not_seen_for_long_stand_out() -> None:
    solo = with_machine()
    for name in ("ann", "bob"):
        solo.answer(Allocate(f"user:{name}", None, 1_000, pool="metal"))
    ann, bob = (solo.peer.register.of(f"user:{name}")[0] for name in ("ann", "bob"))

    answer: Any = solo.answer(NoteUse(frozenset({ann.at}), solo.settings.ranges))

    assert answer.unseen == [bob.at]
    rows = {row["user"]: row for row in overview(solo.peer.register.held_within(), "user")}
    assert rows["ann"]["last_use"] == "1970-01-01"
    assert (rows["bob"]["least_used"], rows["bob"]["last_use"]) == (str(bob.address), "")


def test_the_server_of_a_host_that_was_removed_ends_when_it_is_back() -> None:
    """Otherwise it offers old addresses until somebody runs `ringipam rejoin`."""
    servers = begin(1)
    world = servers.world
    world.run_for(20_000)
    submit(world, "h1", PutMachine("m1", MAC))
    world.run_for(1_000)
    submit(world, "h1", AddressMachine("m1", POOL, 8_000))
    world.run_for(5_000)
    assert servers.offers["h2"]
    former = world.hosts["h2"].settings.peer
    for other in ("h1", "h3", "h4"):
        world.cut("h2", other)
    world.run_for(12_000)
    submit(world, "h1", RemovePeers((former,), 10_000, off=True))
    world.run_for(5_000)
    world.network.mend_all()
    world.run_for(20_000)

    assert world.hosts["h2"].fenced
    assert not servers.offers["h2"]
