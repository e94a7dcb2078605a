"""`python -m sim mutants`: finds the checker or the test that catches each mutant."""

import argparse
import json
import os
from collections.abc import Iterable, Iterator, Mapping
from concurrent.futures import ProcessPoolExecutor
from dataclasses import asdict, dataclass, replace
from itertools import repeat
from pathlib import Path
from typing import override

from ringipam.core.events import Effect, Event
from ringipam.errors import RequestError
from sim.checkers.base import Checker
from sim.explore.search import Result, explore
from sim.explore.worlds import BY_NAME
from sim.features import explorations
from sim.mutants import MUTANTS, TESTED, Mutant, applied, known
from sim.mutants.caught import Catcher, catchers
from sim.mutants.forks import in_forks
from sim.plan import seeds
from sim.runs.run import Plan, Run
from sim.world.host import Host
lazy from sim.mutants.tested import failing, tested  # needs pytest, which no other part of the simulator does

EVENTS_MAX = 60_000
"""The limit of events for each host, as a mutant can keep a run from ending. A sound run takes about 5,000, or 20,000
with all features."""
SEEDS = range(400)
STATES_MAX = 1_200_000
"""The limit of explored states."""
RULES = sorted(str(path) for path in Path("tests/features").glob("*/rules"))
CHECK = ("tests/core", *RULES, "-m", "not slow", "--hypothesis-profile", "quick")
"""The tests of `make check` that run the core and the rules of features."""


@dataclass(frozen=True, slots=True)
class Found:
    """The result of the hunt for one mutant."""

    name: str
    rule: str
    does: str
    expected: tuple[str, ...]
    caught_by: str
    """The checker, `explore`, or "" if the mutant was not caught."""
    seed: int | None
    """The seed that caught it."""
    seeds: int
    """The number of seeds up to that one."""
    events: int
    """The events of all these runs, or the explored states."""

    @property
    def surprising(self) -> bool:
        """Whether a checker caught it that was not expected to."""
        return bool(self.caught_by) and self.caught_by not in self.expected


class _Bounded(Checker):
    """Ends a run that takes too many events."""

    @override
    def stepped(self, host: Host, event: Event | None, effects: list[Effect]) -> None:
        if self.world.loop.events > EVENTS_MAX * len(self.world.hosts):
            self.fail(f"{self.world.loop.events} events are not enough")


def shown(mutant: Mutant) -> Plan:
    """The plan of the run that is known to catch the mutant."""
    seed, seconds, hosts, faults = mutant.shown
    return _with_features(mutant, Plan(seed, hosts, seconds, faults, mutant=mutant.name))


def plan_of(mutant: Mutant, seed: int) -> Plan:
    if not mutant.standard:
        return replace(shown(mutant), seed=seed)
    return _with_features(mutant, Plan(seed, mutant=mutant.name))


def _with_features(mutant: Mutant, plan: Plan) -> Plan:
    return replace(plan, features=True, copies=2) if mutant.features else plan


def hunt(mutant: Mutant, plans: Iterable[Plan]) -> Found:
    """Run these plans until one catches the mutant."""
    tried = events = 0
    caught_by, caught_at = "", None
    for plan in plans:
        run = Run(plan)
        run.world.watch(_Bounded(run.world))
        result = run.complete()
        tried += 1
        events += result.events
        if result.violation:
            caught_by, caught_at = result.checker, plan.seed
            break
    return Found(mutant.name, mutant.rule, mutant.does, mutant.caught_by, caught_by, caught_at, tried, events)


def explored(mutant: Mutant, turns: str = "") -> Result:
    """Explore the world in which the mutant must be found."""
    assert mutant.explored is not None
    name = mutant.explored.world
    with applied(mutant.name):
        if search := explorations().get(name):
            return search(states_max=STATES_MAX, turns=turns)
        world = replace(BY_NAME[name], ends_well=mutant.explored.ends_well)
        return explore(world, states_max=STATES_MAX, turns=turns)


def searched(mutant: Mutant, turns: str = "") -> Found:
    result = explored(mutant, turns)
    assert mutant.explored is not None
    caught_by = "explore" if mutant.explored.found in (result.violation or "") else ""
    return Found(mutant.name, mutant.rule, mutant.does, mutant.caught_by, caught_by, None, 0, result.states)


def _hunt(name: str, seeds: Iterable[int] | None) -> Found:
    mutant = known(name)
    if mutant.explored is not None:
        return searched(mutant)
    return hunt(mutant, [shown(mutant)] if seeds is None else (plan_of(mutant, seed) for seed in seeds))


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("names", nargs="*", metavar="NAME", help="mutants to test; default: all")
    which = parser.add_mutually_exclusive_group()
    which.add_argument("--seeds", type=seeds, default=SEEDS, metavar="A..B", help="both included; 0..399 without")
    which.add_argument("--quick", action="store_true", help="only the seed that is known to catch each")
    which.add_argument("--check", action="store_true", help="the tests of `make check` instead of seeds")
    which.add_argument("--table", action="store_true", help="print what catches each mutant of a numbered rule")
    which.add_argument("--named", action="store_true", help="only the seed, exploration or test that --table names")
    shown = parser.add_mutually_exclusive_group()
    shown.add_argument("--json", action="store_true", help="print one JSON object for each mutant, a line each")
    shown.add_argument("--markdown", action="store_true", help="print a table in Markdown")
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1)


