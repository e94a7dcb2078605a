"""Simulated clusters with groups and their daemons."""

from typing import Literal

from group_daemons import Daemons
from support.solo import ip
from support.verbs import answer

from ringipam.api.leases import Allocate, Leased
from sim.assembly import World

Mode = Literal["majority", "available"]
WEB = ip("10.0.0.20")


def ring_with_daemons(hosts: int = 3, address_range: str = "10.0.0.0/24", copies: int = 1) -> tuple[World, Daemons]:
    """Hosts that have formed a ring, each with a daemon that looks after virtual addresses."""
    world = World(hosts=hosts, address_range=address_range, init=f"consensus={hosts}", copies=copies, checked=False)
    daemons = Daemons(world)
    assert isinstance(answer(world, "h1", Allocate("first", None, 5_000)), Leased)
    world.run_for(5_000)
    return world, daemons
