"""Measures what a start costs, beside an earlier release: of a daemon, of a command, and of a node in a program.

    python -m benchmarks.starts [--against COMMIT] [--rounds N] [--json]

It takes about 40 seconds. The old and the new code take turns, and each figure is the median of its runs.

* A daemon with a password is restarted. Its time counts from exec to its first answer. Its resident memory is read
  after one request for its metrics.
* `ringipam allocate` counts from exec to exit.
* `open_node` runs the first program of the README in an empty directory, and counts from exec to the first lease.
* A first round does not count. It compiles all bytecode, and forms the rings.
* With the right to make a network namespace, all runs in a new one, and the daemons have their routes as by default.
  The sockets of their container engines do not exist, as on a host without Docker.
"""

import argparse
import json
import os
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path

from benchmarks.commits import LATEST_RELEASE, source_of
from benchmarks.contender import cpu_s, resident_bytes
from benchmarks.daemons import WAIT_S, process, wait_for
from benchmarks.figures import Figures, shown
from benchmarks.worker import ROOT
from ringipam import Client
from ringipam.kernel.links import set_up
from ringipam.kernel.netlink import Netlink

REPEATS = 3
"""How often a round runs the command and the program."""
TITLES = {
    "daemon_mib": "memory of a restarted daemon, MiB",
    "daemon_ms": "start of a daemon, ms",
    "daemon_cpu_ms": "start of a daemon, ms of CPU",
    "allocate_ms": "`ringipam allocate`, ms",
    "allocate_cpu_ms": "`ringipam allocate`, ms of CPU",
    "open_node_ms": "`open_node` to its first lease, ms",
    "open_node_cpu_ms": "`open_node` to its first lease, ms of CPU",
}
PROGRAM = """
import asyncio, sys, time
import ringipam

async def main():
    config = ringipam.Config(iprange="10.32.0.0/12", data_dir=sys.argv[1], listen="127.0.0.1:0")
    async with ringipam.open_node(config) as node:
        await node.allocate("web")
        print(time.monotonic(), time.process_time())

asyncio.run(main())
"""


def leave_the_hosts_network() -> bool:
    """Move this process into a new network namespace. Returns False if it may not."""
    try:
        os.unshare(os.CLONE_NEWNET)
    except PermissionError:
        return False
    with Netlink() as netlink:
        set_up(netlink, "lo")
    return True


def daemon_options(directory: Path, *, has_routes: bool) -> list[str]:
    password = directory / "password"
    password.touch(mode=0o600)
    password.write_text(os.urandom(16).hex())
    engine = str(directory / "docker.sock")
    options = ["--password-file", str(password), "--init", "alone", "--watch", engine, "--docker-api", engine]
    return options if has_routes else [*options, "--routes", "off"]


def python(source: Path, *arguments: str) -> str:
    """Run Python with the code in `source`, and return its output."""
    command = [sys.executable, *arguments]
    done = subprocess.run(command, cwd=source, capture_output=True, text=True, timeout=WAIT_S, check=False)
    if done.returncode:
        raise SystemExit(f"a program of {source} failed: {done.stderr.strip()}")
    return done.stdout


def cpu_of_children_s() -> float:
    """Return the CPU time of the children that have ended."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def start_daemon(stack: ExitStack, source: Path, directory: Path, options: Sequence[str]) -> Figures:
    began_s = time.monotonic()
    daemon = stack.enter_context(process(directory, *options, source=source))
    with Client(directory / "s") as client:
        wait_for(client)
        took_s = time.monotonic() - began_s
        used_s = cpu_s(daemon.pid)
        client.metrics()
    return {"daemon_mib": resident_bytes(daemon.pid) / 2**20, "daemon_ms": took_s * 1e3, "daemon_cpu_ms": used_s * 1e3}


def allocate(source: Path, socket: Path) -> Figures:
    before_s = cpu_of_children_s()
    began_s = time.monotonic()
    python(source, "-m", "ringipam", "allocate", os.urandom(32).hex(), "--socket", str(socket))
    took_s = time.monotonic() - began_s
    return {"allocate_ms": took_s * 1e3, "allocate_cpu_ms": (cpu_of_children_s() - before_s) * 1e3}


def open_node(source: Path, directory: Path) -> Figures:
    data = tempfile.mkdtemp(dir=directory)
    began_s = time.monotonic()
    leased_s, used_s = map(float, python(source, "-c", PROGRAM, data).split())
    return {"open_node_ms": (leased_s - began_s) * 1e3, "open_node_cpu_ms": used_s * 1e3}


def one_round(
    sources: Mapping[str, Path], directory: Path, options: Sequence[str], repeats: int
) -> Iterator[tuple[str, Figures]]:
    """Yield the figures of each run, with the name of its source."""
    with ExitStack() as stack:
        for age, source in sources.items():
            yield age, start_daemon(stack, source, directory / age, options)
        for _ in range(repeats):
            for age, source in sources.items():
                yield age, allocate(source, directory / age / "s")
    for _ in range(repeats):
        for age, source in sources.items():
            yield age, open_node(source, directory)


def measure(sources: dict[str, Path], directory: Path, options: Sequence[str], rounds: int) -> dict[str, Figures]:
    """Return the medians of each source. They take turns at going first."""
    print("warming up", file=sys.stderr, flush=True)
    list(one_round(sources, directory, options, repeats=1))
    values: dict[tuple[str, str], list[float]] = defaultdict(list)
    for number in range(1, rounds + 1):
        print(f"round {number} of {rounds}", file=sys.stderr, flush=True)
        sources = dict(reversed(sources.items()))
        for age, figures in one_round(sources, directory, options, REPEATS):
            for key, value in figures.items():
                values[age, key].append(value)
    return {age: {key: round(statistics.median(values[age, key]), 1) for key in TITLES} for age in sources}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--against", default=LATEST_RELEASE, metavar="COMMIT", help="the old code; the latest release")
    parser.add_argument("--rounds", type=int, default=4, metavar="N", help="for each of the two; 4")
    parser.add_argument("--json", action="store_true", help="machine-readable")
    options = parser.parse_args()
    if options.rounds < 1:
        parser.error("it takes at least one round")
    has_routes = leave_the_hosts_network()
    with source_of(options.against) as old, tempfile.TemporaryDirectory(prefix="ringipam-") as name:
        directory = Path(name)
        os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
        os.environ["PYTHONPYCACHEPREFIX"] = str(directory / "bytecode")
        launch = daemon_options(directory, has_routes=has_routes)
        figures = measure({"old": old, "new": ROOT}, directory, launch, options.rounds)
    ratios = {key: round(figures["new"][key] / figures["old"][key], 3) for key in TITLES}
    if options.json:
        print(
            json.dumps({"old": options.against, "routes": has_routes, "figures": figures, "ratios": ratios}, indent=1)
        )
        return
    print("| | old | new | new / old |\n|---|---|---|---|")
    for key, title in TITLES.items():
        print(f"| {title} | {shown(figures['old'][key])} | {shown(figures['new'][key])} | {shown(ratios[key])} |")
    print(f"old is {options.against}")
    if not has_routes:
        print("the daemons ran without routes, as this process may not make a network namespace")


if __name__ == "__main__":
    main()
