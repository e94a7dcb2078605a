"""Measures the CPU time of a user's test: `Cluster(hosts=5)` and a simulated hour.

    python -m benchmarks.simulated_hour [--rounds 5] [--json]

A process also pays once for its imports, which a new interpreter measures here. The numbers of events are the same on
every machine.
"""

import argparse
import json
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import asdict, dataclass

from ringipam_sim import Cluster

HOSTS = 5
IMPORTS = """\
import time
begin = time.process_time()
from ringipam import features
from ringipam_sim import Cluster
features.rules()
print(time.process_time() - begin)
"""


@dataclass(frozen=True)
class Figures:
    cpu_s: float
    events: int


def at_rest(cluster: Cluster) -> None:
    cluster.advance("1h")


def with_a_split(cluster: Cluster) -> None:
    """Each host allocates ten addresses before a split of 20 minutes, and ten during the split."""
    _allocate(cluster, "before", 10)
    cluster.advance("20m")
    cluster.split(["host1", "host2"])
    _allocate(cluster, "during", 10)
    cluster.advance("20m")
    cluster.heal()
    cluster.advance("20m")


def busy(cluster: Cluster) -> None:
    """Each host allocates an address a minute."""
    for minute in range(60):
        _allocate(cluster, f"minute{minute}", 1)
        cluster.advance("1m")


HOURS = {"at rest": at_rest, "100 allocations and a split": with_a_split, "300 allocations, 5 a minute": busy}


def _allocate(cluster: Cluster, prefix: str, count: int) -> None:
    for host in cluster:
        for number in range(count):
            host.allocate(f"{prefix}-{host.name}-{number}")


def measure(hour: Callable[[Cluster], None], rounds: int) -> Figures:
    """The median CPU time, including the making of the cluster."""
    times = []
    events = 0
    for _ in range(rounds):
        begin = time.process_time()
        cluster = Cluster(hosts=HOSTS, iprange="10.32.0.0/22")
        hour(cluster)
        times.append(time.process_time() - begin)
        events = cluster._site.world.loop.events
    return Figures(statistics.median(times), events)


def _imports_s() -> float:
    return float(subprocess.run([sys.executable, "-c", IMPORTS], capture_output=True, check=True).stdout)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.simulated_hour", description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")
    imports_s = statistics.median(_imports_s() for _ in range(options.rounds))
    hours = {name: measure(hour, options.rounds) for name, hour in HOURS.items()}
    if options.json:
        print(json.dumps({"imports_s": imports_s, "hours": {name: asdict(row) for name, row in hours.items()}}))
        return
    print(f"an hour of {HOSTS} hosts, CPU time, median of {options.rounds} rounds")
    for name, row in hours.items():
        print(f"  {name:30} {row.cpu_s:5.2f} s  {row.events:7,} events")
    print(f"  {'imports, once a process':30} {imports_s:5.2f} s")


if __name__ == "__main__":
    main()
