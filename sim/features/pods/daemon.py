"""The command `pods`: strict runs in which pods move, and which all draw a partition and a removal."""

from sim.assembly import World
from sim.features.campaign import StrictUsers
from sim.features.pods.moving import SITUATIONS, MovingPods


def _start(world: World, from_ms: int, until_ms: int) -> None:
    world.watch(MovingPods(world, from_ms, until_ms))


STRICT = StrictUsers("pods", "the strict profile, with pods that keep their addresses and move", _start, SITUATIONS)
