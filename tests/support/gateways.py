"""Simulated hosts with a bridge and its gateway."""

from ringipam.api.host import LookAround
from ringipam.api.leases import Allocate
from ringipam.core.unleased.address_reports import OWN
from ringipam.model.lease import ROLE, STATIC, VIA, Lease, gateway_id
from sim.assembly import World
from support.holders import leased
from support.verbs import answer, submit


def look(world: World, *own: int) -> None:
    """The daemon of h3 says which addresses are on its interfaces."""
    submit(world, "h3", LookAround((), (), dict.fromkeys(own, OWN), {}))
    world.run_for(7_000)


def with_bridge() -> tuple[World, Lease]:
    """h3 has a network of Docker without containers."""
    world = World(address_range="10.0.0.0/28", checked=False)
    subnet, labels = world.address_range, {VIA: "docker", ROLE: "gateway"}
    gateway = leased(answer(world, "h3", Allocate(gateway_id(subnet), subnet, 20_000, STATIC, labels)))
    look(world, gateway.at)
    return world, gateway
