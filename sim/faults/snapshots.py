"""Virtual machines that are restored or cloned in the worst way, in runs with all features."""

from dataclasses import replace

from ringipam.api.leases import Allocate
from ringipam.core.durable import Stored
from sim.assembly import World
from sim.faults.departures import STAY, others, spare
from sim.faults.fault import B, Fault, Kind, cut_for
from sim.world.host import Host

SHARE = 120
"""The share of runs, in per mille, that have each of these faults."""
FORGOTTEN_MS, PARTED_MS = 3_000, 3_000
"""The least age of a snapshot, and the least time until its machine reaches all hosts."""


def _restore_two(world: World, fault: Fault) -> bool:
    """Start two hosts with `--on-restart verify` that reach only each other at first.

    Both were put back to snapshots, or one was, and the other has been off since then.
    """
    pair = spare(world, fault, 2)
    if len(pair) < 2 or world.doubts.lapses:
        return False
    if fault.strength % 2:
        world.crash(pair[1].name)
    saved = [(host, host.settings.peer, host.disk.read()) for host in pair if host.up]
    world.loop.after(FORGOTTEN_MS + fault.for_ms // 4, _start_both, world, fault, pair, saved)
    return True


def _start_both(world: World, fault: Fault, pair: list[Host], saved: list[tuple[Host, str, Stored]]) -> None:
    rest, staying = others(world, *(host.name for host in pair)), world.orders.staying()
    are_same = all(host.up and host in staying and host.settings.peer == peer for host, peer, _ in saved)
    if are_same and not world.healing and not world.doubts.lapses and len(rest) >= STAY:
        for host in pair:
            world.crash(host.name)
            host.settings = replace(host.settings, verify=True)
            for other in rest:
                cut_for(world, host.name, other.name, PARTED_MS + fault.for_ms // 2)
        for host, _, earlier in saved:
            world.went_back(host, earlier, "its disk was put back")
    for host in pair:
        world.restart(host.name)


def _restore_apart(world: World, fault: Fault) -> bool:
    """Put a disk back. Its host reaches nobody at first, so it trusts the data and issues addresses."""
    found = spare(world, fault)
    if not found or world.doubts.lapses or not found[0].up:
        return False
    saved = found[0].settings.peer, found[0].disk.read()
    world.loop.after(FORGOTTEN_MS + fault.for_ms // 4, _start_apart, world, fault, found[0], *saved)
    return True


def _start_apart(world: World, fault: Fault, host: Host, peer: str, earlier: Stored) -> None:
    rest, parted_ms = others(world, host.name), PARTED_MS + fault.for_ms // 2
    is_same = host.up and host in world.orders.staying() and host.settings.peer == peer
    if is_same and not world.healing and not world.doubts.lapses and len(rest) >= STAY:
        world.crash(host.name)
        world.went_back(host, earlier, "its disk was put back")
        for other in sorted(world.hosts.keys() - {host.name}):
            cut_for(world, host.name, other, parted_ms)
        world.restart(host.name)
        world.ask(host.name, Allocate(f"{host.name}-restored", None, parted_ms))


def _live_clone(world: World, fault: Fault) -> bool:
    """Clone a running machine, so that both have one boot. Each reaches other hosts than its twin."""
    found = spare(world, fault)
    rest = others(world, *(host.name for host in found))
    if not found or world.doubts.copies or len(rest) < STAY:
        return False
    host = found[0]
    twin = world.copy_host(host, f"{host.name}-copy")
    twin.settings = replace(twin.settings, boot_id=host.settings.boot_id)
    parted_ms, half = PARTED_MS + fault.for_ms, len(rest) // 2
    for clone, unreached in ((host, [twin, *rest[:half]]), (twin, rest[half:])):
        for other in unreached:
            cut_for(world, clone.name, other.name, parted_ms)
    twin.start()
    world.ask(twin.name, Allocate(f"{twin.name}-0", None, parted_ms))
    return True


KINDS: dict[str, Kind] = {
    name: Kind(B, strike, f"with `--features`: {does}", None, apart=True, mixed=True)
    for name, strike, does in [
        ("restore-two", _restore_two, "two hosts with old data start, and reach only each other at first"),
        ("restore-apart", _restore_apart, "a host with old data starts while it is cut off, and issues addresses"),
        ("live-clone", _live_clone, "a machine is cloned while it runs, and each twin reaches other hosts"),
    ]
}
