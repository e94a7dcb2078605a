"""A lease that is running, and that a replica has, comes back however the hosts fail in between (S27)."""

from random import Random

import pytest
from support.holders import leased
from support.late_replicas import lose
from support.losses import backup_returns_after_a_lost_disk, reboot_without_data
from support.verbs import answer, lose_disk, submit
from support.worlds import allocate, copies_of, leases_on, world_of

from ringipam.api.leases import Allocate, ClaimAddress, Leases, Release
from ringipam.core.durable import Stored
from ringipam.errors import NotFoundError, NotReadyError, RequestTimeoutError
from ringipam.model.lease import DESCRIPTION
from sim.assembly import World

pytestmark = pytest.mark.long


def copied(world: World) -> set[str]:
    """The holders on h2 whose leases are in a replica that was complete once."""
    leases, disks = world.hosts["h2"].disk.durable.leases, [host.disk.durable for host in world.hosts.values()]
    found = ((disk.replicas.get(peer), number) for disk in disks for peer, number in disk.copies)
    return {leases[number].id for replica, number in found if replica and replica.commit and number in leases}


@pytest.mark.parametrize("seed", range(20))
def test_whatever_the_holders_of_the_replicas_do(seed: int) -> None:
    rng, world = Random(seed), world_of(3, checked=False)
    ids, needed = [], set()
    for loss in range(2):
        for step in range(rng.randrange(3, 30)):
            chance, other = rng.random(), world.hosts[rng.choice(["h1", "h3"])]
            if chance < 0.45:
                ids.append(f"c{loss}-{step}")
                submit(world, "h2", Allocate(ids[-1], None, 2_000), may_fail=(NotReadyError, RequestTimeoutError))
            elif chance < 0.65 and ids:
                submit(world, "h2", Release(ids.pop(rng.randrange(len(ids)))), may_fail=NotFoundError)
            else:
                (world.crash if other.up else world.restart)(other.name)
            world.run_for(rng.choice([2, 20, 100, 300, 900, 3_000, 8_000]))
        needed |= copied(world)
        lose_disk(world, "h2", down_ms=3_000, run_ms=rng.choice([1_000, 8_000, 20_000]))

    for name in (name for name, host in world.hosts.items() if not host.up):
        world.restart(name)
    world.run_for(30_000)

    rivals = {lease.id for lease in world.hosts["h2"].peer.state.displaced}
    assert needed.intersection(ids) <= leases_on(world, "h2") | rivals


def known_to_h3_alone() -> tuple[World, Stored]:
    """h2 has leased `early`, and two more while h1 was down. Now h3 is down instead. Also returns a backup of h2."""
    world = world_of(3, checked=False)
    allocate(world, "h2", ["early"])
    world.run_for(5_000)
    world.crash("h1")
    world.run_for(15_000)
    allocate(world, "h2", ["late"])
    backup = world.hosts["h2"].disk.read()
    allocate(world, "h2", ["last"])
    world.run_for(5_000)
    world.crash("h3")
    world.crash("h2")
    world.restart("h1")
    return world, backup


def test_the_first_peer_is_sought_although_a_member_that_has_just_started_takes_it_for_alive() -> None:
    world, _ = known_to_h3_alone()
    lose(world, "empty", Stored())
    assert copies_of(world, "h2")["h1"] == {"early"}

    world.crash("h2")
    world.crash("h1")
    world.restart("h3")
    lose_disk(world, "h2", down_ms=3_000, run_ms=1_000)
    world.restart("h1")
    world.run_for(30_000)

    assert leases_on(world, "h2") == {"early", "late", "last"}


def test_a_backup_that_is_put_back_keeps_the_leases_that_the_peer_in_between_has_never_had() -> None:
    world, disk = known_to_h3_alone()
    host = world.hosts["h2"]
    settings = host.settings
    lose(world, "empty", disk)
    world.crash("h2")
    world.lost_peers.add(host.settings.peer)
    host.settings = settings

    lose(world, "old", disk)
    world.restart("h3")
    for _ in range(300):
        world.run_for(100)
        assert "late" in leases_on(world, "h2"), "its container could get another address meanwhile"

    assert leases_on(world, "h2") == {"early", "late", "last"}


