"""Two rings, one of which has a machine."""

from ringipam.api.cluster import AddRange, Apply
from ringipam.features.machines.requests import AddressMachine, PutMachine
from ringipam.model.address import parse_cidr
from ringipam.model.plan import Plan, Pool
from sim.assembly import World
from sim.features.machines.daemon import Servers
from support.holders import leased
from support.two_rings import MAC, two_rings
from support.verbs import answer

NET = parse_cidr("10.1.0.0/29")


def with_a_machine() -> tuple[World, int]:
    world, _ = two_rings()
    Servers(world, world.stream("servers"), "h4").networks["h4"] = (NET,)
    answer(world, "h4", AddRange(NET, 10_000))
    answer(world, "h4", Apply(Plan(pool={"metal": Pool(str(NET), announce=("dhcp",))})))
    world.run_for(20_000)
    answer(world, "h4", PutMachine("m1", MAC))
    return world, leased(answer(world, "h4", AddressMachine("m1", "metal", 8_000))).at
