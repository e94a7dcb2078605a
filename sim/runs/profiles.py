"""The strict profile, which stays within tier A of docs/safety.md, and the damage profile, which leaves it once.

Both have all features. Their faults are those of tier A (`Kind.tier`). Their operators and users keep the assumptions
of the promise: whoever could break one asks `World.keeps_assumptions` or `World.allows` first.
"""

from ringipam.errors import RequestError
from sim.assembly import World
from sim.checkers import Checker
from sim.checkers.members.convergence import Convergence
from sim.checkers.ownership.possession import NoAddressPossessedTwice
from sim.checkers.standard import all_checkers
from sim.faults.fault import A, B
from sim.faults.situations import SITUATIONS
from sim.plan import Plan
from sim.runs.faults import KINDS

EVENTS = (*(name for name, kind in KINDS.items() if kind.tier == B), *SITUATIONS)
"""The events of tier B. A run of the damage profile has one."""
NOT_WITH_FEATURES = {
    "RingStaysSmall": "it needs 4,096 addresses and a time without requests; here ranges are small and daemons go on",
}
"""The standard checkers that the strict profile lacks, and why."""


def event_for(seed: int) -> str:
    """Seeds take turns among the events."""
    return EVENTS[seed % len(EVENTS)]


def check(plan: Plan) -> None:
    """Raises RequestError if the plan has what its profile rules out."""
    if not plan.keeps_assumptions:
        return
    if not plan.features or plan.released or (plan.strict and plan.damage):
        raise RequestError("a run is either strict or has damage, and then has all features and one release")
    if plan.damage and plan.damage not in EVENTS:
        raise RequestError(f"{plan.damage} is no event of tier B; known are {', '.join(EVENTS)}")
    named = plan.faults.split(",") if plan.only is None else [fault.kind for fault in plan.only]
    for name in named:
        if name in KINDS and KINDS[name].tier != A and name != plan.damage:
            raise RequestError(f"{name} is a fault of tier B: use --damage {name}")


def standard_checkers(world: World) -> list[Checker]:
    """New checkers for one run of a profile, beside those of the features."""
    if world.damage:  # most others would have to learn of each event of tier B
        return [NoAddressPossessedTwice(world), Convergence(world)]
    return [checker for checker in all_checkers(world) if type(checker).__name__ not in NOT_WITH_FEATURES]
