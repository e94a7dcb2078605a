"""Worlds in which a replica is out of reach at first."""

import pytest

from ringipam.api.cluster import RemovePeers
from ringipam.core.durable import Stored
from ringipam.model.forming import parse_init
from ringipam.model.lease import Lease
from sim.assembly import World
from support.holders import allocate_all

DISKS = pytest.mark.parametrize("disk", ["empty", "old"])


def lose(world: World, disk: str, earlier: Stored) -> None:
    host = world.hosts["h2"]
    if disk == "old":
        world.went_back(host, earlier, "its disk was put back")
    else:
        world.lose_disk(host, parse_init("observer", host.settings.dial))
    world.restart("h2")
    world.run_for(20_000)


def assert_kept(world: World, late: Lease) -> None:
    """The partition ends while the removal of all former peers waits. That does not free the address of a lease."""
    removal = world.ask("h3", RemovePeers(tuple(sorted(world.lost_peers)), 30_000, off=True))
    world.network.mend_all()
    world.run_for(65_000)

    assert isinstance(removal.answer, dict)
    assert str(late.address) not in allocate_all(world, *world.hosts)
    assert any(late.lease in host.disk.durable.leases for host in world.hosts.values())
