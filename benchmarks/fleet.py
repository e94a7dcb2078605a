"""Measures a fleet of real daemons that join one by one, lease addresses, rest, and lose two hosts.

    python -m benchmarks.fleet [--hosts 40] [--batch 1] [--dns] [--leases 200] [--seconds 30] [--against COMMIT]
    python -m benchmarks.fleet --hosts 100 --dns --serf [--only-rest]

Needs root: each host is a network namespace with a daemon that keeps routes, and all are connected to one switch. Three
hosts found the ring, and each further one is started when an earlier one is ready. CPU time is taken from the kernel.
With `--against`, the same happens afterwards with the daemons of that commit, as two fleets at once would slow each
other down.

With `--serf`, encrypted Serf agents first rest on the same hosts. The time of a process leaves out what the kernel does
for it in the background, such as keep-alives. So the whole machine is measured too, which must be idle otherwise.

With `--dns`, all hosts serve DNS, and each lease has a name of its own. benchmarks/overload.py measures many hosts that
join at once.
"""

import argparse
import compileall
import json
import os
import re
import shutil
import signal
import sys
import tempfile
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import chdir, contextmanager, suppress
from dataclasses import asdict, dataclass, field, fields
from functools import partial
from pathlib import Path
from statistics import fmean, median
from typing import Any

from benchmarks import serf
from benchmarks.commits import source_of
from benchmarks.contender import cpu_s, machine_cpu_s, resident_bytes
from benchmarks.daemons import fill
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
CALM_S = 50.0
"""The further time before a rest is measured, in which hosts tell their new figures. At most twice the rest."""
PARTS = 3
"""The progress shows so many parts of a rest. If their figures fall, earlier work was not over."""
CALLS = 500
"""The allocations of the caller that goes from host to host."""
PERIOD_S = 0.1
"""The time between two allocations of the steady caller."""
DNS = ("--dns", "--dns-upstream", "127.0.0.1:5353")
"""Nothing asks for outside names, so the upstream server is a closed port of the host's own namespace."""
NAMES_S = 40.0
"""The time that the names of the leases have to reach all hosts."""
TIMED_OUT = re.compile(r"handshake took longer|no answer within|sent nothing for|no greeting")
"""How a daemon logs that a connection, its TLS handshake or its greeting took too long."""


def figure(title: str) -> Any:
    """A figure is None if it was not measured, or not reached."""
    return field(default=None, metadata={"title": title})


@dataclass(slots=True)
class Measured:
    ready_s: float = figure("a new host is ready after, median (s)")
    ready_s_max: float = figure("the slowest (s)")
    join_cpu_s: float = figure("CPU of a host for all joins (s)")
    join_accused: float = figure("reports that a running host is unreachable, during the joins")
    join_timed_out: float = figure("reports of a handshake that timed out, during the joins")
    leases_per_s: float = figure("leases a second, one host after the other")
    names_s: float | None = figure("then all hosts are seen to have the last name after (s); only with --dns")
    names: float = figure("names of these leases that the last host knows; only with --dns")
    leases_cpu_s: float = figure("CPU of a host for the leases (s)")
    ranges: float = figure("ranges in the ring")
    routes: float = figure("routes on a host, at most")
    rest_percent: float = figure("CPU of a host at rest (% of a core)")
    serf_percent: float = figure("CPU of a Serf agent at rest (% of a core)")
    serf_ratio: float = figure("a host at rest ÷ a Serf agent")
    machine_percent: float = figure("CPU of the whole machine at rest, for each host (% of a core)")
    serf_machine_percent: float = figure("the same with Serf agents")
    memory_mb: float = figure("memory of a daemon, at most (MB)")
    wait_ms: float = figure("wait of a caller that goes from host to host, p95 (ms)")
    steady_ms: float = figure("wait of a caller with ten allocations a second on one host, p95 (ms)")
    accused: float = figure("reports that a running host is unreachable")
    timed_out: float = figure("reports of a handshake that timed out")
    noticed_s: float = figure("all know that two hosts are lost after (s)")
    blocks: float = figure("blocks of a /16 that were leased at the end, of 1")


