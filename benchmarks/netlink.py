"""Compares pyroute2 with ringipam's own netlink messages. It needs root, and uses a network namespace of its own.

    python -m benchmarks.netlink [--routes 1000] [--rounds 20] [--json]

Prints medians in milliseconds. Both are measured in turns, each on a connection that stays open.
"""

import argparse
import json
import os
import socket
import subprocess
import sys
from collections.abc import Callable
from statistics import median
from timeit import timeit

from pyroute2 import IPRoute

from benchmarks.results import machine
from ringipam.kernel.namespaces import add_namespace, inside, remove_namespace
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import METRIC, PROTOCOL, Route, put_route, routes
from ringipam.model.address import Cidr, parse_address

CONTENDERS = ("pyroute2", "own")
FIRST = Cidr(parse_address("10.70.0.0"), 32)
CHANGES = 20
"""In one turn, as a single one is too short to measure."""


def in_turns(rounds: int, times: int, *actions: Callable[[], object]) -> dict[str, float]:
    """Return the median milliseconds of each contender's action."""
    turns = [[timeit(action, number=times) * 1000 / times for action in actions] for _ in range(rounds)]
    return dict(zip(CONTENDERS, map(median, zip(*turns, strict=True)), strict=True))


def import_ms(module: str) -> float:
    """Return how long a new process takes to import a module, after the package `ringipam`."""
    program = f"import ringipam.model.address, timeit; print(timeit.timeit('import {module}', number=1) * 1000)"
    return float(subprocess.check_output([sys.executable, "-c", program]))


def measure(count: int, rounds: int) -> dict[str, dict[str, float]]:
    with IPRoute() as library, Netlink() as netlink:
        for at in range(count):
            put_route(netlink, Route(Cidr(FIRST.start + at, 32)))

        def list_by_library() -> None:
            assert len(library.route("dump", family=socket.AF_INET, proto=PROTOCOL)) == count

        def list_by_own() -> None:
            assert len(routes(netlink, PROTOCOL, [socket.AF_INET])) == count

        return {
            f"listing {count:,} routes": in_turns(rounds, 1, list_by_library, list_by_own),
            "one change": in_turns(
                rounds,
                CHANGES,
                lambda: library.route("replace", dst=str(FIRST), type="unreachable", proto=PROTOCOL, priority=METRIC),
                lambda: put_route(netlink, Route(FIRST)),
            ),
            "import": {"pyroute2": import_ms("pyroute2"), "own": import_ms("ringipam.kernel.routes")},
        }


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.netlink", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--routes", type=int, default=1000)
    parser.add_argument("--rounds", type=int, default=20)
    parser.add_argument("--json", action="store_true", help="print one JSON object instead of a table")
    options = parser.parse_args()
    if min(options.routes, options.rounds) < 1:
        parser.error("--routes and --rounds are at least 1")
    namespace = f"ringipam-netlink-{os.getpid()}"
    add_namespace(namespace)
    try:
        figures = inside(namespace, lambda: measure(options.routes, options.rounds))
    finally:
        remove_namespace(namespace)
    if options.json:
        print(json.dumps({"machine": machine(), "figures": figures}))
        return
    print(f"{'ms':<24}", *(f"{name:>10}" for name in CONTENDERS))
    for name, found in figures.items():
        print(f"{name:<24}", *(f"{value:>10.3f}" for value in found.values()))


if __name__ == "__main__":
    main()
