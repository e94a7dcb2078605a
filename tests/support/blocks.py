"""Worlds with leased blocks."""

from collections.abc import Callable
from dataclasses import replace

from ringipam.model.address import Cidr
from ringipam.model.forming import parse_init
from ringipam.model.lease import Lease
from sim.assembly import World
from support.worlds import SOON_MS


def lost(world: World, block: Callable[[], Lease]) -> Lease:
    """The data directory of h2 is lost after it has leased a block."""
    found, host = block(), world.hosts["h2"]
    world.run_for(SOON_MS)
    world.crash("h2")
    world.lose_disk(host, parse_init("observer", host.settings.dial))
    return found


def put_back(world: World, block: Callable[[], Lease]) -> Lease:
    """The disk of h2 is put back to a state before it has leased a block."""
    host = world.hosts["h2"]
    earlier = host.disk.read()
    found = block()
    world.run_for(SOON_MS)
    world.crash("h2")
    world.went_back(host, earlier, "its disk was put back")
    return found


def with_default_subnet(subnet: Cidr) -> World:
    """A host that was launched with `--subnet`."""
    world = World(hosts=1, copies=2, init="consensus=1", checked=False, start=False)
    host = world.hosts["h1"]
    host.settings = replace(host.settings, subnet=subnet)
    host.start()
    return world
