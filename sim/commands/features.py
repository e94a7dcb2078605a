"""The commands of the features. Strict runs with the users of one feature all draw a partition and a removal."""

import argparse
from dataclasses import replace
from functools import partial

from sim.features import modules
from sim.features.campaign import StrictUsers, make_command
from sim.plan import Plan, Result
from sim.runs.faults import besides
from sim.runs.run import Run

FAULTS = "split", "removal"
STRUCK = tuple(f"fault {kind}" for kind in FAULTS)


def add_parsers(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    for daemon in modules("daemon"):
        if hasattr(daemon, "add_parser"):
            daemon.add_parser(commands)
        if hasattr(daemon, "STRICT"):
            users: StrictUsers = daemon.STRICT
            parser = commands.add_parser(users.command, help=users.does)
            make_command(parser, partial(run_with, users), (*users.situations, *STRUCK))


def run_with(users: StrictUsers, seed: int) -> Result:
    """Run a seed of the strict profile with these users. They begin before the other users, who soon fill the range."""
    plan = Plan(seed, copies=2, features=True, strict=True)
    strict = Run(plan)
    world = strict.world
    for kind in FAULTS:
        drawn = besides(world.stream(f"{kind} beside {users.command}"), kind, 1, list(world.hosts), plan.faulty_ms)
        strict.faults += [replace(fault, at_ms=plan.lulls.stretched(fault.at_ms + plan.quiet_ms)) for fault in drawn]
    users.start(world, plan.quiet_ms // 2, plan.users_end_ms)
    return strict.complete()
