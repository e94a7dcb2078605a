"""Measures how long operators wait for `list`, `usage` and `why` when three hosts have many leases.

    python -m benchmarks.listing [--leases 100000] [--json]

Needs root, as it runs real daemons in network namespaces. Allocations go on meanwhile, and are measured too.
"""

import argparse
import json
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median, quantiles

from benchmarks.copies import CALLERS, timed

sys.path.insert(0, str(Path(__file__).parent.parent / "tests" / "hosts"))

from lab import Host, Lab

REPEATS = 9


def measure(directory: Path, leases: int) -> dict[str, float]:
    """The median time of each command in s, as an operator sees it, and the p95 of allocations meanwhile in ms."""
    with Lab(directory, 3, "10.0.0.0/8") as lab, ThreadPoolExecutor(CALLERS) as pool:
        lab.launch_all("--init", "consensus=3", "--copies", "0")
        first = lab.hosts[0]
        first.allocate("first")
        first.http("PUT", "/v1/plan", json.dumps({"plan": {"pool": {"pods": {"cidr": "10.1.0.0/16"}}}}))
        for host in lab.hosts:
            list(pool.map(host.allocate, (f"{host.name}-{number}" for number in range(leases // 3))))
        busy = lab.hosts[1]
        times: list[float] = []
        stopped = threading.Event()
        quiet = quantiles([timed(busy, f"before-{number}") for number in range(2_000)], n=20)[-1]

        def go_on() -> None:
            while not stopped.is_set():
                times.append(timed(busy, f"meanwhile-{len(times)}"))

        caller = threading.Thread(target=go_on)
        caller.start()
        figures = {
            "list_s": waited(first, "list", "--cluster", "--id", "h3-77*"),
            "usage_s": waited(first, "usage"),
            "why_s": waited(first, "why", "10.5.0.77"),
        }
        stopped.set()
        caller.join()
        return {**figures, "before_p95_ms": quiet, "meanwhile_p95_ms": quantiles(times, n=20)[-1]}


def waited(host: Host, *command: str) -> float:
    return median(_time(lambda: host.cli(*command)) for _ in range(REPEATS))


def _time(action: Callable[[], object]) -> float:
    begin = time.perf_counter()
    action()
    return time.perf_counter() - begin


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--leases", type=int, default=100_000)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="ringipam-") as name:
        figures = {key: round(value, 3) for key, value in measure(Path(name), options.leases).items()}
    if options.json:
        print(json.dumps(figures))
        return 0
    for command in ("list", "usage", "why"):
        print(f"ringipam {command:<6} {figures[f'{command}_s']:.2f} s")
    print(f"allocations, p95: {figures['before_p95_ms']:.1f} ms; meanwhile {figures['meanwhile_p95_ms']:.1f} ms")
    return 0


if __name__ == "__main__":
    sys.exit(main())
