"""Makes simulated clusters, and asks their hosts for leases."""

from collections.abc import Iterable
from datetime import UTC, datetime
from ipaddress import IPv4Address, IPv4Network

from ringipam.api.cluster import Prime
from ringipam.api.leases import Allocate, Leased
from ringipam.core.recovery.replication import COPY_INTERVAL_MS
from ringipam.errors import NoSpaceError, RequestTimeoutError
from ringipam.model.lease import Lease
from sim.assembly import World
from sim.world.releases import ARCHIVE, released
from support.verbs import answer, until

SOON_MS = COPY_INTERVAL_MS + 600
FULL = NoSpaceError, RequestTimeoutError
"""How an allocation ends when no address can be had. After any other refusal, free addresses may be left."""


def world_of(hosts: int = 4, copies: int = 2, address_range: str = "10.0.0.0/24", *, checked: bool = True) -> World:
    """Hosts that have formed a ring and know each other."""
    world = World(hosts=hosts, copies=copies, address_range=address_range, init=f"consensus={hosts}", checked=checked)
    answer(world, "h1", Allocate("first", None, 5_000))
    world.run_for(4_000)
    return world


def allocate(world: World, host: str, holders: Iterable[str]) -> list[Lease]:
    found = [answer(world, host, Allocate(holder, None, 5_000)) for holder in holders]
    assert all(isinstance(one, Leased) for one in found), found
    return [one.lease for one in found if isinstance(one, Leased)]


def copies_of(world: World, host: str) -> dict[str, set[str]]:
    """The ids whose leases each other host has a copy of."""
    peer = world.hosts[host].settings.peer
    found: dict[str, set[str]] = {}
    for other in world.hosts.values():
        if peer in other.disk.durable.replicas:
            copies = other.disk.durable.copies.items()
            found[other.name] = {lease.id for (owner, _), lease in copies if owner == peer}
    return found


def lease_of(holder: str, address: str) -> Lease:
    subnet = IPv4Network("10.0.0.0/28")
    return Lease("L1", holder, IPv4Address(address), 28, subnet, "container", "me", datetime(2026, 1, 1, tzinfo=UTC))


def leases_on(world: World, host: str) -> set[str]:
    return {lease.id for lease in world.hosts[host].disk.durable.leases.values()}


def filled(world: World, *hosts: str) -> None:
    """Allocate on these hosts until the range is full."""
    for host in hosts:
        for number in range(300):
            if not isinstance(answer(world, host, Allocate(f"{host}-{number}", None, 3_000), may_fail=FULL), Leased):
                break


def with_old_host(address_range: str = "10.0.0.0/24", copies: int = 0) -> World:
    """Three hosts in a line, of which h3 runs the release before. It has no link with h1."""
    dial, core = {"h1": ["h2"], "h2": ["h1", "h3"], "h3": ["h2"]}, released(ARCHIVE)
    world = World(
        hosts=3,
        copies=copies,
        address_range=address_range,
        init="consensus=3",
        dial=dial.__getitem__,
        linked=dial,
        released=core,
        start=False,
    )
    for host in world.hosts.values():
        host.core = core if host.name == "h3" else None
        host.start()
    answer(world, "h2", Prime(10_000))
    until(world, lambda: world.converged, 30_000)
    return world
