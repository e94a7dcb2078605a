"""What a feature adds to runs with all features (sim/runs/features.py), and what such additions share."""

from collections.abc import Callable
from dataclasses import dataclass
from types import ModuleType
from typing import Any

from ringipam.api.request import Verb
from ringipam.core.rng import Rng
from ringipam.errors import RingIpamError
from ringipam.model.plan import Plan
from sim.assembly import World
from sim.checkers.holders.use import EachAddressHasOneUser
from sim.faults.fault import Fault

TIMEOUT_MS = 8_000
LEASE_MS = 2_000
"""How often a daemon asks for the addresses that it lacks."""


@dataclass(frozen=True, slots=True)
class Feature:
    daemons: Callable[[World, EachAddressHasOneUser], object]
    """Gives all hosts what the core lacks: kernels, services or servers."""
    fault: str = ""
    """The kind of fault by which operators change something, if they can."""
    does: str = ""
    strike: Callable[[World, Fault, Any], None] = lambda *_: None
    """Carries out that fault. It gets what `daemons` has returned."""
    faults_max: int = 0
    """How many of these faults a run has at any time."""
    situations: tuple[str, ...] = ()
    """The marks that a campaign should reach."""
    early_faults: int = 0
    """How many more it has in the first seconds of the faults."""
    extend_plan: Callable[[Rng, World, Plan], Plan] | None = None
    """Draws its part of an address plan."""
    users: Callable[[World, int, int, int], None] = lambda *_: None
    """Starts users of its own. It gets the seed, and when they begin and end."""
    short: tuple[tuple[ModuleType, str, int], ...] = ()
    """Shorter times for its rules, so that a run reaches them. Safety must not depend on any of them."""


def in_turn(world: World, host: str, verb: Verb, *later: Verb) -> None:
    """Run commands one after the other, as long as they succeed."""
    request = world.ask(host, verb)

    def go_on() -> None:
        if request.open:
            world.loop.after(100, go_on)
        elif request.answered_ms is not None and not isinstance(request.answer, RingIpamError):
            in_turn(world, host, *later)

    if later:
        go_on()
