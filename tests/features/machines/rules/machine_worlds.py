"""Simulated clusters with a machine."""

from support.solo import Solo, keeping_copies

from ringipam.api.cluster import Apply
from ringipam.api.leases import Leased
from ringipam.features.machines.requests import (
    AddressMachine,
    PutMachine,
)
from ringipam.model.plan import Plan, Pool

MAC, OTHER, THIRD = "02:00:5e:10:00:01", "02:00:5e:10:00:02", "02:00:5e:10:00:03"


def with_machine() -> Solo:
    solo = keeping_copies()
    solo.answer(Apply(Plan(pool={"metal": Pool("10.0.0.0/28")})))
    assert solo.answer(PutMachine("m1", MAC)) is None
    return solo


def address_of(solo: Solo, name: str, mac: str = "") -> int:
    answer = solo.answer(AddressMachine(name, "metal", 1_000, mac))
    assert isinstance(answer, Leased), answer
    return answer.lease.at
