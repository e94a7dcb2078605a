"""A machine that was never added in its ring is not taken for its namesake in the ring that stays (safety.md S36)."""

from __future__ import annotations

import pytest
from holders import allocate_all, answer, leased
from test_holder_rings import MAC, OTHER, STAYS, give_up, two_rings

from ringipam.api.leases import Allocate, Leases
from ringipam.features.machines.requests import PutMachine, RemoveMachine
from ringipam.model.lease import DESCRIPTION


@pytest.mark.parametrize("holder", ["machine:m1", f"machine:m1@{OTHER}"])
def test_its_namesake_neither_gets_its_address_nor_frees_it(holder: str) -> None:
    world, _ = two_rings()
    answer(world, "h1", PutMachine("m1", MAC))
    brought = leased(answer(world, "h4", Allocate(holder, None, 8_000, labels={DESCRIPTION: "db"})))

    give_up(world)

    listed = answer(world, "h1", Leases(cluster=True)).leases
    assert [one.description for one in listed if one.at == brought.at] == ["db"]
    assert leased(answer(world, "h1", Allocate("machine:m1", None, 8_000))).at != brought.at
    assert answer(world, "h1", RemoveMachine("m1")) is None
    assert str(brought.address) not in allocate_all(world, *STAYS)


@pytest.mark.parametrize(("holder", "is_added_before"), [("machine:m1", False), (f"machine:m1@{MAC}", True)])
def test_it_stays_a_machine_if_it_is_added_afterwards_or_has_the_same_card(holder: str, is_added_before: bool) -> None:
    world, _ = two_rings()
    if is_added_before:
        answer(world, "h1", PutMachine("m1", MAC))
    brought = leased(answer(world, "h4", Allocate(holder, None, 8_000)))

    give_up(world, ["h4"])
    answer(world, "h1", PutMachine("m1", MAC))
    give_up(world, ["h5", "h6"])

    listed = answer(world, "h1", Leases(cluster=True)).leases
    assert [one.id for one in listed if one.at == brought.at] == [holder]
