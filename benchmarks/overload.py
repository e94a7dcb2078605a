"""Measures whether the overload ends by itself when many real hosts join at once.

    python -m benchmarks.overload [--hosts 40] [--newcomers 20] [--pause 120] [--runs 1] [--commit COMMIT]

Needs root, and a machine that is idle otherwise. The hosts are those of benchmarks/fleet.py, and all serve DNS. The
earlier ones join one by one, and then the newcomers all together. A host has joined once it has a lease.

The ring is at rest once all hosts know all names, and the daemons take next to no CPU time. After a pause, two hosts
crash. They must be noticed as fast as before the overload.
"""

import argparse
import compileall
import json
import os
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import chdir, suppress
from dataclasses import asdict, dataclass, fields
from functools import partial
from pathlib import Path

from benchmarks import fleet
from benchmarks.commits import source_of
from benchmarks.fleet import FOUNDERS, HOSTS_MAX, LOST, figure, time_until
from benchmarks.hosts import say

sys.path.insert(0, str(Path(__file__).parent.parent / "tests" / "hosts"))

from lab import Host, Lab

OPTIONS = fleet.OPTIONS + fleet.DNS
LIMIT_S = 180.0
"""The time for the joins, and again for the ring to come to rest."""
NAME = "host-"
"""The prefix of the name that each host leases."""
WINDOW_S = 5.0
RESTING_PERCENT = 0.5
"""The daemons rest if they take less than this part of a core on average, for `WINDOW_S`."""


@dataclass(slots=True)
class Overload:
    joined_s: float | None = figure(f"all newcomers have a lease after (s), within {LIMIT_S:.0f}")
    rest_s: float | None = figure(f"from the last join until the ring is at rest (s), within {LIMIT_S:.0f}")
    cpu_s: float = figure("CPU of an earlier host until then (s)")
    accused: int = figure("reports that a running host is unreachable")
    timed_out: int = figure("reports of a handshake that timed out")
    noticed_s: float | None = figure("after the pause, all know of a crash after (s)")


def has_leased_its_name(host: Host) -> bool:
    request = json.dumps({"id": f"{NAME}{host.number}", "timeout_s": 5})
    with suppress(OSError):
        return host.answers() and host.http("POST", "/v1/leases", request)[0] in (200, 201)
    return False


def knows_all_names(host: Host) -> bool:
    return fleet.names_with(host, NAME) == len(host.lab.hosts)


def time_until_rest(hosts: Sequence[Host]) -> float | None:
    begin = time.monotonic()
    if time_until((partial(knows_all_names, host) for host in hosts), LIMIT_S) is None:
        return None
    while (passed_s := time.monotonic() - begin) < LIMIT_S:
        with fleet.cpu_of(hosts) as spent:
            time.sleep(WINDOW_S)
            percent = 100 * spent() / WINDOW_S
        say(f"{passed_s:.0f} s after the last join, a daemon takes {percent:.2f} % of a core")
        if percent < RESTING_PERCENT:
            return passed_s
    return None


def overload(hosts: Sequence[Host], wanted: argparse.Namespace) -> Overload:
    earlier, newcomers = hosts[: wanted.hosts], hosts[wanted.hosts :]
    fleet.found(earlier[:FOUNDERS], OPTIONS)
    fleet.grow(earlier[FOUNDERS:], OPTIONS, batch=1)
    for host in earlier:
        fleet.wait(f"{host.name} has a lease", partial(has_leased_its_name, host))
    time.sleep(fleet.SETTLE_S)
    say(f"{len(newcomers)} hosts join at once")
    measured = Overload()
    with fleet.cpu_of(earlier) as spent:
        fleet.launch(newcomers, OPTIONS)
        measured.joined_s = time_until((partial(has_leased_its_name, host) for host in newcomers), LIMIT_S)
        if measured.joined_s is not None:
            measured.rest_s = time_until_rest(hosts)
        measured.cpu_s = spent()
    if measured.rest_s is not None:
        say(f"the ring is at rest; a pause of {wanted.pause:.0f} s")
        time.sleep(max(0.0, wanted.pause - WINDOW_S))  # the rest began with the last window
    measured.accused = fleet.accusations(hosts)
    measured.timed_out = fleet.timeouts(hosts)
    if measured.rest_s is not None:
        loss = fleet.Measured()
        fleet.lose(hosts, loss)
        measured.noticed_s = loss.noticed_s
    return measured


def measure(wanted: argparse.Namespace) -> Overload:
    with (
        source_of(wanted.commit) as source,
        chdir(source),  # daemons run the package in their working directory
        tempfile.TemporaryDirectory(prefix="ringipam-") as directory,
        Lab(Path(directory), wanted.hosts + wanted.newcomers, fleet.IPRANGE) as lab,
    ):
        compileall.compile_dir("ringipam", quiet=2)  # otherwise each daemon may do that
        return overload(lab.hosts, wanted)


def table(runs: Mapping[str, Overload]) -> Iterator[str]:
    yield f"| | {' | '.join(runs)} |"
    yield "|---" * (1 + len(runs)) + "|"
    for row in fields(Overload):
        cells = (fleet.cell(getattr(run, row.name)) for run in runs.values())
        yield f"| {row.metadata['title']} | {' | '.join(cells)} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--hosts", type=int, default=40, metavar="N", help="how many hosts are there before; 40")
    parser.add_argument("--newcomers", type=int, default=20, metavar="N", help="how many join at once; 20")
    parser.add_argument("--pause", type=float, default=120, metavar="S", help="from the rest until the crash; 120")
    parser.add_argument("--runs", type=int, default=1, metavar="N", help="how many fleets; 1")
    parser.add_argument("--commit", metavar="COMMIT", help="measure this commit instead of the working tree")
    parser.add_argument("--json", action="store_true", help="machine-readable")
    options = parser.parse_args()
    if options.hosts < FOUNDERS or options.newcomers < LOST or options.hosts + options.newcomers > HOSTS_MAX:
        parser.error(f"it takes at least {FOUNDERS} hosts and {LOST} newcomers, and at most {HOSTS_MAX} together")
    if options.runs < 1 or not options.pause >= 0:
        parser.error("it takes at least one run, and a pause cannot be negative")
    if os.geteuid():
        parser.error("network namespaces need root")
    fleet.clean_up_on_signals()
    runs: dict[str, Overload] = {}
    for number in range(1, options.runs + 1):
        if runs:  # the next fleet may fail
            say("\n".join(table(runs)))
        runs[f"run {number}"] = measure(options)
    if options.json:
        print(json.dumps({title: asdict(run) for title, run in runs.items()}, indent=1))
    else:
        print("\n".join(table(runs)))


if __name__ == "__main__":
    main()
