"""Worlds in which one host keeps a lease from another ring."""

from ringipam.api.leases import Allocate, ClaimAddress, Release
from sim.assembly import World
from support.holders import leased
from support.solo import ip
from support.two_rings import FAR, GIVEN_UP, STAYS, give_up, two_rings
from support.verbs import answer


def issued_while_cut_off(wait_ms: int) -> World:
    """h3 has given eve the address that bob has in the other ring."""
    world, _ = two_rings()
    leased(answer(world, "h5", ClaimAddress("user:bob", FAR[2], 27, 5_000)))
    world.run_for(5_000)
    world.network.cut_between(["h2", "h3"], ["h1", *GIVEN_UP])
    world.run_for(15_000)
    leased(answer(world, "h3", ClaimAddress("user:eve", FAR[2], 27, 5_000)))
    give_up(world)
    world.crash("h5")
    world.run_for(15_000 + wait_ms)
    return world


def granted_while_cut_off(seed: int) -> tuple[World, int]:
    """h3 has granted an address to h2, and only h7 knows that. In the other ring, bob has it."""
    stays, address = (*STAYS, "h7"), ip("10.0.0.29")
    side = {name: ring for ring in (stays, GIVEN_UP) for name in ring}
    inits = {**dict.fromkeys(STAYS, "seed=h1,h2,h3"), "h7": "observer", **dict.fromkeys(GIVEN_UP, "consensus=3")}
    world = World(
        seed,
        list(side),
        "10.0.0.0/27",
        inits.get,
        copies=1,
        checked=False,
        dial=lambda own: sorted({*side[own]} - {own}),
    )
    for name in "h1", "h4":
        leased(answer(world, name, Allocate("first", None, 10_000)))
    world.run_for(8_000)
    leased(answer(world, "h5", ClaimAddress("user:bob", address, 27, 5_000)))
    world.run_for(5_000)
    world.network.cut_between(["h2", "h3", "h7"], ["h1", *GIVEN_UP])
    world.run_for(15_000)
    leased(answer(world, "h2", ClaimAddress("short", address, 27, 5_000)))
    answer(world, "h2", Release("short"))
    return world, address


def part(world: World, *hosts: str) -> None:
    world.network.mend_all()
    world.network.cut_between(hosts, [name for name in world.hosts if name not in hosts])
