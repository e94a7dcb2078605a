"""A lease that is running, and that a replica has, comes back however the hosts fail in between (S27)."""

from __future__ import annotations

from random import Random

import pytest
from test_late_replicas import lose
from test_replicas import allocate, copies_of, leases_on, world_of

from ringipam.api.leases import Allocate, Release
from ringipam.core.durable import Stored
from ringipam.model.config import parse_init
from sim.cluster import World


def lose_disk(world: World, run_ms: int) -> None:
    host = world.hosts["h2"]
    world.crash("h2")
    world.run_for(3_000)
    world.lose_disk(host, parse_init("observer", host.settings.dial))
    world.restart("h2")
    world.run_for(run_ms)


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
                world.ask("h2", Allocate(ids[-1], None, 2_000))
            elif chance < 0.65 and ids:
                world.ask("h2", Release(ids.pop(rng.randrange(len(ids)))))
            else:
                (world.crash if other.up else world.restart)(other.name)
            world.run_for(rng.choice([2, 20, 100, 300, 900, 3_000, 8_000]))
        needed |= copied(world)
        lose_disk(world, rng.choice([1_000, 8_000, 20_000]))

    for name in (name for name, host in world.hosts.items() if not host.up):
        world.restart(name)
    world.run_for(30_000)

    rivals = {lease.id for lease in world.hosts["h2"].peer.state.history.rivals}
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
    lose_disk(world, 1_000)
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


def test_but_none_of_which_a_newer_replica_knows_that_it_has_ended() -> None:
    world = world_of(3, checked=False)
    host = world.hosts["h2"]
    allocate(world, "h2", ["stays", "ends"])
    settings, backup = host.settings, host.disk.read()
    world.ask("h2", Release("ends"))
    world.run_for(5_000)
    lose_disk(world, 20_000)
    world.crash("h2")
    world.lost_peers.add(host.settings.peer)
    host.settings = settings

    lose(world, "old", backup)

    assert leases_on(world, "h2") == {"stays"}
