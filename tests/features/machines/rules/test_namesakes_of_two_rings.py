"""A machine of a ring that is given up is not taken for its namesake in the ring that stays (safety.md S36)."""

import pytest
from support.holders import allocate_all, confirm_renamed, leased
from support.two_rings import FAR, MAC, OTHER, STAYS, give_up, two_rings
from support.verbs import answer, refusal, restart

from ringipam.api.cluster import Connect, Rejoin
from ringipam.api.leases import Allocate, ClaimAddress, Leases, Release
from ringipam.api.views import ShowStatus
from ringipam.errors import InUseError, NotFoundError
from ringipam.features.machines.requests import PutMachine, RemoveMachine
from ringipam.model.lease import DESCRIPTION
from sim.assembly import World
from sim.checkers.base import Violation
from sim.checkers.holders.use import EachAddressHasOneUser, Use

pytestmark = pytest.mark.long


@pytest.mark.parametrize("holder", ["machine:m1", f"machine:m1@{OTHER}"])
def test_a_namesake_neither_gets_the_address_of_a_brought_machine_nor_frees_it(holder: str) -> None:
    world, _ = two_rings()
    answer(world, "h1", PutMachine("m1", MAC))
    brought = leased(answer(world, "h4", Allocate(holder, None, 8_000, labels={DESCRIPTION: "db"})))

    give_up(world)

    listed = answer(world, "h1", Leases(cluster=True)).leases
    assert [one.description for one in listed if one.at == brought.at] == ["db"]
    confirm_renamed(world)
    assert leased(answer(world, "h1", Allocate("machine:m1", None, 8_000))).at != brought.at
    assert answer(world, "h1", RemoveMachine("m1")) is None
    assert str(brought.address) not in allocate_all(world, *STAYS)


@pytest.mark.parametrize(("holder", "is_added_before"), [("machine:m1", False), (f"machine:m1@{MAC}", True)])
def test_a_brought_machine_stays_a_machine_if_it_is_added_afterwards_or_has_the_same_card(
    holder: str, is_added_before: bool
) -> None:
    world, _ = two_rings()
    if is_added_before:
        answer(world, "h1", PutMachine("m1", MAC))
    brought = leased(answer(world, "h4", Allocate(holder, None, 8_000)))

    give_up(world, ["h4"])
    if not is_added_before:
        answer(world, "h1", PutMachine("m1", MAC))
    give_up(world, ["h5", "h6"])

    listed = answer(world, "h1", Leases(cluster=True)).leases
    assert [one.id for one in listed if one.at == brought.at] == [holder]


@pytest.mark.parametrize(("here", "there"), [(MAC, ""), ("", OTHER), (MAC, OTHER)])
def test_the_former_name_is_refused_until_the_claim_of_the_device_is_repeated(here: str, there: str) -> None:
    (world, _), allocate = two_rings(), Allocate("machine:m1", None, 8_000)
    for host, mac in ("h1", here), ("h4", there):
        if mac:
            answer(world, host, PutMachine("m1", mac))
    brought = leased(answer(world, "h4", allocate))
    stays = leased(answer(world, "h1", ClaimAddress("machine:m1", FAR[0], 27, 8_000)))

    give_up(world)
    restart(world, "h2", run_ms=15_000)

    for verb in allocate, Release("machine:m1"), RemoveMachine("m1"), PutMachine("m1", OTHER):
        for host in "h2", "h5":
            refusal(world, host, verb, InUseError, brought.interface)

    confirm_renamed(world)

    assert "another ring" not in str(answer(world, "h5", ShowStatus()))
    assert leased(answer(world, "h5", allocate)).at == stays.at
    assert [one.at for one in answer(world, "h5", Release("machine:m1")).leases] == [stays.at]


def test_a_device_that_is_the_machine_after_all_can_become_that_again() -> None:
    world, _ = two_rings()
    answer(world, "h1", PutMachine("m1", MAC))
    brought = leased(answer(world, "h4", Allocate("machine:m1", None, 8_000)))
    give_up(world)

    answer(world, "h1", Release("m1.brought", brought.at))
    leased(answer(world, "h1", ClaimAddress("machine:m1", brought.at, 27, 8_000)))
    world.run_for(15_000)

    assert leased(answer(world, "h5", Allocate("machine:m1", None, 8_000))).at == brought.at


@pytest.mark.parametrize("added_on", ["h1", "h2", "h3"])
def test_machines_of_two_further_rings_keep_their_own_addresses_whichever_ring_has_added_the_name(
    added_on: str,
) -> None:
    world = World(hosts=3, init="alone", address_range="10.0.0.0/27", copies=1, checked=False, dial=lambda _: [])
    leased(answer(world, "h1", Allocate("first", None, 10_000)))
    answer(world, added_on, PutMachine("m1", MAC))
    had = {"h2": FAR[0], "h3": FAR[1]}
    for host, address in had.items():
        leased(answer(world, host, ClaimAddress("machine:m1", address, 27, 8_000)))
        answer(world, host, Connect("h1:6783"))
        world.run_for(3_000)
        answer(world, host, Rejoin())
        world.run_for(15_000)
    confirm_renamed(world)

    holders = {one.at: one.id for one in answer(world, "h1", Leases(cluster=True)).leases}
    for host, address in had.items():
        assert [one.at for one in answer(world, host, Release(holders[address])).leases] == [address]


def test_the_checker_guards_such_a_device_until_its_release_on_any_host() -> None:
    world, _ = two_rings()
    answer(world, "h1", PutMachine("m1", MAC))
    brought = leased(answer(world, "h4", Allocate("machine:m1", None, 8_000)))
    give_up(world)
    world.watch(checker := EachAddressHasOneUser(world))
    confirm_renamed(world)
    second = Use("container", "web", "h2", brought.span)
    world.crash("h1")  # where the claim was repeated
    refusal(world, "h2", Release("m1.brought"), NotFoundError, "was claimed on h4")

    with pytest.raises(Violation, match=r"device m1\.brought"):
        checker.begins(second)
    answer(world, "h2", Release("m1.brought", brought.at))
    checker.begins(second)
