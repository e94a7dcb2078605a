"""Parts the hosts of a group."""

from sim.assembly import World


def part(world: World, *side: str) -> None:
    for host in side:
        for other in sorted(world.hosts.keys() - side):
            world.cut(host, other)
