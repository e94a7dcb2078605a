"""The command `guests`: strict runs in which machines move, and which all draw a partition and a removal."""

from sim.assembly import World
from sim.features.campaign import StrictUsers
from sim.features.guests.moving import SITUATIONS, NoGuestOnTwoHosts, Platforms


def _start(world: World, from_ms: int, until_ms: int) -> None:
    kernels = NoGuestOnTwoHosts(world)
    world.watch(kernels)
    Platforms(world, kernels).start(from_ms, until_ms)


STRICT = StrictUsers(
    "guests", "the strict profile, with machines that keep their addresses and move", _start, SITUATIONS
)
