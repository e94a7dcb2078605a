"""Strict runs with the users of one feature, which all draw a partition and a removal, and the command for them."""

from __future__ import annotations

import argparse
import json
import os
import sys
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ProcessPoolExecutor
from dataclasses import replace
from functools import partial

from sim.faults import besides
from sim.runs.plan import Plan, Result, seeds
from sim.runs.run import Run

FAULTS = "split", "removal"
STRUCK = tuple(f"fault {kind}" for kind in FAULTS)


def strict_run(seed: int, feature: str) -> Run:
    """Return a run that has not started."""
    plan = Plan(seed, copies=2, features=True, strict=True)
    strict = Run(plan)
    world = strict.world
    for kind in FAULTS:
        drawn = besides(world.stream(f"{kind} beside {feature}"), kind, 1, list(world.hosts), plan.faulty_ms)
        strict.faults += [replace(fault, at_ms=plan.lulls.stretched(fault.at_ms + plan.quiet_ms)) for fault in drawn]
    return strict


def time_of_users(plan: Plan) -> tuple[int, int]:
    """When the feature's users begin and end. They begin before the other users, who soon fill the range."""
    return plan.quiet_ms // 2, plan.users_end_ms


def make_command(parser: argparse.ArgumentParser, run: Callable[[int], Result], counted: Sequence[str]) -> None:
    parser.set_defaults(do=partial(_main, run, counted))
    parser.add_argument("--seeds", type=seeds, default=range(200), metavar="A..B", help="both included; 0..199 without")
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1)
    parser.add_argument("--json", action="store_true", help="print the result as one JSON object")


def _main(run: Callable[[int], Result], counted: Sequence[str], options: argparse.Namespace) -> int:
    """Exit status: 0 if no checker has failed, else 1."""
    marks: Counter[str] = Counter()
    failed: dict[int, str] = {}
    with ProcessPoolExecutor(max(1, options.jobs)) as pool:
        for result in pool.map(run, options.seeds):
            marks.update({name: result.marks.get(name, 0) for name in counted})
            if result.violation:
                failed[result.plan.seed] = result.violation
                print(f"seed {result.plan.seed}: {result.violation}\n{result.details}", end="", file=sys.stderr)
    if options.json:
        print(json.dumps({"seeds": len(options.seeds), "failed": failed, "marks": marks}))
    else:
        print(
            f"{len(options.seeds)} seeds, {len(failed)} failed",
            *(f"{n:6} {name}" for name, n in marks.items()),
            sep="\n",
        )
    return 1 if failed else 0
