"""Compares CNI ADD and DEL of ringipam and host-local, from exec to exit, in turns on the same disk.

This takes more samples than the row `cni` of `make bench`. host-local comes from the package
containernetworking-plugins. With --churn, it starts and stops 10 containers per second on each of two hosts instead.

Usage: python -m benchmarks.cni [--samples N] [--churn] [--json FILE]
"""

import argparse
import contextlib
import json
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from itertools import pairwise
from pathlib import Path
from typing import Any

from benchmarks.daemons import daemon, fill, listening
from benchmarks.figures import percentiles
from benchmarks.rivals import hostlocal
from ringipam.runtimes.cni.program.installation import carry_out, plan

SIZES = (0, 1_000, 10_000)
CALLERS = (1, 8)
SAMPLES = 1_000
HOST_LOCAL = hostlocal.program()
SUBNET = "10.32.0.0/12"
CHURN_CONTAINERS = 500
CHURN_PER_SECOND = 10.0
CHURN_LIFETIME = 50

Plugin = dict[str, str]


def write_config(directory: Path, ipam: Mapping[str, object]) -> str:
    path = directory / f"{ipam['type']}.conf"
    path.write_text(json.dumps({"cniVersion": "1.0.0", "name": "bench", "type": "bridge", "ipam": ipam}))
    return str(path)


def ringipam(directory: Path) -> Plugin:
    """Install the CNI program for the daemon in `directory`, as `ringipam cni install` does."""
    planned = plan(directory / "bin", None, socket=directory / "s", cni_dir=directory / "data/cni", name="bench")
    carry_out(planned)
    config = write_config(directory, {"type": "ringipam", "subnet": SUBNET})
    return {"program": str(planned.program.path), "config": config}


def host_local(directory: Path, leases: int) -> Plugin:
    """Configure host-local with this number of addresses in use."""
    ipam = hostlocal.ipam(directory / f"host-local-{leases}", "bench", SUBNET, leases)
    return {"program": str(HOST_LOCAL), "config": write_config(directory, ipam)}


def launch(tasks: Sequence[Mapping[str, object]]) -> list[Any]:
    """Run all tasks at the same time, each in its own process, and return their results."""
    command = [sys.executable, "-I", str(Path(__file__).with_name("execs.py"))]
    pipe = subprocess.PIPE
    processes = [subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) for _ in tasks]
    for process, task in zip(processes, tasks, strict=True):
        assert process.stdin is not None
        process.stdin.write(json.dumps(task))
        process.stdin.close()
        process.stdin = None
    outs = [process.communicate()[0] for process in processes]
    if any(process.returncode for process in processes):
        raise SystemExit("a plugin failed, see above")
    return [json.loads(out) for out in outs]


def measure(plugins: Mapping[str, Plugin], callers: int, samples: int) -> dict[str, Any]:
    """Return the percentiles by plugin and verb."""
    task = {"do": "in_turns", "plugins": plugins, "samples": max(2, samples // callers)}
    tasks = [{**task, "caller": f"c{number}"} for number in range(callers)]
    found = launch(tasks)
    return {
        name: {verb: percentiles([ms for caller in found for ms in caller[name][verb]]) for verb in ("ADD", "DEL")}
        for name in plugins
    }


def table(directory: Path, samples: int) -> list[dict[str, Any]]:
    rows: list[dict[str, Any]] = []
    for leases in SIZES:
        with daemon(directory / f"h{leases}") as client:
            fill(directory / f"h{leases}" / "s", leases)
            plugins = {"ringipam": ringipam(directory / f"h{leases}")}
            if HOST_LOCAL is not None:
                plugins["host-local"] = host_local(directory, leases)
            measure(plugins, 1, 20)  # warm up: load both programs into memory
            for callers in CALLERS:
                found = measure(plugins, callers, samples)
                rows.append({"in_use": leases, "callers": callers, **found})
                show(rows[-1])
            assert len(client.leases()) == leases, "something was left, or lost"
    return rows


def starts(directory: Path, samples: int) -> dict[str, Any]:
    """Return the percentiles of a start by plugin: a call of VERSION, which needs no daemon."""
    directory.mkdir()
    plugins = {"ringipam": ringipam(directory)}
    if HOST_LOCAL is not None:
        plugins["host-local"] = host_local(directory, 0)
    [found] = launch([{"do": "starts", "plugins": plugins, "samples": samples}])
    return {name: percentiles(times) for name, times in found.items()}


def show(row: Mapping[str, Any]) -> None:
    """Print one line of the table in docs/performance.md."""
    cells = [f"{row['in_use']:,}", str(row["callers"])]
    for verb in ("ADD", "DEL"):
        names = [name for name in ("ringipam", "host-local") if name in row]
        cells += [" / ".join(f"{figure:.2f}" for figure in row[name][verb].values()) for name in names]
        if len(names) == 2:
            cells.append(f"{row['ringipam'][verb]['p95'] / row['host-local'][verb]['p95']:.2f}")
    print("| " + " | ".join(cells) + " |", flush=True)


def churned(directory: Path) -> dict[str, Any]:
    """Start and stop containers on two hosts of one ring. Returns the times, and whether addresses were mixed up."""
    with contextlib.ExitStack() as stack:
        first = stack.enter_context(daemon(directory / "h1", "--init", "consensus=1"))
        second = stack.enter_context(daemon(directory / "h2", "--init", "observer", listening(directory / "h1")))
        first.prime()
        load = {"containers": CHURN_CONTAINERS, "per_second": CHURN_PER_SECOND, "lifetime": CHURN_LIFETIME}
        plugins = [ringipam(directory / host) for host in ("h1", "h2")]
        tasks = [{"do": "churn", "plugin": plugin, "caller": f"h{n}", **load} for n, plugin in enumerate(plugins, 1)]
        found = launch(tasks)
        left = len(first.leases()) + len(second.leases())
    return {
        **load,
        **{verb: percentiles([ms for host in found for ms in host[verb]]) for verb in ("ADD", "DEL")},
        "held_twice": doubles([tuple(tenure) for host in found for tenure in host["held"]]),
        "left": left,
    }


def doubles(held: Sequence[tuple[str, float, float]]) -> int:
    """Return how often an address was issued while another container still had it."""
    return sum(
        address == next_address and next_begin < end
        for (address, _, end), (next_address, next_begin, _) in pairwise(sorted(held))
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--samples", type=int, default=SAMPLES, help=f"in each cell, over all callers ({SAMPLES})")
    parser.add_argument("--churn", action="store_true", help="two hosts under a steady load, instead of the table")
    parser.add_argument("--json", type=Path, help="also write the results here")
    parser.add_argument("--directory", type=Path, default=None, help="where the data lie (default: a temporary one)")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=arguments.directory) as temporary:
        directory = Path(temporary)
        if arguments.churn:
            results: Any = churned(directory)
            print(json.dumps(results, indent=1))
        else:
            if HOST_LOCAL is None:
                print(f"{hostlocal.missing()}: ringipam alone")
            print("in use | callers | ADD ms p50 / p95 / p99: ringipam | host-local | ratio of p95 | DEL: likewise")
            results = {"table": table(directory, arguments.samples)}
            results["start_ms"] = starts(directory / "start", arguments.samples)
            print("a start alone (VERSION, without a daemon), ms:", results["start_ms"])
    if arguments.json:
        arguments.json.write_text(json.dumps(results, indent=1))


if __name__ == "__main__":
    main()