def time_until(conditions: Iterable[Callable[[], bool]], limit_s: float) -> float | None:
    """Wait for one condition after the other. Returns how long that took, or None if it takes longer than the limit."""
    begin = time.monotonic()
    for condition in conditions:
        while not condition():
            if time.monotonic() > begin + limit_s:
                return None
            time.sleep(ASK_S)
    return time.monotonic() - begin


def wait(what: str, condition: Callable[[], bool]) -> None:
    if time_until([condition], WAIT_S) is None:
        raise SystemExit(f"not within {WAIT_S:.0f} s: {what}")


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


def found(founders: Sequence[Host], options: Sequence[str]) -> None:
    seeds = f"seed={','.join(host.name for host in founders)}"
    for host in founders:
        host.launch(*options, "--init", seeds, *(other.endpoint for other in founders if other is not host))
    founders[0].cli("prime")
    for host in founders:
        wait(f"{host.name} is ready", partial(is_ready, host))
    founders[0].lab.ranges = ()


def launch(hosts: Sequence[Host], options: Sequence[str]) -> None:
    for host in hosts:
        host.launch(*options, *(founder.endpoint for founder in host.lab.hosts[:FOUNDERS]), wait=False)


def grow(newcomers: Sequence[Host], options: Sequence[str], batch: int) -> list[float]:
    """Start the next host whenever fewer than `batch` are getting ready. Returns the time until each was ready."""
    times: list[float] = []
    starting: deque[tuple[Host, float]] = deque()
    waiting = deque(newcomers)
    while waiting or starting:
        while waiting and len(starting) < batch:
            launch([waiting[0]], options)
            starting.append((waiting.popleft(), time.monotonic()))
        host, begin = starting.popleft()
        wait(f"{host.name} is ready", partial(is_ready, host))
        times.append(time.monotonic() - begin)
        if host.number % 10 == 0:
            say(f"{host.name} is ready after {times[-1]:.1f} s")
    return times


def join(hosts: Sequence[Host], options: Sequence[str], batch: int, measured: Measured) -> None:
    found(hosts[:FOUNDERS], options)
    with cpu_of(hosts[:FOUNDERS]) as spent:
        times = grow(hosts[FOUNDERS:], options, batch)
        time.sleep(SETTLE_S)
        measured.join_cpu_s = spent()
    measured.ready_s, measured.ready_s_max = median(times), max(times)
    measured.join_accused = accusations(hosts)
    measured.join_timed_out = timeouts(hosts)
    say(f"{measured.join_accused} reports of unreachable hosts, and {measured.join_timed_out} of slow handshakes")


def names_with(host: Host, part: str) -> int:
    """Return how many names with this part a host knows, or 0 if it does not answer."""
    with suppress(OSError):
        status, text = host.http("GET", f"/v1/dns?text={part}")
        return len(json.loads(text)["records"]) if status == 200 else 0
    return 0


def knows_name(host: Host, name: str) -> bool:
    return names_with(host, name) > 0


def accusations(hosts: Sequence[Host]) -> int:
    return sum(host.log.count("cannot be reached") for host in hosts)


def timeouts(hosts: Sequence[Host]) -> int:
    """A daemon leaves out repeated warnings, so more handshakes may have timed out than it reports."""
    return sum(len(TIMED_OUT.findall(host.log)) for host in hosts)


def lease(hosts: Sequence[Host], leases: int, measured: Measured, *, has_dns: bool) -> None:
    """One host after the other gets all its leases from many callers, which is the quickest way."""
    with cpu_of(hosts) as spent:
        begin = time.monotonic()
        for host in hosts:
            fill(host.socket, leases, f"{host.name}-c")
            if host.number % 20 == 0 or host is hosts[-1]:
                say(f"{host.number} hosts have {leases} leases each")
        measured.leases_per_s = leases * len(hosts) / (time.monotonic() - begin)
        say(f"that was {measured.leases_per_s:.0f} leases a second")
        if has_dns:
            last = f"{hosts[-1].name}-c-{leases - 1}"
            measured.names_s = time_until((partial(knows_name, host, last) for host in hosts), NAMES_S)
        time.sleep(SETTLE_S)
        measured.leases_cpu_s = spent()
    if has_dns:
        measured.names = names_with(hosts[-1], "-c-")


