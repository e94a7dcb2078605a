"""The command `guests`: strict runs in which machines move, and which all draw a partition and a removal."""

from __future__ import annotations

import argparse

from sim.features.campaign import STRUCK, make_command, strict_run, time_of_users
from sim.features.guests.moving import SITUATIONS, NoGuestOnTwoHosts, Platforms
from sim.runs.plan import Result

COUNTED = *SITUATIONS, *STRUCK


def run(seed: int) -> Result:
    """Run a seed of the strict profile with guests."""
    strict = strict_run(seed, "guests")
    kernels = NoGuestOnTwoHosts(strict.world)
    strict.world.watch(kernels)
    Platforms(strict.world, kernels).start(*time_of_users(strict.plan))
    return strict.complete()


def add_parser(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    parser = commands.add_parser("guests", help="the strict profile, with machines that keep their addresses and move")
    make_command(parser, run, COUNTED)
