"""An old disk or a clone grants an address again, and both hosts give it to a user. Neither user is forgotten."""

from __future__ import annotations

import pytest
from holders import answer, in_doubt, leased
from test_replicas import world_of

from ringipam.api.cluster import RemovePeers, Resolve
from ringipam.api.leases import Allocate, ClaimAddress, Release
from ringipam.api.views import ShowConflicts
from ringipam.model.address import address_text
from sim.cluster import World


def granted_twice(first: str, second: str) -> tuple[World, int]:
    """h3 grants an address to `first` for ann, and forgets that. Then it grants it to `second` for bob."""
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
    world.network.mend_all()
    world.run_for(30_000)
    assert donor.settings.peer != peer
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