def test_a_backup_that_is_put_back_keeps_no_lease_that_a_newer_replica_knows_to_have_ended() -> None:
    world = world_of(3, checked=False)
    allocate(world, "h2", ["stays", "ends"])
    put_back = backup_returns_after_a_lost_disk(world)
    submit(world, "h2", Release("ends"))
    world.run_for(5_000)
    lose_disk(world, "h2", down_ms=3_000, run_ms=20_000)

    put_back()

    assert leases_on(world, "h2") == {"stays"}


def test_a_backup_that_is_put_back_keeps_no_lease_whose_container_has_got_another_address_since() -> None:
    world = world_of(3, checked=False)
    allocate(world, "h2", ["stays", "web"])
    put_back = backup_returns_after_a_lost_disk(world)
    world.run_for(3_000)
    lose_disk(world, "h2", down_ms=3_000, run_ms=20_000)
    answer(world, "h2", Release("web"))
    (web,) = allocate(world, "h2", ["web"])
    world.run_for(5_000)

    put_back()

    assert [lease.at for lease in answer(world, "h2", Leases("web")).leases] == [web.at]


def test_a_lease_that_it_keeps_gets_the_labels_of_the_newer_replica() -> None:
    world = world_of(3, checked=False)
    allocate(world, "h2", ["early"])
    world.run_for(5_000)
    world.crash("h1")
    world.run_for(15_000)
    answer(world, "h2", Allocate("late", None, 5_000, labels={DESCRIPTION: "old"}))
    put_back = backup_returns_after_a_lost_disk(world)
    answer(world, "h2", Allocate("late", None, 5_000, labels={DESCRIPTION: "new"}))
    world.run_for(5_000)
    for host in ("h2", "h3"):
        world.crash(host)
    world.restart("h1")
    lose(world, "empty", Stored())
    world.crash("h2")
    world.restart("h3")
    world.run_for(3_000)

    put_back()

    assert [lease.description for lease in answer(world, "h2", Leases("late")).leases] == ["new"]


def test_a_replica_from_before_that_backup_brings_no_lease_back() -> None:
    world = world_of(4, copies=3, checked=False)
    _, ends = allocate(world, "h2", ["stays", "ends"])
    world.run_for(5_000)
    world.crash("h4")
    world.run_for(15_000)
    answer(world, "h2", Release("ends"))
    world.run_for(40_000)
    leased(answer(world, "h3", ClaimAddress("next", ends.at, 24, 5_000)))
    put_back = backup_returns_after_a_lost_disk(world)
    allocate(world, "h2", ["last"])
    world.run_for(5_000)
    lose_disk(world, "h2", down_ms=3_000, run_ms=20_000)
    put_back()

    world.restart("h4")
    world.run_for(40_000)

    assert leases_on(world, "h2") == {"stays", "last"}


def test_a_claim_comes_back_also_if_the_replica_of_an_earlier_peer_is_read_first() -> None:
    world = world_of(3, checked=False)

    def set_other_clocks(step_ms: int) -> None:
        for name in "h1", "h3":
            world.crash(name)
            world.hosts[name].clock.set(world.loop.now, step_ms=step_ms)
            world.restart(name)
            world.run_for(10_000)

    set_other_clocks(7_200_000)
    (db,) = allocate(world, "h2", ["db"])
    world.run_for(5_000)
    lose_disk(world, "h2", down_ms=3_000, run_ms=20_000)
    set_other_clocks(-7_200_000)
    leased(answer(world, "h2", ClaimAddress("db", db.at, db.prefix_len, 5_000)))
    world.run_for(5_000)

    lose_disk(world, "h2", down_ms=3_000, run_ms=30_000)

    assert [lease.class_ for lease in world.hosts["h2"].disk.durable.leases.values()] == ["static"]


def test_a_slow_clock_of_the_peer_in_between_costs_the_backup_no_lease() -> None:
    world = world_of(3, checked=False)
    allocate(world, "h2", ["early"])
    world.run_for(120_000)
    allocate(world, "h2", ["late"])
    put_back = backup_returns_after_a_lost_disk(world)
    allocate(world, "h2", ["last"])
    world.run_for(5_000)
    reboot_without_data(world, clock_ms=-90_000)
    allocate(world, "h2", ["new"])
    world.run_for(5_000)

    put_back()

    assert leases_on(world, "h2") == {"early", "late", "new"}
