"""The command `pods`: strict runs in which pods move, and which all draw a partition and a removal."""

from __future__ import annotations

import argparse

from sim.features.campaign import STRUCK, make_command, strict_run, time_of_users
from sim.features.pods.moving import SITUATIONS, MovingPods
from sim.runs.plan import Result

COUNTED = *SITUATIONS, *STRUCK


def run(seed: int) -> Result:
    """Run a seed of the strict profile with pods."""
    strict = strict_run(seed, "pods")
    strict.world.watch(MovingPods(strict.world, *time_of_users(strict.plan)))
    return strict.complete()


def add_parser(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    parser = commands.add_parser("pods", help="the strict profile, with pods that keep their addresses and move")
    make_command(parser, run, COUNTED)
