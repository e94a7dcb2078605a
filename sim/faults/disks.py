"""Disk faults. Commits are atomic, as the store detects torn and damaged data."""

from sim.assembly import World
from sim.faults.fault import A, Fault, Kind, crash_for
from sim.world.disk import CALM_DELAY_MS


def _fails(world: World, fault: Fault) -> bool:
    disk = world.hosts[fault.hosts[0]].disk
    disk.failing = True
    world.loop.after(fault.for_ms, setattr, disk, "failing", False)
    return True


def _full(world: World, fault: Fault) -> bool:
    disk = world.hosts[fault.hosts[0]].disk
    disk.full = True
    world.loop.after(fault.for_ms, setattr, disk, "full", False)
    return _fails(world, fault)


def _slow(world: World, fault: Fault) -> bool:
    disk = world.hosts[fault.hosts[0]].disk
    disk.delay_ms = (5, 5 + fault.strength * 20)
    world.loop.after(fault.for_ms, setattr, disk, "delay_ms", CALM_DELAY_MS)
    return True


def _stalls(world: World, fault: Fault) -> bool:
    """Syncs hang. The checkers extend the limits for answers by that time."""
    world.hosts[fault.hosts[0]].disk.stalled_until = world.loop.now + min(fault.for_ms, 4_000)
    return True


def _unreadable(world: World, fault: Fault) -> bool:
    """The host crashes and cannot read its disk for a while."""
    disk = world.hosts[fault.hosts[0]].disk
    disk.unreadable = True
    world.loop.after(fault.for_ms, setattr, disk, "unreadable", False)
    return crash_for(world, fault.hosts[0], fault.for_ms // 4)


KINDS: dict[str, Kind] = {
    "disk-fails": Kind(A, _fails, "commits fail; some are found on the disk all the same"),
    "disk-full": Kind(A, _full, "commits fail for lack of room"),
    "disk-slow": Kind(A, _slow, "syncs take up to half a second"),
    "disk-stalls": Kind(A, _stalls, "syncs hang for seconds"),
    "disk-unreadable": Kind(A, _unreadable, "a crashed host cannot read its disk for a while"),
}
