"""An old disk or a clone grants an address again, and both hosts give it to a user. Neither user is forgotten."""

from __future__ import annotations

import pytest
from holders import answer, in_doubt, leased
from test_replicas import world_of

from ringipam.api.cluster import RemovePeers, Resolve
from ringipam.api.leases import Allocate, ClaimAddress, Leased, Release
from ringipam.api.views import ShowConflicts
from ringipam.model.address import address_text
from sim.cluster import World


def granted_apart(first: str, second: str) -> tuple[World, int, str]:
    """h3 grants an address to `first` for ann, and forgets that. Then it grants it to `second` for bob.

    The two cannot reach each other. Also returns the peer of h3.
    """
    world = world_of(hosts=5, copies=1, checked=False)
    donor = world.hosts["h3"]
    assert donor.peer is not None
    assert donor.peer.ring is not None
    address = next(iter(donor.peer.ring.ranges_of(donor.settings.peer)))[0] + 9
    earlier, peer = donor.disk.read(), donor.settings.peer
    world.network.cut_between([first, "h3", "h4"], [second, "h5"])
    world.run_for(15_000)
    leased(answer(world, first, ClaimAddress("user:ann", address, 24, 20_000)))

    world.crash("h3")
    world.went_back(donor, earlier, "its disk was put back")
    world.network.mend_all()
    world.network.cut_between([first, "h4"], [second, "h3", "h5"])
    world.restart("h3")
    world.run_for(15_000)
    leased(answer(world, second, ClaimAddress("user:bob", address, 24, 20_000)))
    return world, address, peer


def granted_twice(first: str, second: str) -> tuple[World, int]:
    """The two sides meet, and the former peer of h3 is removed."""
    world, address, peer = granted_apart(first, second)
    world.network.mend_all()
    world.run_for(30_000)
    assert world.hosts["h3"].settings.peer != peer
    answer(world, "h3", RemovePeers((peer,), 20_000, off=True))
    world.run_for(10_000)
    return world, address


@pytest.mark.parametrize(("first", "second"), [("h1", "h2"), ("h2", "h1")])
def test_the_conflict_names_the_user_that_lost_its_lease_and_lasts_until_it_is_resolved_there(
    first: str, second: str
) -> None:
    world, address = granted_twice(first, second)
    shown, (lost, kept) = address_text(address), ("user:ann", "user:bob")[:: 1 if first == "h1" else -1]

    [conflict] = answer(world, "h1", ShowConflicts())["conflicts"]
    assert [lease["id"] for lease in conflict["leases"]] == [kept]
    assert conflict["advice"].startswith(f"{lost} ")
    assert in_doubt(world, "h2") == [shown], "the owner has not been told"

    def resolve(*hosts: str) -> None:
        for host in hosts:
            if in_doubt(world, host):
                answer(world, host, Resolve(address, address + 1, False))
        world.run_for(60_000)

    resolve("h2", "h3", "h4", "h5")
    assert in_doubt(world, "h2") == [shown]
    resolve("h1")
    resolve("h2", "h3", "h4", "h5")
    assert not any(in_doubt(world, host) for host in world.hosts)


@pytest.mark.parametrize("meets", ["h3", "h5"])
def test_the_host_that_keeps_the_address_hears_of_both_grants_as_soon_as_any_host_has(meets: str) -> None:
    """The claim of h2 wins, so no rumour brings it the other one. Yet only h2 can still issue the address."""
    world, address, _ = granted_apart("h1", "h2")
    answer(world, "h2", Release("user:bob"))
    world.network.mend_all()
    world.network.cut_between(["h1", "h4"], [host for host in ("h2", "h3", "h5") if host != meets])
    disks = [host.disk for host in world.hosts.values()]
    for _ in range(3_000):
        if any(disk.durable.conflicts for disk in disks):
            break
        world.run_for(10)

    world.run_for(50)

    assert not isinstance(answer(world, "h2", ClaimAddress("web", address, 24, 0)), Leased), "ann has it"
    assert in_doubt(world, "h2") == [address_text(address)]


def test_a_removed_host_that_is_switched_on_does_not_report_a_user_that_was_released_since() -> None:
    world = world_of(checked=False)
    ann = leased(answer(world, "h2", Allocate("user:ann", None, 20_000)))
    world.crash("h2")
    world.run_for(20_000)
    answer(world, "h1", RemovePeers((world.hosts["h2"].settings.peer,), 20_000, off=True))
    answer(world, "h1", Release("user:ann"))
    world.run_for(40_000)
    leased(answer(world, "h1", ClaimAddress("user:bob", ann.at, 24, 20_000)))

    world.restart("h2")
    world.run_for(40_000)

    assert in_doubt(world, "h1") == []
