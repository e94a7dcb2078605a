"""Campaigns of one feature: what it adds to strict runs, and the options and summary of its command."""

import argparse
import json
import os
import sys
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass
from functools import partial

from sim.assembly import World
from sim.plan import Result, seeds


@dataclass(frozen=True, slots=True)
class StrictUsers:
    """The users of one feature, for strict runs with a command of their own (sim/commands/features.py)."""

    command: str
    does: str
    start: Callable[[World, int, int], None]
    """Starts the users and their checkers. It gets when they begin and end."""
    situations: tuple[str, ...]
    """The marks that the command counts."""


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
