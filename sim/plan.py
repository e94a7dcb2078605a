"""The input and the result of a run, as plain values that can be sent between processes."""

import argparse
from collections.abc import Mapping
from dataclasses import dataclass, field

from ringipam.core.rng import Rng
from sim.actors.workload import Ask
from sim.faults.fault import Fault
from sim.world.lulls import Lulls

LULLS = 250
"""The share of seeds, in per mille, with lulls."""
LULLS_STREAM = 52_361
LULLS_FROM_S = 40
"""Shorter runs have no lulls."""
FORMED_MS = 8_000


@dataclass(frozen=True, slots=True)
class Plan:
    """The input of a run. Equal plans give equal runs."""

    seed: int
    hosts: int = 5
    seconds: int = 80
    faults: str = "swarm"
    only: tuple[Fault, ...] | None = None
    """These faults instead of the drawn ones."""
    asks: tuple[Ask, ...] | None = None
    """These requests instead of the drawn ones."""
    without: tuple[str, ...] = ()
    """Hosts that are left out."""
    copies: int = 0
    """How many other hosts have a replica of each host's leases (`--copies`)."""
    released: str = ""
    """The archive of the release that some hosts run (sim/world/releases.py), or "" if all run today's code."""
    features: bool = False
    """Whether groups, spare addresses, DHCP and a second ring take part (sim/runs/features.py)."""
    mutant: str = ""
    """The name of a mutant (sim/mutants) to run on; "" is the sound core."""
    strict: bool = False
    """Whether the run stays within tier A (sim/runs/profiles.py). It needs `features`."""
    forgetting: bool = False
    """Whether documents are deleted all the time, and hosts forget each deletion as soon as they can."""
    damage: str = ""
    """The only event of tier B in a run that is otherwise within tier A. It needs `features`."""
    calm: bool = False
    """Whether hosts become calm within a second."""

    @property
    def keeps_assumptions(self) -> bool:
        return self.strict or bool(self.damage)

    @property
    def faulty_ms(self) -> int:
        """The time in which faults begin. They last at most 12 s longer."""
        return self.seconds * 500

    @property
    def quiet_ms(self) -> int:
        """The time before that, in which features are set up. A DHCP server begins only in a cluster without faults."""
        return 16_000 if self.features and self.seed % 7 else 0

    @property
    def lulls(self) -> Lulls:
        """A lull comes before the first faults, or once the ring is formed, and another in the middle of the faults."""
        if self.seconds < LULLS_FROM_S or not Rng(self.seed ^ LULLS_STREAM).chance(LULLS):
            return Lulls()
        return Lulls((self.quiet_ms or FORMED_MS, self.quiet_ms + self.faulty_ms // 2))

    @property
    def groups_from_ms(self) -> int:
        """Groups keep all hosts awake. So a run with calm hosts gets groups only after half of its faults."""
        lulls = self.lulls
        return lulls.stretched(self.quiet_ms + self.faulty_ms // 2) if self.calm or lulls.before_ms else 0

    @property
    def faults_end_ms(self) -> int:
        """No fault begins at this time or later."""
        return self.quiet_ms + self.faulty_ms + self.lulls.total_ms

    @property
    def users_end_ms(self) -> int:
        return self.quiet_ms + self.seconds * 900 + self.lulls.total_ms


@dataclass(frozen=True, slots=True)
class Result:
    plan: Plan
    digest: str
    events: int
    messages: int
    requests: int
    answered: int
    violation: str | None
    """`CHECKER: at N ms: what`, or None."""
    details: str = ""
    """A traceback if the core raised."""
    marks: Mapping[str, int] = field(default_factory=dict)
    """How often each situation was reached."""
    converged_ms: int | None = None
    """The time from the last fault to equal rings."""
    expected_ms: int = 0
    """The time within which 99 % of all runs must converge."""
    excused: Mapping[str, int] = field(default_factory=dict)
    """How often an address had two users, by the reason that excuses it. Only runs with all features count that."""
    running_s: int = 0
    """For how long the hosts ran, all together."""
    calm_s: int = 0
    """For how much of that time they were calm."""

    @property
    def checker(self) -> str:
        """The name of the checker that failed, or "" """
        return (self.violation or "").partition(":")[0]


def seeds(text: str) -> range:
    """The seeds A..B of a command line, both included."""
    first, dots, last = text.partition("..")
    if not dots or not first.isdecimal() or not last.isdecimal() or int(first) > int(last):
        raise argparse.ArgumentTypeError(f"not of the form A..B: {text!r}")
    return range(int(first), int(last) + 1)
