"""A coordinator is removed before any host has heard of its takeover. Later it is started with its data (S29)."""

import pytest
from support.holders import leased
from support.interruptions import removed_unannounced, small_world
from support.verbs import answer, refusal

from ringipam.api.cluster import Rejoin, RemovePeers
from ringipam.api.leases import Allocate, ClaimAddress, Release
from ringipam.core.wire.gossip import CompareRegister
from ringipam.errors import NotReadyError, RequestTimeoutError
from sim.assembly import World


def remove(world: World, *hosts: str, on: str = "h2", force: bool = False) -> None:
    peers = tuple(world.hosts[host].settings.peer for host in hosts)
    answer(world, on, RemovePeers(peers, 20_000, off=True, force=force))


def users(world: World, host: str) -> dict[str, int]:
    return {one.lease.id: one.address for one in world.hosts[host].disk.durable.register.values() if one.held}


def failed_coordinator() -> tuple[World, int]:
    """h1 has taken the address of ann over from h3, which has gone on as a member."""
    world = small_world()
    address = leased(answer(world, "h3", Allocate("user:ann", None, 5_000))).at
    removed_unannounced(world)
    world.restart("h3")
    world.run_for(30_000)
    remove(world, "h1")
    return world, address


def forced_removal() -> tuple[World, int]:
    """h1 has taken the address of ann over from h3 while h2 was down. Then h2 has removed both."""
    world = small_world(3)
    address = leased(answer(world, "h3", Allocate("user:ann", None, 5_000))).at
    world.crash("h3")
    world.crash("h2")
    world.run_for(20_000)
    removal = RemovePeers((world.hosts["h3"].settings.peer,), 5_000, off=True)
    refusal(world, "h1", removal, RequestTimeoutError)  # it raises the epoch
    remove(world, "h3", on="h1", force=True)
    world.crash("h1")
    world.restart("h2")
    world.run_for(20_000)
    remove(world, "h1", "h3")
    world.run_for(40_000)
    return world, address


@pytest.mark.parametrize("history", [failed_coordinator, forced_removal])
def test_the_next_user_of_an_address_keeps_it(history) -> None:
    world, address = history()
    answer(world, "h2", Release("user:ann"))
    leased(answer(world, "h2", ClaimAddress("user:bob", address, 27, 5_000)))

    world.restart("h1")
    world.run_for(20_000)
    assert users(world, "h1") == {"user:bob": address}, "its DHCP server would go by that"
    former = answer(world, "h1", Rejoin())["from"]
    world.run_for(10_000)
    answer(world, "h2", RemovePeers((former,), 20_000, off=True))

    assert users(world, "h2") == {"user:bob": address}


@pytest.mark.parametrize("history", [failed_coordinator, forced_removal])
def test_a_released_lease_does_not_come_back(history) -> None:
    world, _ = history()
    answer(world, "h2", Release("user:ann"))

    world.restart("h1")
    world.run_for(20_000)

    assert users(world, "h1") == users(world, "h2") == {}


def test_an_unchanged_lease_can_still_be_offered() -> None:
    world, address = failed_coordinator()

    world.restart("h1")
    world.run_for(20_000)

    assert world.hosts["h2"].peer.state.holders.why_not_offer(address) == ""


def test_a_member_that_has_missed_the_next_user_does_not_pass_the_takeover_on() -> None:
    world, address = failed_coordinator()
    world.run_for(2_000)  # it learns of the removal
    world.crash("h4")
    world.run_for(15_000)
    answer(world, "h2", Release("user:ann"))
    leased(answer(world, "h2", ClaimAddress("user:bob", address, 27, 5_000)))
    for one in "h1", "h4":
        world.cut(one, "h2")
        world.cut(one, "h3")
        world.restart(one)
    sent = []
    world.run_for(20_000)
    world.network.on_send = lambda _, __, message, *___: sent.append(type(getattr(message, "body", None)))
    world.run_for(20_000)
    assert 0 < sent.count(CompareRegister) < 200, "each comparison ends"

    world.network.mend_all()
    world.run_for(30_000)

    assert users(world, "h2") == users(world, "h4") == {"user:bob": address}


def test_a_user_who_asks_again_is_told_how_to_get_an_answer() -> None:
    world, address = failed_coordinator()
    world.restart("h1")
    world.run_for(20_000)

    error = refusal(world, "h2", Allocate("user:ann", None, 5_000), NotReadyError)
    assert f"remove-peer {world.hosts['h1'].settings.peer} --off" in str(error)
    world.crash("h1")
    world.run_for(15_000)
    remove(world, "h1")

    assert leased(answer(world, "h2", Allocate("user:ann", None, 5_000))).at == address


def test_a_lease_in_a_range_that_a_removed_host_was_granted_still_counts() -> None:
    world = small_world()
    address = leased(answer(world, "h3", Allocate("user:ann", None, 5_000))).at
    world.crash("h4")
    world.run_for(15_000)
    answer(world, "h3", Release("user:ann"))
    world.run_for(2_000)
    leased(answer(world, "h1", ClaimAddress("user:bob", address, 27, 5_000)))
    for host in "h2", "h3":
        world.crash(host)
    world.cut("h1", "h4")
    world.restart("h4")
    world.run_for(20_000)
    remove(world, "h1", on="h4", force=True)

    world.network.mend_all()
    world.run_for(40_000)

    assert users(world, "h1") == users(world, "h4") == {"user:bob": address}