def main(options: argparse.Namespace) -> int:
    """Exit status: 0 if every mutant was caught, else 1. Raises RequestError on an unknown name."""
    if options.table or options.named:
        return _of_numbered_rules(options)
    names = options.names
    if not names:
        names = [*MUTANTS, *TESTED] if options.check else list(MUTANTS)
    for name in names:
        known(name)
    if options.check:
        return _check(names, options.jobs)
    found: list[Found] = []
    with ProcessPoolExecutor(max(1, options.jobs)) as pool:
        for hunt in pool.map(_hunt, names, repeat(None if options.quick else options.seeds)):
            found.append(hunt)
            if not options.markdown:
                print(json.dumps(asdict(hunt)) if options.json else _line(hunt), flush=True)
    if options.markdown:
        print(_table(found))
    elif not options.json:
        print(_summary(found))
    return 0 if all(hunt.caught_by for hunt in found) else 1


def _of_numbered_rules(options: argparse.Namespace) -> int:
    table = catchers()
    for name in options.names:
        if known(name).name not in table:
            raise RequestError(f"{name} is not in sim/mutants/caught.toml")
    names = options.names or list(table)
    if options.table:
        print("| rule | mutant | caught by |\n|---|---|---|")
        print("\n".join(f"| {known(name).rule} | `{name}` | {table[name]} |" for name in names))
        return 0
    caught = 0
    for name, is_caught in _catch({name: table[name] for name in names}, options.jobs):
        caught += is_caught
        print(f"{name} ({known(name).rule}): {'' if is_caught else 'NOT CAUGHT by '}{table[name]}", flush=True)
    print(f"{caught} of {len(names)} mutants caught")
    return 0 if caught == len(names) else 1


def _catch(table: Mapping[str, Catcher], jobs: int) -> Iterator[tuple[str, bool]]:
    """Each mutant, and whether its catcher catches it. Those with tests come last."""
    simulated = [name for name, catcher in table.items() if not catcher.test]
    yield from in_forks(lambda name: _is_caught(known(name), table[name]), simulated, jobs)
    yield from failing({name: catcher.test for name, catcher in table.items() if catcher.test}, jobs).items()


def _is_caught(mutant: Mutant, catcher: Catcher) -> bool:
    if catcher.run is not None:
        return hunt(mutant, [shown(mutant)]).caught_by in mutant.caught_by
    if catcher.seed is not None:
        strict = Plan(catcher.seed, copies=2, features=True, mutant=mutant.name, strict=True)
        return bool(hunt(mutant, [strict]).caught_by)
    assert mutant.explored is not None
    return bool(searched(mutant, mutant.explored.turns).caught_by)


def _check(names: list[str], jobs: int) -> int:
    caught = 0
    for name, test in tested(names, CHECK, jobs):
        caught += bool(test)
        print(f"{name} ({known(name).rule}): {test or 'NOT CAUGHT'}", flush=True)
    print(f"{caught} of {len(names)} mutants caught by the tests")
    return 0 if caught == len(names) else 1


def _line(found: Found) -> str:
    if not found.caught_by:
        return f"{found.name} ({found.rule}): NOT CAUGHT in {found.seeds} seeds, {found.events} events"
    if found.seed is None:
        return f"{found.name} ({found.rule}): found by exploration in {found.events} states"
    surprise = f", expected was {' or '.join(found.expected)}" if found.surprising else ""
    return (
        f"{found.name} ({found.rule}): {found.caught_by} at seed {found.seed}"
        f" after {found.seeds} seeds, {found.events} events{surprise}"
    )


def _summary(found: list[Found]) -> str:
    caught = [hunt for hunt in found if hunt.caught_by]
    median = sorted(hunt.seeds for hunt in caught)[len(caught) // 2] if caught else 0
    surprising = sum(1 for hunt in caught if hunt.surprising)
    return (
        f"{len(caught)} of {len(found)} mutants caught, half of them within {median} seeds;"
        f" {surprising} by another checker than expected"
    )


def _table(found: list[Found]) -> str:
    """A Markdown table. A checker in brackets was not expected to catch the mutant."""
    rows = ["| mutant | what it does wrong | rule | caught by | seeds | events |", "|---|---|---|---|---:|---:|"]
    for hunt in found:
        if hunt.surprising:
            by = f"(`{hunt.caught_by}`)"
        elif hunt.caught_by:
            by = f"`{hunt.caught_by}`"
        else:
            by = "not caught"
        rows.append(f"| `{hunt.name}` | {hunt.does} | {hunt.rule} | {by} | {hunt.seeds} | {hunt.events} |")
    return "\n".join(rows)