def cost_of_rest(processes: Sequence[int], seconds: float) -> tuple[float, float]:
    """Return the CPU of an average process, and that of the machine for each process, in per cent of a core."""
    say(f"{seconds:.0f} s of rest")
    percent = 100 / seconds / len(processes)
    before_s = sum(map(cpu_s, processes))
    machine_before_s = machine_cpu_s()
    for _ in range(PARTS):
        part_s = sum(map(cpu_s, processes))
        time.sleep(seconds / PARTS)
        part_s = sum(map(cpu_s, processes)) - part_s
        say(f"in a part of it, a process takes {part_s * PARTS * percent:.3f} % of a core")
    machine_s = machine_cpu_s() - machine_before_s
    own_s = sum(map(cpu_s, processes)) - before_s
    return own_s * percent, machine_s * percent


def rest_with_serf(hosts: Sequence[Host], seconds: float, measured: Measured) -> None:
    say(f"{len(hosts)} Serf agents start")
    with serf.agents(hosts, hosts[:FOUNDERS]) as processes:
        for host in hosts:
            wait(f"Serf on {host.name} knows all others", partial(serf.knows_all, host))
        time.sleep(min(2 * seconds, 2 * SETTLE_S))
        measured.serf_percent, measured.serf_machine_percent = cost_of_rest(processes, seconds)


def rest(hosts: Sequence[Host], seconds: float, measured: Measured) -> None:
    say("the hosts become calm")
    time.sleep(min(2 * seconds, CALM_S))
    measured.rest_percent, measured.machine_percent = cost_of_rest(list(map(pid, hosts)), seconds)
    if measured.serf_percent:
        measured.serf_ratio = measured.rest_percent / measured.serf_percent
    measured.accused = accusations(hosts)
    measured.timed_out = timeouts(hosts)
    measured.ranges = len(hosts[0].view("ring")["tokens"])
    routes = (run(*host.inside, "ip", "route", "show", "proto", str(PROTOCOL)) for host in hosts)
    measured.routes = max(len(text.splitlines()) for text in routes)


def call_steadily(host: Host, seconds: float, measured: Measured) -> None:
    say(f"{seconds:.0f} s of ten allocations a second")
    host.allocate("steady", WAIT_S)  # the first allocation may have to ask for space
    times = []
    for number in range(max(1, round(seconds / PERIOD_S))):
        begin = time.perf_counter()
        host.allocate(f"steady-{number}", WAIT_S)
        took_s = time.perf_counter() - begin
        times.append(took_s * 1e3)
        time.sleep(max(0.0, PERIOD_S - took_s))
    measured.steady_ms = percentiles(times)["p95"]
    say(f"their p95 is {measured.steady_ms:.1f} ms; {accusations(host.lab.hosts)} reports of unreachable hosts so far")


def call(hosts: Sequence[Host], measured: Measured) -> None:
    times = []
    for number in range(CALLS):
        begin = time.perf_counter()
        hosts[number % len(hosts)].allocate(f"call-{number}", WAIT_S)
        times.append((time.perf_counter() - begin) * 1e3)
    measured.wait_ms = percentiles(times)["p95"]
    measured.memory_mb = max(resident_bytes(pid(host)) for host in hosts) / 1e6
    measured.accused = accusations(hosts)
    measured.timed_out = timeouts(hosts)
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


