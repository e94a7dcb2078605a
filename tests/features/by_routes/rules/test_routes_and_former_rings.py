"""A network of a ring that was given up becomes one that is shared by routes (docs/operations/two-rings.md)."""

import pytest
from routed_nodes import daemon, in_own_network
from support.holders import leased
from support.two_rings import give_up, two_rings
from support.verbs import answer

from ringipam.api.cluster import AddRange
from ringipam.api.host import LookAround
from ringipam.api.leases import Allocate, ClaimAddress
from ringipam.errors import InUseError, NoSpaceError
from ringipam.model.address import parse_cidr

NETWORK = parse_cidr("10.60.0.0/30")


@pytest.mark.long
@pytest.mark.root
@pytest.mark.parametrize(("holder", "is_down"), [("user:bob", False), ("container", False), ("container", True)])
def test_an_address_that_a_member_has_brought_is_not_chosen_although_no_route_leads_to_it(
    holder: str, is_down: bool
) -> None:
    world, _ = two_rings()
    answer(world, "h4", AddRange(NETWORK, 10_000))
    brought = leased(answer(world, "h4", Allocate(holder, NETWORK, 10_000)))
    world.run_for(5_000)
    give_up(world)
    if is_down:  # only a copy tells of the lease
        world.crash("h4")
        world.run_for(20_000)

    async def play() -> None:
        async with daemon(world, "h2") as asker:
            with pytest.raises(InUseError, match=f"in use by {holder} on h4"):
                await asker.ask(ClaimAddress("named", brought.at, 30, 20_000, settle_ms=100))
            assert leased(await asker.ask(Allocate("new", NETWORK, 20_000, settle_ms=100))).at != brought.at
            with pytest.raises(NoSpaceError):
                await asker.ask(Allocate("last", NETWORK, 20_000, settle_ms=100))

    in_own_network(play)


@pytest.mark.root
def test_the_members_are_also_asked_if_the_search_for_devices_does_not_end() -> None:
    world, _ = two_rings()
    answer(world, "h4", AddRange(NETWORK, 10_000))
    brought = leased(answer(world, "h4", Allocate("user:bob", NETWORK, 10_000)))
    world.run_for(5_000)
    give_up(world)
    answer(world, "h2", LookAround((NETWORK,), (), {}, {}))

    async def play() -> None:
        async with daemon(world, "h2") as asker:
            with pytest.raises(InUseError, match="in use by user:bob on h4"):
                await asker.ask(ClaimAddress("named", brought.at, 30, 20_000, settle_ms=100, is_new=True))

    in_own_network(play)
