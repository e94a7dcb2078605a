"""Measures a fleet of real daemons that join one by one, lease addresses, rest, and lose two hosts.

    python -m benchmarks.fleet [--hosts 40] [--leases 200] [--seconds 30] [--against COMMIT] [--json]

Needs root: each host is a network namespace with a daemon that keeps routes, and all are connected to one switch. Three
hosts found the ring, and each further one is started when the one before it is ready. CPU time is taken from the
kernel. With `--against`, the same happens afterwards with the daemons of that commit, as two fleets at once would slow
each other down.
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import chdir, contextmanager, suppress
from dataclasses import asdict, dataclass, field, fields
from functools import partial
from pathlib import Path
from statistics import fmean, median

from benchmarks.commits import source_of
from benchmarks.contender import cpu_s, resident_bytes
from benchmarks.figures import percentiles, shown
from benchmarks.hosts import pid, say
from ringipam.kernel.routes import PROTOCOL

sys.path.insert(0, str(Path(__file__).parent.parent / "tests" / "hosts"))

from lab import Host, Lab, assert_no_address_twice, run

IPRANGE = "10.32.0.0/12"
FOUNDERS = 3
HOSTS_MAX = 250
LOST = 2
OPTIONS = ("--routes", "direct", "--docker-api", "none", "--docker-plugin", "none")
WAIT_S = 120.0
"""A host that is not ready after this time ends the benchmark."""
ASK_S = 0.1
"""The time between two questions, as each costs a daemon time."""
SETTLE_S = 10.0
"""The time after each phase in which its last messages are sent. It counts as a part of the phase."""
CALLS = 500
"""The allocations of the caller that goes from host to host."""


def figure(title: str) -> float:
    return field(default=0, metadata={"title": title})


@dataclass(slots=True)
class Measured:
    ready_s: float = figure("a new host is ready after, median (s)")
    ready_s_max: float = figure("the slowest (s)")
    join_cpu_s: float = figure("CPU of a host for all joins (s)")
    leases_cpu_s: float = figure("CPU of a host for the leases (s)")
    ranges: float = figure("ranges in the ring")
    routes: float = figure("routes on a host, at most")
    rest_percent: float = figure("CPU of a host at rest (% of a core)")
    memory_mb: float = figure("memory of a daemon, at most (MB)")
    wait_ms: float = figure("wait of a caller that goes from host to host, p95 (ms)")
    accused: float = figure("reports that a running host is unreachable")
    noticed_s: float = figure("all know that two hosts are lost after (s)")
    blocks: float = figure("blocks of a /16 that were leased at the end, of 1")


def wait(what: str, condition: Callable[[], bool]) -> None:
    end = time.monotonic() + WAIT_S
    while not condition():
        if time.monotonic() > end:
            raise SystemExit(f"not within {WAIT_S:.0f} s: {what}")
        time.sleep(ASK_S)


def is_ready(host: Host) -> bool:
    with suppress(OSError):
        return bool(host.answers() and host.http("GET", "/readyz")[0] == 200)
    return False


def _has_logged(host: Host, since: int, texts: Sequence[str]) -> bool:
    log = host.log[since:]
    return all(text in log for text in texts)


@contextmanager
def cpu_of(hosts: Sequence[Host]) -> Iterator[Callable[[], float]]:
    """Yields a function that returns the CPU time of an average host since the start of the block."""
    before = [cpu_s(pid(host)) for host in hosts]
    yield lambda: fmean(cpu_s(pid(host)) - then for host, then in zip(hosts, before, strict=True))


def found(founders: Sequence[Host]) -> None:
    seeds = f"seed={','.join(host.name for host in founders)}"
    for host in founders:
        host.launch(*OPTIONS, "--init", seeds, *(other.endpoint for other in founders if other is not host))
    founders[0].cli("prime")
    for host in founders:
        wait(f"{host.name} is ready", partial(is_ready, host))


def join(lab: Lab, measured: Measured) -> None:
    founders, times = lab.hosts[:FOUNDERS], []
    found(founders)
    lab.ranges = ()
    with cpu_of(founders) as spent:
        for host in lab.hosts[FOUNDERS:]:
            begin = time.monotonic()
            host.launch(*OPTIONS, *(founder.endpoint for founder in founders), wait=False)
            wait(f"{host.name} is ready", partial(is_ready, host))
            times.append(time.monotonic() - begin)
            if host.number % 10 == 0:
                say(f"{host.name} is ready after {times[-1]:.1f} s")
        time.sleep(SETTLE_S)
        measured.join_cpu_s = spent()
    measured.ready_s, measured.ready_s_max = median(times), max(times)


def lease(hosts: Sequence[Host], leases: int, measured: Measured) -> None:
    """The hosts take turns, as containers start all over a cluster."""
    say(f"{leases} leases on each host")
    with cpu_of(hosts) as spent:
        for number in range(leases):
            for host in hosts:
                host.allocate(f"c{number}", WAIT_S)
        time.sleep(SETTLE_S)
        measured.leases_cpu_s = spent()


def rest(hosts: Sequence[Host], seconds: float, measured: Measured) -> None:
    say(f"{seconds:.0f} s of rest")
    with cpu_of(hosts) as spent:
        time.sleep(seconds)
        measured.rest_percent = spent() / seconds * 100
    measured.ranges = len(hosts[0].view("ring")["tokens"])
    routes = (run(*host.inside, "ip", "route", "show", "proto", str(PROTOCOL)) for host in hosts)
    measured.routes = max(len(text.splitlines()) for text in routes)


def call(hosts: Sequence[Host], measured: Measured) -> None:
    times = []
    for number in range(CALLS):
        begin = time.perf_counter()
        hosts[number % len(hosts)].allocate(f"call-{number}", WAIT_S)
        times.append((time.perf_counter() - begin) * 1e3)
    measured.wait_ms = percentiles(times)["p95"]
    measured.memory_mb = max(resident_bytes(pid(host)) for host in hosts) / 1e6
    measured.accused = sum(host.log.count("cannot be reached") for host in hosts)
    assert_no_address_twice(hosts)


def lose(hosts: Sequence[Host], measured: Measured) -> None:
    say(f"{LOST} hosts are lost")
    begin, before = time.monotonic(), {host.name: len(host.log) for host in hosts}
    for host in hosts[-LOST:]:
        host.cut()
        host.stop(signal.SIGKILL)
    texts = [f"{host.name} cannot be reached" for host in hosts[-LOST:]]
    for host in hosts[:-LOST]:
        wait(f"{host.name} notices", partial(_has_logged, host, before[host.name], texts))
    measured.noticed_s = time.monotonic() - begin
    block = json.dumps({"id": "block", "block": 16, "timeout_s": 30})
    measured.blocks = int(hosts[-LOST - 1].http("POST", "/v1/leases", block)[0] == 201)


def measure(commit: str | None, hosts: int, leases: int, seconds: float) -> Measured:
    say(f"{hosts} hosts of {commit or 'the working tree'}")
    measured = Measured()
    with (
        source_of(commit) as source,
        chdir(source),  # daemons run the package in their working directory
        tempfile.TemporaryDirectory(prefix="ringipam-") as directory,
        Lab(Path(directory), hosts, IPRANGE) as lab,
    ):
        join(lab, measured)
        lease(lab.hosts, leases, measured)
        rest(lab.hosts, seconds, measured)
        call(lab.hosts, measured)
        lose(lab.hosts, measured)
    return measured


def table(columns: dict[str, Measured]) -> Iterator[str]:
    has_ratio = len(columns) == 2
    yield f"| | {' | '.join([*columns, *['ratio'] * has_ratio])} |"
    yield "|---" * (1 + len(columns) + has_ratio) + "|"
    for one in fields(Measured):
        values = [getattr(measured, one.name) for measured in columns.values()]
        cells = [str(value) if isinstance(value, int) else shown(value) for value in values]
        if has_ratio:
            cells.append(f"{values[0] / values[1]:.2f}" if values[1] else "")
        yield f"| {one.metadata['title']} | {' | '.join(cells)} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--hosts", type=int, default=40, metavar="N", help="how many hosts there are in the end; 40")
    parser.add_argument("--leases", type=int, default=200, metavar="N", help="on each host; 200")
    parser.add_argument("--seconds", type=float, default=30, metavar="S", help="how long the hosts rest; 30")
    parser.add_argument("--against", metavar="COMMIT", help="measure this commit too")
    parser.add_argument("--json", action="store_true", help="machine-readable")
    options = parser.parse_args()
    if not FOUNDERS + LOST < options.hosts <= HOSTS_MAX or options.leases < 0 or not options.seconds > 0:
        parser.error(f"it takes {FOUNDERS + LOST + 1} to {HOSTS_MAX} hosts, and some time of rest")
    if os.geteuid():
        parser.error("network namespaces need root")
    commits = {"working tree": None} | ({options.against: options.against} if options.against else {})
    with source_of(options.against):  # a wrong commit is refused before the first run
        pass
    columns = {
        title: measure(commit, options.hosts, options.leases, options.seconds) for title, commit in commits.items()
    }
    if options.json:
        print(json.dumps({title: asdict(measured) for title, measured in columns.items()}, indent=1))
    else:
        print("\n".join(table(columns)))


if __name__ == "__main__":
    main()
