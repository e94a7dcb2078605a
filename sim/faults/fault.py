"""The types of faults, and helpers for all kinds."""

from collections.abc import Callable
from dataclasses import asdict, dataclass
from typing import Final, Literal, NamedTuple

from ringipam.core.durable import Stored
from sim.assembly import World
from sim.faults.losses import is_repairing

A: Final = "A"
B: Final = "B"


@dataclass(frozen=True, slots=True)
class Fault:
    """A fault of a `kind` in `KINDS` at `at_ms` of simulated time. Its `strength` is 0 to 30."""

    at_ms: int
    kind: str
    hosts: tuple[str, ...]
    for_ms: int
    strength: int

    def as_json(self) -> dict[str, object]:
        return asdict(self)


class Kind(NamedTuple):
    tier: Literal["A", "B"]
    """Its tier in docs/safety.md. A fault of tier A leaves out its worse variants if `World.keeps_assumptions`."""
    strike: Callable[[World, Fault], bool]
    """Returns whether the fault struck. Traps return False and set their mark later."""
    does: str
    """A description."""
    hosts: int | None = 1
    """The number of hosts that it strikes: None for all that were drawn, 0 for the whole network."""
    standing: bool = False
    """Whether it strikes at the beginning of the run."""
    mistake: bool = False
    """Whether an operator claims falsely that a host is off."""
    apart: bool = False
    """Whether only some seeds have it (sim/runs/variety.py), so that swarms of other seeds remain the same."""
    mixed: bool = False
    """Whether only rings of two releases need it."""


def crash_for(world: World, host: str, for_ms: int) -> bool:
    """Crash a host and restart it after `for_ms`."""
    if not world.hosts[host].up or is_repairing(world):
        return False
    world.crash(host)
    world.loop.after(for_ms, world.restart, host)
    return True


def cut_for(world: World, name: str, other: str, for_ms: int, *, both: bool = True) -> None:
    if is_repairing(world):
        return
    world.cut(name, other, both=both)
    world.loop.after(for_ms, _mend, world, name, other, both)


def _mend(world: World, name: str, other: str, both: bool) -> None:
    world.disturbed()
    world.mend(name, other, both=both)


def ring_everywhere(world: World) -> bool:
    """Whether every member has a complete ring on disk, so that the ring survives the loss of any one."""
    for host in world.members():
        durable = host.disk.durable
        if not durable.meta.get("cluster") or _partly_known(durable):
            return False
    return True


def _partly_known(stored: Stored) -> bool:
    """Whether the ring on a disk has gaps."""
    owners = [claim.owner for _, claim in sorted(stored.tokens.items())]
    return len(owners) < 3 or not all(owners[1:-1])
