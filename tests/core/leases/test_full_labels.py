"""A lease with as many labels as it can have still has room for the notes of ringipam, also in messages."""

from support.holders import leased
from support.verbs import answer, answer_or_refusal

from ringipam.api.leases import Allocate, ClaimAddress, LeaseList, Leases, Release
from ringipam.errors import NotReadyError
from ringipam.features.machines.requests import AssociateMachine, PutMachine
from ringipam.model.attachment import ASKED_FOR, BOOT
from ringipam.model.lease import DESCRIPTION, ENDING, LABELS_MAX, USED_BY_MAX, Lease, fitted
from sim.assembly import World

FULL = {f"label{number}": "x" for number in range(LABELS_MAX)}


def with_user() -> tuple[World, Lease]:
    world = World(copies=2, codec=True, checked=False)
    lease = leased(answer(world, "h1", Allocate("user:ann", None, 20_000, labels=FULL)))
    assert lease.labels == FULL
    return world, lease


def test_the_address_of_a_user_can_be_released() -> None:
    world, _ = with_user()

    assert isinstance(answer(world, "h1", Release("user:ann")), LeaseList)

    world.run_for(5_000)
    assert answer(world, "h3", Leases("user:ann")) == LeaseList(())


def test_machines_can_use_it_up_to_a_limit() -> None:
    world, lease = with_user()
    found = []
    for number in range(USED_BY_MAX + 1):
        answer(world, "h1", PutMachine(f"m{number}", f"02:00:5e:10:00:{number:02}"))
        found.append(answer_or_refusal(world, "h1", AssociateMachine(f"m{number}", lease.at)))
    world.run_for(5_000)

    [known] = answer(world, "h3", Leases("user:ann")).leases
    assert len(known.used_by) == USED_BY_MAX
    assert "label0" in known.labels
    assert isinstance(found[-1], NotReadyError)


def test_a_reboot_does_not_end_a_lease_that_was_asked_for_again() -> None:
    world, labels = World(checked=False), {BOOT: "first", **dict(list(FULL.items())[1:])}
    lease = leased(answer(world, "h1", Allocate("c1", None, 20_000, labels=labels)))

    again = leased(answer(world, "h1", ClaimAddress("c1", lease.at, lease.prefix_len, 5_000)))

    assert ASKED_FOR in again.labels
    assert len(again.labels) == LABELS_MAX


def test_the_description_stays() -> None:
    labels = {**dict(list(FULL.items())[1:]), DESCRIPTION: "the printer"}

    assert fitted({**labels, ENDING: "1"}).keys() >= {DESCRIPTION, ENDING}


def test_labels_that_look_like_ours_give_way_too() -> None:
    found = fitted({**{f"ringipam.{key}": value for key, value in FULL.items()}, ENDING: "1"})

    assert (len(found), ENDING in found) == (LABELS_MAX, True)
