"""Parts of rules that other rules back up in the usual stories. These tests look at each part by itself."""

import pytest
from msgspec import structs
from support.holders import leased
from support.two_rings import MAC, two_rings
from support.verbs import answer
from support.worlds import world_of

from ringipam.api.cluster import Apply, Connect, Rejoin
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Leased
from ringipam.core import keys
from ringipam.core.holders.admission import Admission
from ringipam.core.holders.book import takes_place_of
from ringipam.core.holders.kinds.virtual import GroupUse
from ringipam.core.peer import Peer
from ringipam.core.state import State
from ringipam.errors import NoSpaceError
from ringipam.features.machines.requests import AddressMachine, PutMachine, RemoveMachine
from ringipam.model.address import parse_address
from ringipam.model.lease import MODE, PASSED
from ringipam.model.plan import AVAILABLE, MAJORITY, Group, Plan, Pool
from sim.assembly import World
from sim.features.machines.daemon import Servers


def state_of(world: World, host: str) -> State:
    peer = world.hosts[host].peer
    assert isinstance(peer, Peer)
    return peer.state


def test_s20_freeing_a_block_leaves_a_strict_rest_in_it() -> None:
    world = world_of(checked=False)
    state = state_of(world, "h1")
    start = state.table.space.first_free_block(*world.address_range.issuable, 4)
    assert start is not None
    state.table.space.rest(start + 1, start + 2, state.effects.now + 30_000, strict=True)

    state.table.free(start, start + 4)

    assert state.table.space.has_strict_rest(start + 1, start + 2)


def test_s27_a_lease_whose_id_is_an_address_proves_no_restart() -> None:
    """Docker names no container, so two leases with such an id can belong to two containers."""
    named = leased(answer(world_of(checked=False), "h1", Allocate("web", None, 5_000)))
    nameless = structs.replace(named, id=str(named.address))

    assert takes_place_of(structs.replace(named, lease=f"{named.lease}0"), named)
    assert not takes_place_of(structs.replace(nameless, lease=f"{named.lease}0"), nameless)


def test_s32_no_container_gets_the_address_of_a_group_that_has_no_lease_yet() -> None:
    world = world_of(address_range="10.0.0.0/28", checked=False)
    answer(world, "h1", Apply(Plan(group={"web": Group(("10.0.0.2/28",))})))
    world.run_for(2_000)

    answers = [answer(world, "h1", Allocate(f"c{number}", None, 5_000), may_fail=NoSpaceError) for number in range(14)]

    issued = {one.lease.at for one in answers if isinstance(one, Leased)}
    assert len(issued) >= 12
    assert parse_address("10.0.0.2") not in issued


def test_s33_a_claim_inside_a_block_does_not_become_a_device() -> None:
    world = world_of(address_range="10.0.0.0/26", checked=False)
    block = leased(answer(world, "h2", AllocateBlock("net", 29, None, 5_000)))
    inside = leased(answer(world, "h2", ClaimAddress("inside", block.at + 3, 29, 5_000)))
    alone = leased(answer(world, "h2", Allocate("alone", None, 5_000)))
    rules = Admission(state_of(world, "h2"))

    assert rules.may_share(alone)
    assert not rules.may_share(inside)


@pytest.mark.feature("machines")
@pytest.mark.parametrize("is_removed", [False, True], ids=["running", "removed"])
def test_s38_a_host_takes_the_addresses_of_dhcp_clients_into_the_next_ring(is_removed: bool) -> None:
    world, _ = two_rings()
    Servers(world, world.stream("DHCP"), "h4").networks = {"h4": (world.address_range,)}
    answer(world, "h4", Apply(Plan({"metal": Pool("10.0.0.16/29", announce=("dhcp",))})))
    world.run_for(20_000)
    assert answer(world, "h4", PutMachine("m1", MAC)) is None
    lease = leased(answer(world, "h4", AddressMachine("m1", "metal", 8_000)))
    if is_removed:
        assert answer(world, "h4", RemoveMachine("m1")) is None
    answer(world, "h5", Connect("h1:6783"))
    world.run_for(3_000)

    answer(world, "h5", Rejoin())

    assert world.hosts["h5"].disk.durable.meta.get(keys.LEFT_MACHINES.name) == str(lease.address)


def test_v6_a_lease_that_another_group_has_passed_on_becomes_available_only_in_a_second_step() -> None:
    world = world_of(checked=False)
    rules = GroupUse(state_of(world, "h1"))
    own = leased(answer(world, "h1", Allocate("web", None, 5_000))).changed({MODE: MAJORITY})

    assert not rules.is_second_step(own, {MODE: AVAILABLE})
    assert rules.is_second_step(own.changed({PASSED: "yes"}), {MODE: AVAILABLE})
