"""Worlds in which replicas are incomplete."""

from ringipam.api.leases import Allocate
from ringipam.core.durable import Stored
from sim.assembly import World
from support.verbs import answer, submit
from support.worlds import allocate, copies_of


def parted_replicas(*, is_whole: bool, class_: str = "container") -> tuple[World, Stored]:
    """Only h1 knows that h2 has leased `missed`. h3 knows later leases, as does h1 if its replica `is_whole`.

    All three are down. Also returns an old disk of h2.
    """
    world = World(seed=0, hosts=3, copies=2, init="consensus=3", checked=False)
    allocate(world, "h2", ["first"])
    world.run_for(5_000)
    old = world.hosts["h2"].disk.read()
    allocate(world, "h2", ["second"])
    world.run_for(5_000)
    world.crash("h3")
    world.run_for(15_000)
    answer(world, "h2", Allocate("missed", None, 5_000, class_=class_))
    world.run_for(5_000)
    if not is_whole:
        world.crash("h1")
    world.restart("h3")
    for number in range(40):
        submit(world, "h2", Allocate(f"later{number}", None, 5_000, class_=class_))
        if world.run_until(lambda: len(copies_of(world, "h2")["h3"]) > 2, 300):
            break
    world.crash("h3")
    if is_whole:
        world.run_for(5_000)
        world.crash("h1")
    world.crash("h2")
    copies = copies_of(world, "h2")
    assert "missed" in copies["h1"] - copies["h3"]
    assert (copies["h3"] <= copies["h1"]) == is_whole
    return world, old
