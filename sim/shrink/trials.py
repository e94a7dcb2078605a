"""Runs candidate plans on all cores, and finds the first that fails like the original."""

import time
from collections import deque
from collections.abc import Iterable, Iterator
from concurrent.futures import Future, ProcessPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from itertools import islice
from multiprocessing import get_context
from typing import override

from ringipam.core.events import Effect, Event
from sim.actors.workload import Ask
from sim.assembly import World
from sim.checkers.base import Checker
from sim.faults.fault import Fault
from sim.runs.run import Plan, Run
from sim.world.host import Host

NEVER_MS = 1 << 60


@dataclass(frozen=True, slots=True)
class Failure:
    """A plan with explicit faults whose run breaks a property, and the end of that run."""

    plan: Plan
    kind: str
    """The checker that failed, or the type of the core's exception."""
    violation: str
    at_ms: int
    events: int
    asked: tuple[Ask, ...]
    """The users' requests up to the failure."""

    @property
    def hosts(self) -> list[str]:
        return [name for name in (f"h{n}" for n in range(1, self.plan.hosts + 1)) if name not in self.plan.without]

    @property
    def faults(self) -> tuple[Fault, ...]:
        assert self.plan.only is not None
        return self.plan.only


class _Patience(Checker):
    """Checks nothing. It ends runs that take too long."""

    def __init__(self, world: World, until_ms: int, deadline: float) -> None:
        super().__init__(world)
        self._until_ms = until_ms
        self._deadline = deadline

    @override
    def stepped(self, host: Host, event: Event | None, effects: list[Effect]) -> None:
        if self.world.elapsed_ms > self._until_ms or time.monotonic() > self._deadline:
            self.fail("no violation in time")


def attempt(plan: Plan, until_ms: int = NEVER_MS, deadline: float = float("inf")) -> Failure | None:
    """Run a plan up to `until_ms` of simulated time, or `deadline` of the monotonic clock.

    Returns None if no property is broken by then, or if there are no hosts.
    """
    if len(plan.without) >= plan.hosts:
        return None
    run = Run(plan)
    run.world.watch(_Patience(run.world, until_ms, deadline))
    result = run.complete()
    if result.violation is None or result.checker == _Patience.__name__:
        return None
    kind = ":".join(result.violation.split(":")[: 2 if result.checker == "exception" else 1])
    explicit = replace(plan, faults="saved", only=tuple(run.faults))
    return Failure(explicit, kind, result.violation, run.world.elapsed_ms, result.events, tuple(run.users.asked))


@dataclass(slots=True)
class Trials:
    """Runs plans until a `deadline` of the monotonic clock. After that no plan fails."""

    kind: str
    deadline: float
    pool: ProcessPoolExecutor | None
    ahead: int
    """The number of plans that run or wait for a process at one time."""
    runs: int = field(default=0)

    @property
    def over(self) -> bool:
        return time.monotonic() > self.deadline

    def first(self, plans: Iterable[Plan], until_ms: int = NEVER_MS) -> tuple[int, Failure] | None:
        """The first plan that fails, in the order of `plans` and not of time, so that the result is repeatable."""
        outcomes = self._one_by_one(plans, until_ms) if self.pool is None else self._side_by_side(plans, until_ms)
        for number, failure in enumerate(outcomes):
            if failure is not None and failure.kind == self.kind:
                return number, failure
        return None

    def _one_by_one(self, plans: Iterable[Plan], until_ms: int) -> Iterator[Failure | None]:
        for plan in plans:
            if self.over:
                return
            self.runs += 1
            yield attempt(plan, until_ms, self.deadline)

    def _side_by_side(self, plans: Iterable[Plan], until_ms: int) -> Iterator[Failure | None]:
        assert self.pool is not None
        waiting = iter(plans)
        under_way: deque[Future[Failure | None]] = deque()
        try:
            while not self.over:
                for plan in islice(waiting, self.ahead - len(under_way)):
                    under_way.append(self.pool.submit(attempt, plan, until_ms, self.deadline))
                if not under_way:
                    return
                outcome = under_way.popleft().result()
                self.runs += 1
                yield outcome
        finally:
            for future in under_way:
                future.cancel()


@contextmanager
def trials(kind: str, deadline: float, jobs: int) -> Iterator[Trials]:
    """The processes are forked, so that they have a mutant that is applied here."""
    if jobs == 1:
        yield Trials(kind, deadline, None, 1)
        return
    with ProcessPoolExecutor(jobs, mp_context=get_context("fork")) as pool:
        yield Trials(kind, deadline, pool, 2 * jobs)
