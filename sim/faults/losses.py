"""Keeps losses within tier A: one host or disk at a time, while those who know the data of a lost disk can be reached.

A loss is repaired when every member has stored that the peer is gone. A host that is switched off takes its containers
with it, so other faults go on meanwhile. The containers of a lost disk run on, and only replicas know them.
"""

from collections.abc import Iterable

from sim.assembly import World
from sim.world.host import Host

COPIED_MS = 3_000
"""By this time after a fault, replicas have caught up."""


def may_lose(world: World) -> bool:
    """Whether a host or a disk may be lost now. Beside an event of tier B, that would be a second one."""
    if not world.keeps_assumptions:
        return True
    off = [host.settings.peer for host in world.hosts.values() if not host.wanted]
    return world.strict and _are_gone(world, [*off, *world.lost_peers])


def may_lose_disk(world: World) -> bool:
    if not world.keeps_assumptions:
        return True
    is_calm = world.network.whole and world.loop.now >= world.calm_since + COPIED_MS
    return is_calm and all(_works(world, host) for host in world.members()) and may_lose(world)


def is_repairing(world: World) -> bool:
    """Whether faults have to spare the hosts, as the old peer of a lost disk is not removed yet."""
    return world.strict and not _are_gone(world, world.lost_peers)


def _works(world: World, host: Host) -> bool:
    is_held_up = max(host.paused_until, host.disk.stalled_until) > world.loop.now
    return host.up and host.crash_in is None and not host.disk.failing and not is_held_up


def _are_gone(world: World, peers: Iterable[str]) -> bool:
    known = (host.disk.durable.members.get(peer) for peer in peers for host in world.members())
    return all(member is None or member.standing.gone for member in known)
