"""Starts a simulated host with another disk."""

from dataclasses import replace
from typing import NamedTuple

from ringipam.core.durable import Stored
from ringipam.model.forming import parse_init
from sim.assembly import World
from support.worlds import SOON_MS


class Data(NamedTuple):
    peer: str
    stored: Stored


def start_with(world: World, data: Data | None, down_ms: int = 0, *, boot: str = "") -> Data:
    """Restart h2 with this data, or with none. Returns the data that it had."""
    host = world.hosts["h2"]
    world.run_for(SOON_MS)
    world.crash("h2")
    world.run_for(down_ms)
    before = Data(host.settings.peer, host.disk.read())
    if data is None:
        world.lose_disk(host, parse_init("observer", host.settings.dial))
    else:
        world.lost_peers.add(host.settings.peer)
        host.settings = replace(host.settings, peer=data.peer)
        world.went_back(host, data.stored, "another directory is mounted")
    host.settings = replace(host.settings, boot_id=boot or host.settings.boot_id)
    world.restart("h2")
    return before
