"""Worlds with two rings, one of which is given up."""

from collections.abc import Sequence

from ringipam.api.cluster import AddRange, Connect, Rejoin
from ringipam.api.leases import Allocate, Leased
from ringipam.model.address import parse_address, parse_cidr
from ringipam.model.lease import Lease
from sim.assembly import World
from support.holders import leased
from support.verbs import answer

STAYS, GIVEN_UP = ("h1", "h2", "h3"), ("h4", "h5", "h6")
MAC, OTHER = "02:00:5e:10:00:01", "02:00:5e:10:00:02"
ANN = "user:ann"
EXTRA = parse_cidr("10.9.0.0/28")
FAR = [parse_address(f"10.0.0.{number}") for number in (20, 21, 22)]


def two_rings() -> tuple[World, Lease]:
    """Two rings that formed separately, and the address of a user in the one that will be given up."""
    side = {host: hosts for hosts in (STAYS, GIVEN_UP) for host in hosts}
    world = World(
        hosts=list(side),
        init="consensus=3",
        address_range="10.0.0.0/27",
        copies=1,
        checked=False,
        dial=lambda name: [other for other in side[name] if other != name],
    )
    for host in ("h1", "h4"):
        assert isinstance(answer(world, host, Allocate(f"first-on-{host}", None, 10_000)), Leased)
    world.run_for(5_000)
    return world, leased(answer(world, "h4", Allocate(ANN, None, 10_000)))


def user_outside(world: World) -> Lease:
    """Give a user an address in a range that only the ring of h4 has."""
    answer(world, "h4", AddRange(EXTRA, 10_000))
    return leased(answer(world, "h4", Allocate("user:bob", EXTRA, 10_000)))


def give_up(world: World, hosts: Sequence[str] = GIVEN_UP) -> None:
    """Follow the procedure, one host after the other."""
    for host in hosts:
        answer(world, host, Connect("h2:6783" if host == "h1" else "h1:6783"))
        world.run_for(3_000)
        answer(world, host, Rejoin())
        world.run_for(10_000)
    assert len({world.hosts[host].disk.durable.meta["cluster"] for host in ("h1", "h2", *hosts)}) == 1