def measure(commit: str | None, wanted: argparse.Namespace) -> Measured:
    say(f"{wanted.hosts} hosts of {commit or 'the working tree'}")
    options = OPTIONS + DNS if wanted.dns else OPTIONS
    with (
        source_of(commit) as source,
        chdir(source),  # daemons run the package in their working directory
        tempfile.TemporaryDirectory(prefix="ringipam-") as directory,
        Lab(Path(directory), wanted.hosts, IPRANGE) as lab,
    ):
        compileall.compile_dir("ringipam", quiet=2)  # otherwise each daemon may do that
        measured = Measured()
        if wanted.serf:
            rest_with_serf(lab.hosts, wanted.seconds, measured)
        join(lab.hosts, options, wanted.batch, measured)
        if wanted.leases:
            lease(lab.hosts, wanted.leases, measured, has_dns=wanted.dns)
        rest(lab.hosts, wanted.seconds, measured)
        if wanted.only_rest:
            return measured
        call_steadily(lab.hosts[wanted.hosts // 2], wanted.seconds, measured)
        call(lab.hosts, measured)
        lose(lab.hosts, measured)
        return measured


def cell(value: float | None) -> str:
    if value is None:
        return "none"
    return str(value) if isinstance(value, int) else shown(value)


def table(columns: Mapping[str, Measured], *, has_ratio: bool = False) -> Iterator[str]:
    """The ratio is that of the median of all other columns to the last one."""
    titles = [*columns, "ratio"] if has_ratio else [*columns]
    yield f"| | {' | '.join(titles)} |"
    yield "|---" * (1 + len(titles)) + "|"
    for row in fields(next(iter(columns.values()))):
        values = [getattr(measured, row.name) for measured in columns.values()]
        if set(values) == {None}:
            continue
        cells = list(map(cell, values))
        if has_ratio:
            *runs, other = values
            cells.append(f"{median(runs) / other:.2f}" if other and None not in runs else "")
        yield f"| {row.metadata['title']} | {' | '.join(cells)} |"


def _end(number: int, _frame: object) -> None:
    """Unlike the signal itself, this ends the daemons and removes the hosts."""
    signal.signal(number, signal.SIG_IGN)  # `timeout` sends it twice
    raise SystemExit(f"ended by {signal.Signals(number).name}")


def clean_up_on_signals() -> None:
    for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, _end)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--hosts", type=int, default=40, metavar="N", help="how many hosts there are in the end; 40")
    parser.add_argument("--leases", type=int, default=200, metavar="N", help="on each host; 200")
    parser.add_argument("--seconds", type=float, default=30, metavar="S", help="of rest, and of steady calls; 30")
    parser.add_argument("--batch", type=int, default=1, metavar="N", help="how many hosts start at a time; 1")
    parser.add_argument("--dns", action="store_true", help="all hosts serve DNS")
    parser.add_argument("--serf", action="store_true", help="compare the CPU at rest with that of Serf agents")
    parser.add_argument("--only-rest", action="store_true", help="end after the rest")
    parser.add_argument("--runs", type=int, default=1, metavar="N", help="how many fleets, apart from --against; 1")
    parser.add_argument("--commit", metavar="COMMIT", help="measure this commit instead of the working tree")
    parser.add_argument("--against", metavar="COMMIT", help="measure this commit too")
    parser.add_argument("--json", action="store_true", help="machine-readable")
    options = parser.parse_args()
    if not FOUNDERS + LOST <= options.hosts <= HOSTS_MAX or options.leases < 0 or not options.seconds > 0:
        parser.error(f"it takes {FOUNDERS + LOST} to {HOSTS_MAX} hosts, and some time of rest")
    if options.batch < 1 or options.runs < 1:
        parser.error("it takes at least one run, and a batch has at least one host")
    if options.serf and not shutil.which(serf.PROGRAM):
        parser.error("--serf needs the program serf: apt install serf")
    if os.geteuid():
        parser.error("network namespaces need root")
    clean_up_on_signals()
    title = options.commit or "working tree"
    commits = {f"{title}, run {index + 1}" if index else title: options.commit for index in range(options.runs)}
    if options.against:
        commits[options.against] = options.against
    with source_of(options.against):  # a wrong commit is refused before the first run
        pass
    columns: dict[str, Measured] = {}
    for title, commit in commits.items():
        if columns:  # the next fleet may fail
            say("\n".join(table(columns)))
        columns[title] = measure(commit, options)
    if options.json:
        print(json.dumps({title: asdict(measured) for title, measured in columns.items()}, indent=1))
    else:
        print("\n".join(table(columns, has_ratio=len(columns) > options.runs)))


if __name__ == "__main__":
    main()
