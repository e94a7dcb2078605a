"""Shrinks a failing run: leaves out hosts, faults and requests until each of the rest is needed.

A shorter run counts if the same checker fails in it, or the core raises an exception of the same type; the message may
differ. If the seed does not come down to `HOSTS_GOAL` hosts and `FAULTS_GOAL` faults, other seeds are tried in a world
of that size with the remaining kinds of faults, as any short run that breaks the same rule will do. The result does not
depend on the number of processes, unless time runs out.
"""

import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import combinations, permutations

from sim.faults.fault import Fault
from sim.runs.faults import KINDS
from sim.runs.run import Plan
from sim.shrink.ddmin import ddmin
from sim.shrink.trials import NEVER_MS, Failure, Trials, attempt, trials

HOSTS_GOAL = 3
FAULTS_GOAL = 5
OTHER_SEEDS = 60
SUBSETS = 15
"""The number of host sets of each size that are tried before hosts are left out one by one."""
SECONDS = (32, 40, 60)
"""In shorter runs, users may not ask for anything after healing, so that no ring is formed."""
FOR_MS = (50, 100, 500, 1_000, 2_000, 5_000)
STRENGTH = (0, 1, 5, 10, 15, 20)
ROUND_MS = (10_000, 1_000, 100)

Tell = Callable[[str, Failure], None]
"""Called after each step with its name and the shortest run so far."""


@dataclass(frozen=True, slots=True)
class Shrunk:
    """The run before and after, and the cost of shrinking it."""

    before: Failure
    after: Failure
    runs: int
    seconds: float
    out_of_time: bool


def shrink(plan: Plan, *, seconds: float, jobs: int, tell: Tell) -> Shrunk | None:
    """The shortest failing run found within `seconds`, or None if the plan's run breaks no property."""
    begin = time.monotonic()
    before = attempt(plan)
    if before is None:
        return None
    tell("as it was", before)
    with trials(before.kind, begin + seconds, jobs) as judge:
        own = _Shrinking(before, judge, tell)
        own.world()
        found = own if own.good else _elsewhere(own, judge, tell)
        found.schedule()
        return Shrunk(before, found.best, judge.runs + 1, time.monotonic() - begin, judge.over)


class _Shrinking:
    """A failing run that is being shrunk. `best` always fails."""

    def __init__(self, failure: Failure, judge: Trials, tell: Tell) -> None:
        self.best = failure
        self._judge = judge
        self._tell = tell

    @property
    def size(self) -> tuple[int, int]:
        return len(self.best.hosts), len(self.best.faults)

    @property
    def good(self) -> bool:
        return self.size[0] <= HOSTS_GOAL and self.size[1] <= FAULTS_GOAL

    def world(self) -> None:
        """Reduce hosts, faults and time, repeatedly, as one reduction can enable another."""
        self._after_the_end()
        while True:
            before = self.size
            self._hosts()
            self._faults()
            if self.size == before or self._judge.over:
                break
        self._seconds()
        self._names()

    def schedule(self) -> None:
        """Leave out requests and simplify faults."""
        if self._write_requests_down():
            self._requests()
            self._faults()
            self._hosts()
            self._requests()
        self._simpler_faults()

    # ── what can be left out ─────────────────────────────────────────────────────────────────────

    def _after_the_end(self) -> None:
        faults = [fault for fault in self.best.faults if fault.at_ms < self.best.at_ms]
        self._take("faults after the end", [_with_faults(self.best.plan, faults)])

    def _hosts(self) -> None:
        while self._take("hosts", self._few_hosts(), patient=True) is not None:
            pass
        if len(self.best.hosts) > HOSTS_GOAL:
            plan = self.best.plan
            self._ddmin("hosts", self.best.hosts, lambda hosts: _with_hosts(plan, hosts))

    def _few_hosts(self) -> Iterator[Plan]:
        """Small worlds, beginning with those of the hosts that the violation names."""
        hosts = self.best.hosts
        named = [host for host in hosts if host in _words(self.best.violation)]
        for size in range(1, min(HOSTS_GOAL + 1, len(hosts))):
            some = sorted(combinations(hosts, size), key=lambda kept: -sum(host in named for host in kept))
            for kept in some[:SUBSETS]:
                yield _with_hosts(self.best.plan, kept)

    def _faults(self) -> None:
        plan = self.best.plan
        self._ddmin("faults", self.best.faults, lambda faults: _with_faults(plan, faults))

    def _requests(self) -> None:
        plan = self.best.plan
        self._ddmin("requests", plan.asks or (), lambda asks: replace(plan, asks=tuple(asks)))

    def _seconds(self) -> None:
        """Try shorter runs. They heal earlier, and leave out the faults after that."""
        plan = self.best.plan
        self._take("time", [_lasting(plan, seconds) for seconds in SECONDS if seconds < plan.seconds], patient=True)

    # ── what can be simpler ──────────────────────────────────────────────────────────────────────

    def _names(self) -> None:
        """Rename the hosts to h1, h2, … without gaps. As random numbers depend on names, several orders are tried."""
        plan, hosts = self.best.plan, self.best.hosts
        names = [f"h{number}" for number in range(1, len(hosts) + 1)]
        if hosts != names:
            orders = permutations(names) if len(names) <= HOSTS_GOAL else [tuple(names)]
            renamed = (_renamed(plan, dict(zip(hosts, order, strict=True))) for order in orders)
            self._take("names", renamed, patient=True)

    def _write_requests_down(self) -> bool:
        """Replace drawn requests by explicit ones. This can fail if the order within a millisecond matters."""
        if self.best.plan.asks is None:
            self._take("requests", [replace(self.best.plan, asks=self.best.asked)])
        return self.best.plan.asks is not None

    def _simpler_faults(self) -> None:
        for number in range(len(self.best.faults)):
            for simpler in (_weaker, _shorter, _fewer, _rounder):
                faults = self.best.faults
                candidates = (
                    _with_faults(self.best.plan, [*faults[:number], fault, *faults[number + 1 :]])
                    for fault in simpler(faults[number])
                )
                self._take("simpler faults", candidates)

    # ── trying ───────────────────────────────────────────────────────────────────────────────────

    def _take(self, step: str, plans: Iterable[Plan], *, patient: bool = False) -> int | None:
        """Make the first plan that fails the best one. Only `patient` searches run much longer than the best."""
        until_ms = NEVER_MS if patient else 2 * self.best.at_ms + 5_000
        found = self._judge.first(plans, until_ms)
        if found is None:
            return None
        number, self.best = found
        self._tell(step, self.best)
        return number

    def _ddmin[T](self, step: str, items: Sequence[T], plan: Callable[[Sequence[T]], Plan]) -> None:
        ddmin(items, lambda candidates: self._take(step, map(plan, candidates)))


