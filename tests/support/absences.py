"""Cuts simulated hosts off, takes their disks, and removes them."""

from ringipam.api.cluster import RemovePeers
from sim.assembly import World
from support.verbs import answer


def remove(world: World, host: str, peer: str) -> None:
    answer(world, host, RemovePeers((peer,), 15_000, off=True))
