"""Worlds in which a machine was removed."""

from ringipam.api.leases import Leased
from ringipam.features.machines.requests import AddressMachine, PutMachine, RemoveMachine
from ringipam.model.lease import Lease
from sim.assembly import World
from sim.features.machines.daemon import POOL, begin
from support.verbs import answer

OFFERED_MS = 630_000
"""`Settings.offered_ms`."""


def removed() -> tuple[World, Lease]:
    """A machine got an address by DHCP, and was removed while it is running."""
    servers = begin(1)
    world = servers.world
    world.run_for(20_000)
    for number in (1, 2):
        answer(world, "h1", PutMachine(f"m{number}", f"02:00:5e:10:00:0{number}"))
    found = answer(world, "h1", AddressMachine("m1", POOL, 8_000))
    assert isinstance(found, Leased), found
    assert answer(world, "h1", RemoveMachine("m1")) is None
    return world, found.lease
