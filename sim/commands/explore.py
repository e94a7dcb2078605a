"""`python -m sim explore`: explores small worlds, and prints a table and the shortest path to each violation."""

import argparse
import json
import sys
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from sim.explore.search import Result, explore
from sim.explore.worlds import BY_NAME, World
from sim.features import explorations

COLUMNS = "{:<18}{:>6}{:>9}{:>8}{:>7}{:>7}{:>10}{:>13}{:>13}{:>6}  {:<9}{:>9}"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """The options of `main`."""
    parser.add_argument("--world", choices=[*BY_NAME, *explorations(), "all"], default="all")
    parser.add_argument("--depth", type=_number, help="steps from the beginning; default: what the world says")
    parser.add_argument("--states", type=_number, help="stop a world after this number of states; default: never")
    parser.add_argument("--requests", type=_number, help="maximum of requests on a path")
    parser.add_argument("--crashes", type=_number, help="at most so many on a path")
    parser.add_argument("--copies", type=_number, help="maximum of duplicated messages on a path")
    parser.add_argument("--waits", type=_number, help="how often time can pass for each peer on a path")
    parser.add_argument("--json", action="store_true", help="one object a world, a line each, instead of the table")


def main(options: argparse.Namespace) -> int:
    """Exit status: 0 without a violation, else 1."""
    searches: dict[str, Callable[..., Result]] = {
        name: partial(explore, _within(world, options)) for name, world in BY_NAME.items()
    }
    searches |= explorations()
    if not options.json:
        print("Messages come in any order, late, or never.")
        print(
            COLUMNS.format(
                "world", "peers", "requests", "crashes", "copies", "waits", "states", "transitions", "host states",
                "depth", "complete", "states/s",
            )
        )  # fmt: skip
    results = []
    names = list(searches) if options.world == "all" else [options.world]
    for name in names:
        results.append(searches[name](options.depth, options.states, _progress))
        _show(results[-1], as_json=options.json)
    if not options.json:
        states = sum(result.states for result in results)
        seconds = sum(result.seconds for result in results)
        broken = sum(1 for result in results if result.violation)
        print(f"{states} states in {seconds:.0f} s, {broken} worlds broken")
    return 1 if any(result.violation for result in results) else 0


def _number(text: str) -> int:
    number = int(text)
    if number < 0:
        raise argparse.ArgumentTypeError("must not be negative")
    return number


def _within(world: World, options: argparse.Namespace) -> World:
    """`world` with other limits."""
    limits = {
        name: getattr(options, name) for name in ("requests", "crashes", "copies") if getattr(options, name) is not None
    }
    world = replace(world, **limits)
    if options.waits is not None:
        world = replace(world, parts=tuple(replace(part, waits=options.waits) for part in world.parts))
    return world


def _show(result: Result, *, as_json: bool) -> None:
    world = result.world
    peers, *limits = world.limits
    requests, crashes, copies, waits = limits
    rate = round(result.states / result.seconds)
    if as_json:
        found = {
            "world": world.name,
            "peers": peers,
            "requests": requests,
            "crashes": crashes,
            "copies": copies,
            "waits": waits,
            "states": result.states,
            "transitions": result.transitions,
            "host_states": result.host_states,
            "depth": result.depth,
            "exhausted": result.exhausted,
            "seconds": round(result.seconds, 1),
            "violation": result.violation,
            "trace": list(result.trace),
        }
        print(json.dumps(found), flush=True)
        return
    if result.exhausted:
        complete = "wholly"
    elif result.violation:
        complete = "broken"
    else:
        complete = "to there"
    print(
        COLUMNS.format(
            world.name, peers, *("any" if limit is None else limit for limit in limits), result.states,
            result.transitions, result.host_states, result.depth, complete, rate,
        ),
        flush=True,
    )  # fmt: skip
    if result.violation:
        print(f"violation: {result.violation}")
        for number, step in enumerate(result.trace, 1):
            print(f"{number:>4}  {step}")


def _progress(text: str) -> None:
    """Progress goes to stderr, so that stdout has whole lines only."""
    if sys.stderr.isatty():
        print(f"\r{text} ", end="", file=sys.stderr, flush=True)
