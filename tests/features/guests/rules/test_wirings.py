"""How long a release waits for a caller that makes a link, and how long a late link is looked for."""

from collections.abc import Sequence

import pytest
import trio
from support.worlds import lease_of
from trio.testing import MockClock

from ringipam.errors import NotReadyError
from ringipam.features.guests import wirings as wirings_module
from ringipam.features.guests.wirings import FOLLOW_S, LOOK_S, WAIT_S, Wirings
from ringipam.model.lease import Lease

LEASE = lease_of("vm", "10.0.0.1")
MARK = "caller"


class Machine:
    """A kernel with one caller, which was admitted for `LEASE`."""

    def __init__(self) -> None:
        self.marks = {MARK}
        self.links: set[str] = set()
        self.looks = 0
        self.look_s = 0.0
        """How long a look goes on after it has listed the links."""
        self.fails = False
        self.wirings = Wirings()
        self.wirings.note_admission(MARK, [LEASE.number])

    def link_and_die(self) -> None:
        self.links.add(LEASE.number)
        self.marks.remove(MARK)

    async def disconnect(self, leases: Sequence[Lease]) -> None:
        self.looks += 1
        if self.fails:
            raise NotReadyError("too many open files")
        self.links -= {lease.number for lease in leases}
        await trio.sleep(self.look_s)


@pytest.fixture
async def machine(nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch) -> Machine:
    machine = Machine()
    monkeypatch.setattr(wirings_module, "has_mark", lambda mark: mark in machine.marks)
    nursery.start_soon(machine.wirings.follow, machine.disconnect)
    return machine


async def test_a_release_waits_until_the_caller_is_killed(
    machine: Machine, autojump_clock: MockClock, nursery: trio.Nursery
) -> None:
    async def die_later() -> None:
        await trio.sleep(WAIT_S / 2)
        machine.link_and_die()

    nursery.start_soon(die_later)

    await machine.wirings.wait_for([LEASE])

    assert trio.current_time() == pytest.approx(WAIT_S / 2, abs=2 * LOOK_S)
    assert machine.links == {LEASE.number}


async def test_a_stopped_caller_holds_up_only_the_first_release_and_for_two_seconds(
    machine: Machine, autojump_clock: MockClock
) -> None:
    for _ in range(2):
        await machine.wirings.wait_for([LEASE])

        assert trio.current_time() == WAIT_S


@pytest.mark.parametrize("look_s", [0, 60], ids=["between two looks", "during a look"])
async def test_a_link_that_a_caller_makes_after_the_release_is_removed_by_a_last_look(
    machine: Machine, autojump_clock: MockClock, look_s: float
) -> None:
    machine.look_s = look_s
    machine.wirings.note_ended(LEASE)
    await trio.sleep(30 + FOLLOW_S / 2)

    machine.link_and_die()

    await trio.sleep(look_s + FOLLOW_S)
    assert machine.links == set()
    looks = machine.looks
    await trio.sleep(600)
    assert machine.looks == looks


async def test_a_last_look_that_fails_is_repeated(machine: Machine, autojump_clock: MockClock) -> None:
    machine.fails = True
    machine.wirings.note_ended(LEASE)
    machine.link_and_die()
    await trio.sleep(1)
    assert machine.links == {LEASE.number}

    machine.fails = False

    await trio.sleep(2 * FOLLOW_S)
    assert machine.links == set()