def _elsewhere(own: _Shrinking, judge: Trials, tell: Tell) -> _Shrinking:
    """Look for a smaller world of another seed that breaks the same rule."""
    plan = own.best.plan
    kinds = ",".join(dict.fromkeys(fault.kind for fault in own.best.faults)) or "none"
    small = replace(plan, hosts=HOSTS_GOAL, only=None, asks=None, without=())
    worlds = (
        replace(small, seed=plan.seed + number, faults=faults)
        for number in range(1, OTHER_SEEDS + 1)
        for faults in dict.fromkeys(("none", kinds))
    )
    found = judge.first(worlds)
    if found is None:
        return own
    tell("another seed", found[1])
    other = _Shrinking(found[1], judge, tell)
    other.world()
    return other if other.good or other.size < own.size else own


# ── changed plans ─────────────────────────────────────────────────────────────────────────────────


def _with_faults(plan: Plan, faults: Sequence[Fault]) -> Plan:
    return replace(plan, only=tuple(faults))


def _with_hosts(plan: Plan, hosts: Sequence[str]) -> Plan:
    """The plan with these hosts only, without the faults and requests of the others."""
    names = [f"h{number}" for number in range(1, plan.hosts + 1)]
    struck = (replace(fault, hosts=tuple(h for h in fault.hosts if h in hosts)) for fault in plan.only or ())
    return replace(
        plan,
        without=tuple(name for name in names if name not in hosts),
        only=tuple(fault for fault in struck if len(fault.hosts) >= (KINDS[fault.kind].hosts or 1)),
        asks=None if plan.asks is None else tuple(ask for ask in plan.asks if ask.host in hosts),
    )


def _lasting(plan: Plan, seconds: int) -> Plan:
    shorter = replace(plan, seconds=seconds)
    return _with_faults(shorter, [fault for fault in plan.only or () if fault.at_ms < shorter.faults_end_ms])


def _renamed(plan: Plan, names: Mapping[str, str]) -> Plan:
    return replace(
        plan,
        hosts=len(names),
        without=(),
        only=tuple(replace(fault, hosts=tuple(names[host] for host in fault.hosts)) for fault in plan.only or ()),
        asks=None if plan.asks is None else tuple(replace(ask, host=names[ask.host]) for ask in plan.asks),
    )


def _weaker(fault: Fault) -> Iterator[Fault]:
    return (replace(fault, strength=strength) for strength in STRENGTH if strength < fault.strength)


def _shorter(fault: Fault) -> Iterator[Fault]:
    return (replace(fault, for_ms=for_ms) for for_ms in FOR_MS if for_ms < fault.for_ms)


def _fewer(fault: Fault) -> Iterator[Fault]:
    least = KINDS[fault.kind].hosts or 1
    return (replace(fault, hosts=fault.hosts[:count]) for count in range(least, len(fault.hosts)))


def _rounder(fault: Fault) -> Iterator[Fault]:
    return (replace(fault, at_ms=fault.at_ms // ms * ms) for ms in ROUND_MS if fault.at_ms % ms)


def _words(text: str) -> list[str]:
    return "".join(sign if sign.isalnum() else " " for sign in text).split()
