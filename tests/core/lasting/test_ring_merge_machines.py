"""The address of a removed machine also rests in the ring that stays, which lacks its pool (S38, "Two rings")."""

import pytest
from support.former_machines import NET, with_a_machine
from support.holders import leased
from support.removed_machines import OFFERED_MS
from support.two_rings import give_up
from support.verbs import answer, restart

from ringipam.api.cluster import AddRange
from ringipam.api.host import LookAround
from ringipam.api.leases import Allocate, ClaimAddress, Leased, Release
from ringipam.api.views import Why
from ringipam.core.unleased.address_reports import BRIDGE, FOUND, HAD, OFFERED, OWN, TALKS, read_needs, write_needs
from ringipam.errors import NoSpaceError
from ringipam.features.machines.requests import RemoveMachine
from ringipam.model.address import parse_address
from ringipam.model.plan import DOCUMENT_LENGTH_MAX
from sim.assembly import World

pytestmark = pytest.mark.long


def look_around(world: World) -> None:
    """Do what each daemon does every few seconds."""
    for host in world.hosts:
        answer(world, host, LookAround((), (), {}, {}))
    world.run_for(7_000)


def issued(world: World) -> set[int]:
    answers = [answer(world, "h1", Allocate(f"c{number}", NET, 3_000), may_fail=NoSpaceError) for number in range(6)]
    return {one.lease.at for one in answers if isinstance(one, Leased)}


@pytest.mark.parametrize("removed_on", ["h4", "h1"], ids=["before the change", "after it"])
def test_no_container_gets_it_until_the_machine_has_had_to_ask_again(removed_on: str) -> None:
    world, address = with_a_machine()
    if removed_on == "h4":
        assert answer(world, "h4", RemoveMachine("m1")) is None
    give_up(world)
    look_around(world)
    answer(world, "h1", AddRange(NET, 10_000))
    world.run_for(5_000)
    if removed_on == "h1":
        assert answer(world, "h1", RemoveMachine("m1")) is None

    assert issued(world) == set(range(NET.start + 1, NET.start + 7)) - {address}

    for host in world.hosts:
        restart(world, host)
    look_around(world)
    assert address not in issued(world)

    world.run_for(OFFERED_MS)
    look_around(world)
    assert address in issued(world)


def test_a_host_with_many_of_them_tells_no_more_than_a_message_holds() -> None:
    uses = OWN, "its name server", "its next hop", TALKS, HAD, FOUND, BRIDGE
    first = parse_address("10.0.0.1")
    others = {first + 2 * number: use for number, use in enumerate(uses)}

    text = write_needs([others, dict.fromkeys(range(first + 100, first + 700, 2), OFFERED)])

    assert len(text) <= DOCUMENT_LENGTH_MAX
    assert others.items() < read_needs(text).items()


def test_why_names_the_removed_machine_on_every_host_and_calls_no_later_holder_a_client_of_dhcp() -> None:
    world, address = with_a_machine()
    answer(world, "h4", RemoveMachine("m1"))
    world.run_for(OFFERED_MS - 30_000)
    (other,) = {"h4", "h5"} - {owner := answer(world, "h4", Why(address))["owner"]}

    for host in owner, other:
        assert "machine:m1 may still use it by DHCP" in answer(world, host, Why(address))["free"]

    world.crash(other)
    world.restart(other)  # it counts anew
    world.run_for(60_000)
    leased(answer(world, owner, ClaimAddress("user:ann", address, NET.prefix_len, 3_000)))
    answer(world, owner, Release("user:ann"))
    world.run_for(1_000)

    assert "a removed machine may still use it by DHCP" in answer(world, other, Why(address))["free"]
