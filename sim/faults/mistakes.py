"""Mistakes that no protocol can undo: the removal of a live host, an old disk, a copied disk."""

from dataclasses import replace

from ringipam.api.leases import Allocate
from ringipam.core.durable import Stored
from sim.assembly import World
from sim.faults.departures import STAY, others, spare
from sim.faults.fault import A, B, Fault, Kind, crash_for, cut_for
from sim.faults.network import isolate
from sim.world.host import Host

SECOND_DISKS = 2
"""The limit of restored disks in one run, as their hosts take no part in removals until they are repaired."""
AWAY_MS = 9_000
"""The time after which the others consider an unreachable host dead and help to remove it."""


def _wrong_removal(world: World, fault: Fault) -> bool:
    """Remove a host that is only cut off, paused or down for a while."""
    found = spare(world, fault)
    helpers = others(world, *(host.name for host in found))
    if not found or len(helpers) < STAY:
        return False
    host, force = found[0], fault.strength % 2 == 1
    away_ms = AWAY_MS + fault.for_ms // 4
    match fault.strength % 3:
        case 0:
            world.crash(host.name)
            world.loop.after(away_ms, world.restart, host.name)
        case 1 if force:
            # This is too short for the others to notice.
            away_ms = 3_000
            host.paused_until = world.loop.now + 3_000
        case _:
            isolate(world, replace(fault, hosts=(host.name,), for_ms=away_ms))
    world.orders.condemn(host, helpers[: 1 + fault.strength % 4 // 3], 1 + fault.for_ms // 12, force=force)
    return True


def _careful_removal(world: World, fault: Fault) -> bool:
    """Try to remove a host that is paused, cut off or restarting, without claiming that it is off."""
    found = spare(world, fault)
    helpers = others(world, *(host.name for host in found))
    if not found or not helpers:
        return False
    host, away_ms = found[0], AWAY_MS + fault.for_ms // 4
    match fault.strength % 3:
        case 0:
            crash_for(world, host.name, away_ms)
        case 1:
            host.paused_until = world.loop.now + 3_000
        case _:
            isolate(world, replace(fault, hosts=(host.name,), for_ms=away_ms))
    for number, helper in enumerate(helpers[:2]):
        world.loop.after(1 + number * away_ms // 2, world.orders.try_to_remove, helper.name, host.settings.peer)
    return True


def _switched_on_again(world: World, fault: Fault) -> bool:
    """A dead host comes back while its removal waits for a member that is cut off.

    In half of the cases the coordinator cannot reach the host.
    """
    found = spare(world, fault)
    helpers = others(world, *(host.name for host in found))
    if not found or len(helpers) <= STAY:
        return False
    host = found[0]
    away = helpers[0]
    coordinator = helpers[1]
    off_ms = AWAY_MS + fault.for_ms // 4
    crash_for(world, host.name, off_ms)
    isolate(world, replace(fault, hosts=(away.name,), for_ms=off_ms + 4_000 + fault.for_ms // 2))
    if fault.strength % 2:
        cut_for(world, coordinator.name, host.name, 2 * off_ms)
    world.loop.after(off_ms * 2 // 3, world.orders.remove, coordinator.name, host.settings.peer)
    return True


def _rollback(world: World, fault: Fault) -> bool:
    """Put a disk back to its state some seconds ago."""
    found = spare(world, fault)
    if not found or len(world.doubts.lapses) >= SECOND_DISKS:
        return False
    host = found[0]
    earlier = host.disk.read()
    world.loop.after(1 + fault.for_ms // 2, _go_back, world, fault, host, host.settings.peer, earlier)
    return True


def _go_back(world: World, fault: Fault, host: Host, peer: str, earlier: Stored) -> None:
    same = host.settings.peer == peer and host.wanted and not host.standing.gone
    if world.healing or not host.up or not same or len(others(world, host.name)) < STAY:
        return
    world.crash(host.name)
    if fault.strength % 4 == 3:
        earlier.tokens = host.disk.read().tokens  # only some tables were restored
    world.went_back(host, earlier, "its disk was put back")
    world.disturbed()
    world.mark("a disk was rolled back")
    world.loop.after(1 + fault.for_ms // 8, world.restart, host.name)


def _rejoin(world: World, fault: Fault) -> bool:
    """Put a disk back, and let the host rejoin as soon as it has noticed."""
    if not _rollback(world, fault):
        return False
    for number in range(1, 8):
        world.loop.after(fault.for_ms // 2 + number * 1_500, _begin_anew, world, fault)
    return True


def _begin_anew(world: World, fault: Fault) -> None:
    for name in fault.hosts:
        host = world.hosts[name]
        if host.up and host.wanted and host.fenced and not host.standing.gone and not world.healing:
            former = host.settings.peer
            world.orders.rejoin(host, drop_leases=fault.strength % 3 == 0)
            helpers = others(world, name)
            if helpers and fault.strength % 2:
                world.loop.after(1 + fault.for_ms // 4, world.orders.remove, helpers[0].name, former)


def _clone(world: World, fault: Fault) -> bool:
    """Start a second host from a copy of a disk, and send it requests."""
    found = spare(world, fault)
    if not found or world.doubts.copies or len(others(world, found[0].name)) < STAY:
        return False
    host = found[0]
    twin = world.copy_host(host, f"{host.name}-copy")
    world.disturbed()
    if fault.strength % 3 == 0:
        world.crash(host.name)  # by its restart, the others know the copy
        world.loop.after(fault.for_ms // 2, world.restart, host.name)
    twin.start()
    for number in range(fault.strength % 6):
        world.loop.after(1 + number * fault.for_ms // 6, _ask, world, twin, number)
    return True


def _ask(world: World, twin: Host, number: int) -> None:
    if twin.up:
        world.ask(twin.name, Allocate(f"{twin.name}-{number}", None, 5_000))


def _verify(world: World, fault: Fault) -> bool:
    """Launch some hosts with `--on-restart verify`."""
    for name in fault.hosts:
        host = world.hosts[name]
        host.settings = replace(host.settings, verify=True)
    return True


KINDS: dict[str, Kind] = {
    "wrong-removal": Kind(
        B, _wrong_removal, "a host that is only away is removed by a wrong --off or --force", None, mistake=True
    ),
    "careful-removal": Kind(
        A, _careful_removal, "an operator tries to remove a host that is only away, without --off", None
    ),
    "switched-on-again": Kind(B, _switched_on_again, "a host that was off comes back while its removal waits", None),
    "rollback": Kind(B, _rollback, "a disk goes back to what it was seconds before", None),
    "clone": Kind(B, _clone, "a second host runs from a copy of a disk", None),
    "rejoin": Kind(B, _rejoin, "a host whose disk was rolled back begins anew", None),
    "verify": Kind(
        A, _verify, "after a start, hosts wait until a peer confirms that their data is current", None, standing=True
    ),
}
