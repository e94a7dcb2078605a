"""What a host does with an old disk, before anybody notices, does not cost it the newer replica (S27)."""

from typing import Any

import pytest
from support.holders import in_doubt, leased
from support.late_replicas import lose
from support.verbs import answer, restart, submit, until
from support.worlds import SOON_MS, allocate, copies_of, leases_on, world_of

from ringipam.api.host import Farewell
from ringipam.api.leases import ClaimAddress, Release
from ringipam.core.identity.history import History
from ringipam.core.wire.links import Envelope, Message
from ringipam.model.address import parse_address
from sim.assembly import World

pytestmark = pytest.mark.long


def old_disk_beside_h3(seed: int, copies: int) -> World:
    """h2 runs from an old disk, which h3 cannot tell. h1 is down, and has the replica with a forgotten lease."""
    world = World(seed=seed, hosts=3, copies=copies, init="consensus=3", checked=False)
    allocate(world, "h2", ["first"])
    world.run_for(5_000)
    host = world.hosts["h2"]
    world.crash("h3")
    world.run_for(15_000)
    earlier = host.disk.read()
    leased(answer(world, "h2", ClaimAddress("forgotten", parse_address("10.0.0.40"), 24, 5_000)))
    world.run_for(5_000)
    for name in ("h1", "h2"):
        world.crash(name)
    world.restart("h3")
    lose(world, "old", earlier)
    for number in range(8):  # so the replica on h3 gets the higher commit
        allocate(world, "h2", [f"c{number}"])
        world.run_for(1_500)
    return world


