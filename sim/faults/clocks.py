"""Clock faults. The protocol never compares clocks, and only quarantines keep times over a restart."""

from sim.assembly import World
from sim.faults.fault import A, Fault, Kind

DRIFT_MAX = 45
"""In per mille. Two such clocks are within 10 % of each other's speed, as groups assume."""


def _skew(world: World, fault: Fault) -> bool:
    for order, host in enumerate(fault.hosts):
        sign = 1 if (order + fault.strength) % 2 else -1
        world.hosts[host].clock.set(world.loop.now, step_ms=sign * (1 + fault.strength) * 120_000)
    return True


def _drift(world: World, fault: Fault) -> bool:
    """Run a clock up to 6 % too fast or too slow."""
    drift = (fault.strength - 15) * 4
    if world.keeps_assumptions:
        drift = max(-DRIFT_MAX, min(drift, DRIFT_MAX))
    world.hosts[fault.hosts[0]].clock.set(world.loop.now, rate=1000 + drift)
    return fault.strength != 15


def _step(world: World, fault: Fault, step_ms: int) -> bool:
    """Step the wall clock and restart the process, as it reads that clock only at its start."""
    host = world.hosts[fault.hosts[0]]
    if not host.up:
        return False
    world.crash(host.name)
    host.clock.set(world.loop.now, step_ms=step_ms)
    world.clocks_stepped = world.loop.now
    world.loop.after(fault.for_ms // 4, world.restart, host.name)
    return True


def _forward(world: World, fault: Fault) -> bool:
    return _step(world, fault, (1 + fault.strength) * 20_000)


def _back(world: World, fault: Fault) -> bool:
    return _step(world, fault, -(1 + fault.strength) * 20_000)


KINDS: dict[str, Kind] = {
    "clock-skew": Kind(A, _skew, "hosts' clocks are minutes to an hour apart", None, standing=True),
    "clock-drift": Kind(A, _drift, "a clock runs up to 6 % too fast or too slow"),
    "clock-forward": Kind(A, _forward, "a host is restarted with its clock minutes ahead"),
    "clock-back": Kind(A, _back, "a host is restarted with its clock minutes behind"),
}
