"""Machines in another case, and where that must not count."""

from typing import Any

from machine_worlds import MAC, OTHER, address_of, with_machine

from ringipam.api.leases import Allocate, Leases, Release
from ringipam.errors import NotFoundError, RequestError
from ringipam.features.machines.requests import PutMachine, RemoveMachine, ShowMachines
from ringipam.model.machine import Machine


def test_a_machine_in_another_case_is_the_same_machine() -> None:
    solo = with_machine()
    address = address_of(solo, "m1")
    solo.answer(PutMachine("M1", MAC, "Büro"))
    solo.answer(PutMachine("m1", MAC))

    again: Any = solo.answer(Allocate("machine:M1", None, 1_000, pool="metal"))
    found: Any = solo.answer(Leases("machine:M1"))
    shown: Any = solo.answer(ShowMachines())

    assert address_of(solo, "M1") == again.lease.at == found.leases[0].at == address
    assert [(one["machine"], one["description"]) for one in shown["machines"]] == [("m1", "Büro")]
    assert solo.answer(Release("machine:M1")) == found


def test_two_machines_that_differ_in_case_stay_two() -> None:
    solo = with_machine()
    solo.peer.state.shared.change({"machine/ab": Machine(OTHER).document()})
    solo.peer.state.shared.change({"machine/AB": Machine("02:00:5e:10:00:09").document()})

    assert address_of(solo, "ab") != address_of(solo, "AB")
    solo.refusal(PutMachine("Ab", OTHER), RequestError, "may be the machine AB or ab")


def test_a_repeated_removal_spares_the_machine_that_differs_in_case() -> None:
    solo = with_machine()
    solo.peer.state.shared.change({"machine/M1": Machine(OTHER).document()})
    address = address_of(solo, "m1")
    address_of(solo, "M1")
    assert solo.answer(RemoveMachine("M1")) is None

    solo.refusal(RemoveMachine("M1"), NotFoundError)
    solo.refusal(Release("machine:M1"), NotFoundError)
    found: Any = solo.answer(Leases("machine:m1"))
    assert [lease.at for lease in found.leases] == [address]


def test_a_machine_that_was_never_added_does_not_get_the_address_of_one_that_differs_in_case() -> None:
    solo, ask = with_machine(), Allocate("machine:N1", None, 1_000, pool="metal")
    solo.answer(ask)
    solo.answer(PutMachine("n1", OTHER))
    address = address_of(solo, "n1")
    solo.answer(Release("machine:N1"))

    assert solo.answer(ask).lease.at != address