@pytest.mark.parametrize("copies", [1, 2])
def test_a_replica_is_neither_changed_nor_dropped_before_its_holder_could_object(
    copies: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    world = old_disk_beside_h3(0, copies)
    for heard in ("confront", "hear"):  # the objection is slow
        monkeypatch.setattr(History, heard, lambda *_: None)

    world.restart("h1")
    world.run_for(15_000)

    assert copies_of(world, "h2")["h1"] == {"first", "forgotten"}


@pytest.mark.parametrize("seed", range(8))  # the links come back in different orders
def test_an_old_disk_finds_the_newer_replica_unchanged_after_a_time_without_links(seed: int) -> None:
    world = old_disk_beside_h3(seed, 2)
    world.network.cut_between(["h2"], ["h1", "h3"])
    world.run_for(15_000)
    world.restart("h1")
    world.run_for(10_000)

    world.network.mend_all()
    world.run_for(60_000)

    assert "forgotten" in leases_on(world, "h2")


def test_a_grant_by_an_old_disk_does_not_end_the_lease_that_a_late_replica_has() -> None:
    world, address = world_of(copies=1, checked=False), parse_address("10.0.0.40")
    allocate(world, "h2", ["early"])
    world.run_for(SOON_MS)
    [holder] = copies_of(world, "h2")
    witness, absent = sorted(world.hosts.keys() - {"h2", holder})
    leased(answer(world, "h2", ClaimAddress("brief", address, 24, 5_000)))
    answer(world, "h2", Release("brief"))
    world.run_for(5_000)
    world.crash(absent)
    world.run_for(15_000)
    earlier = world.hosts["h2"].disk.read()
    leased(answer(world, "h2", ClaimAddress("forgotten", address, 24, 5_000)))
    world.run_for(20_000)
    for name in ("h2", holder, witness):
        world.crash(name)
    world.restart(absent)
    lose(world, "old", earlier)
    leased(answer(world, absent, ClaimAddress("second", address, 24, 5_000)))

    for name in (witness, holder):
        world.restart(name)
        world.run_for(30_000)

    assert "forgotten" in leases_on(world, "h2")
    assert "10.0.0.40" in in_doubt(world, absent)


@pytest.mark.parametrize("seed", range(4))
def test_a_replica_is_not_overwritten_on_a_member_that_the_old_disk_does_not_know(seed: int) -> None:
    """h3 confirms the old disk. When h1 is back, only a relay reaches it."""
    world = World(seed=seed, hosts=["h2", "h3"], copies=2, init="consensus=2", checked=False)
    allocate(world, "h2", ["first"])
    world.run_for(5_000)
    world.crash("h3")
    world.run_for(15_000)
    earlier = world.hosts["h2"].disk.read()
    world.add_host("h1", "observer", ["h2", "h3"]).start()
    world.run_for(10_000)
    allocate(world, "h2", ["forgotten"])
    world.run_for(5_000)
    for name in ("h1", "h2"):
        world.crash(name)
    world.restart("h3")
    lose(world, "old", earlier)

    world.cut("h2", "h1")
    world.restart("h1")
    world.run_for(15_000)
    world.network.mend_all()
    world.run_for(40_000)

    assert leases_on(world, "h2") == {"first", "forgotten"}


def crashed(seed: int) -> tuple[World, str]:
    """h2 has a lease and has crashed. Also returns the host with its replica."""
    world = World(seed=seed, hosts=4, copies=1, init="consensus=4", checked=False)
    allocate(world, "h2", ["first"])
    world.run_for(8_000)
    [holder] = copies_of(world, "h2")
    world.crash("h2")
    return world, holder


def test_a_holder_that_does_not_confirm_the_data_is_replaced() -> None:
    world, holder = crashed(0)
    world.network.clog("h2", holder, world.loop.now + 60_000)
    world.restart("h2")

    allocate(world, "h2", ["new"])
    world.run_for(10_000)

    assert {"first", "new"} in copies_of(world, "h2").values()


@pytest.mark.parametrize("seed", range(12))
def test_a_host_that_stops_soon_after_its_start_copies_its_last_lease(seed: int) -> None:
    world, holder = crashed(seed)
    world.run_for(3_000)  # while the link of its former process is open, no member confirms its data
    world.crash(min(world.hosts.keys() - {"h2", holder}))
    world.restart("h2")
    allocate(world, "h2", ["last"])

    farewell = submit(world, "h2", Farewell())
    for _ in range(1_000):  # a daemon that stops waits a second at most
        if farewell.open:
            world.run_for(1)
    world.crash("h2")
    world.run_for(200)

    assert {"first", "last"} in copies_of(world, "h2").values()


@pytest.mark.parametrize("seed", range(4))
def test_a_replica_shows_a_rollback_before_its_holder_has_heard_the_position(seed: int) -> None:
    world = World(seed=seed, hosts=2, copies=1, init="consensus=2", checked=False)
    allocate(world, "h2", ["first"])
    world.run_for(5_000)
    earlier = world.hosts["h2"].disk.read()
    leased(answer(world, "h2", ClaimAddress("forgotten", parse_address("10.0.0.200"), 24, 5_000)))
    until(world, lambda: "forgotten" in copies_of(world, "h2")["h1"], 2_000)
    for name in ("h1", "h2"):
        world.crash(name)
    world.restart("h1")

    lose(world, "old", earlier)

    assert leases_on(world, "h2") == {"first", "forgotten"}


def test_s12_a_member_keeps_the_position_of_the_earlier_process_while_its_objection_cannot_arrive() -> None:
    """The old disk has overtaken that position, and h2 has restarted. Relays lose what is meant for it."""
    world = old_disk_beside_h3(0, 2)
    restart(world, "h2", run_ms=10_000)
    world.cut("h1", "h2")
    lost = world.network._lost

    def loses(end: Any, message: Message) -> bool:
        is_relayed_to_h2 = isinstance(message, Envelope) and message.target == world.hosts["h2"].settings.peer
        return is_relayed_to_h2 or lost(end, message)

    world.network._lost = loses
    world.restart("h1")
    world.run_for(15_000)
    world.network._lost = lost
    world.network.mend_all()
    world.run_for(30_000)

    assert "forgotten" in leases_on(world, "h2")
