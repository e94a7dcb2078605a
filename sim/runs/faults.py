"""Draws the faults of a run from its seed, as data, so that a run can be repeated without some of them."""

from collections.abc import Sequence
from dataclasses import replace

from ringipam.core.rng import Rng
from sim.assembly import World
from sim.faults import (
    adoption,
    clocks,
    departures,
    disks,
    mistakes,
    moments,
    network,
    operators,
    processes,
    reboots,
    snapshots,
)
from sim.faults.fault import A, Fault, Kind
from sim.faults.losses import is_repairing
from sim.runs import plans

AGAIN_MS = 1_000
BEGINNING_MS = 4_000
"""The time in which the ring is formed. In some seeds most faults strike then."""

KINDS: dict[str, Kind] = {
    **network.KINDS,
    **processes.KINDS,
    **moments.KINDS,
    **clocks.KINDS,
    **disks.KINDS,
    **operators.KINDS,
    **departures.KINDS,
    **adoption.KINDS,
    **mistakes.KINDS,
    **plans.KINDS,
    **snapshots.KINDS,
    **reboots.KINDS,
}


def draw(rng: Rng, wanted: str, hosts: Sequence[str], until_ms: int, *, only_a: bool = False) -> list[Fault]:
    """Draw the faults of one run. In a swarm each seed has a random subset of the kinds (Groce et al., ISSTA 2012).

    `careful` is a swarm without false claims that a host is off, and `tier-a` a swarm of the kinds of tier A.
    """
    if wanted == "none":
        return []
    kinds = [name for name, kind in KINDS.items() if not kind.apart and (wanted != "careful" or not kind.mistake)]
    if wanted in ("swarm", "careful", "tier-a"):
        kinds = kinds if rng.chance(150) else [kind for kind in kinds if rng.chance(250)]
    elif wanted != "all":
        kinds = wanted.split(",")
    if only_a or wanted == "tier-a":
        kinds = [name for name in kinds if KINDS[name].tier == A]
    if not kinds:
        return []
    early = rng.pick((0, 0, 300, 700))
    faults = []
    for _ in range(rng.between(2, 6 + 2 * len(hosts))):
        kind = rng.pick(kinds)
        at_ms = rng.below(min(BEGINNING_MS, until_ms) if rng.chance(early) else until_ms)
        faults.append(_drawn(rng, kind, hosts, 0 if KINDS[kind].standing else at_ms))
    return sorted(faults, key=lambda fault: fault.at_ms)


def _drawn(rng: Rng, kind: str, hosts: Sequence[str], at_ms: int) -> Fault:
    return Fault(
        at_ms,
        kind,
        hosts=tuple(rng.shuffled(hosts)[: rng.between(2, max(2, len(hosts) // 2))]),
        for_ms=rng.between(50, 12_000),
        strength=rng.between(0, 30),
    )


def besides(rng: Rng, kind: str, times: int, hosts: Sequence[str], until_ms: int) -> list[Fault]:
    """Draw faults of one kind, which strike after the time in which the ring is formed."""
    return [_drawn(rng, kind, hosts, rng.between(min(BEGINNING_MS, until_ms), until_ms - 1)) for _ in range(times)]


def upgrades(rng: Rng, hosts: Sequence[str], until_ms: int) -> list[Fault]:
    """Let the hosts change their release one by one. Each does so at least once, and at least one changes back."""
    order, turns = rng.shuffled(hosts), rng.between(len(hosts) + 1, 3 * len(hosts))
    pause = until_ms // (turns + 1)
    return [
        Fault((turn + 1) * pause, "upgrade", (order[turn % len(order)],), for_ms=rng.below(pause), strength=0)
        for turn in range(turns)
    ]


def schedule(world: World, faults: Sequence[Fault]) -> None:
    for fault in faults:
        world.loop.after(fault.at_ms, _strike, world, fault)


def _strike(world: World, fault: Fault) -> None:
    """Strike the hosts of a fault, except those that a shrunk plan leaves out."""
    kind = KINDS[fault.kind]
    hosts = tuple(host for host in fault.hosts if host in world.hosts)
    if len(hosts) < (kind.hosts or 1):
        return
    if fault.kind not in plans.KINDS and is_repairing(world):
        return
    traps = len(world.traps)
    if kind.strike(world, replace(fault, hosts=hosts)):
        world.disturbed()
        world.mark(f"fault {fault.kind}")
    elif fault.kind == world.damage and len(world.traps) == traps:
        world.loop.after(AGAIN_MS, _strike_again, world, fault)


def _strike_again(world: World, fault: Fault) -> None:
    """The one event of the damage profile waits until it can happen."""
    if not world.healing:
        _strike(world, fault)
