"""Measures what routes cost while containers of many pools start all over a fleet of real daemons.

    python -m benchmarks.pools [--hosts 30] [--pools 40] [--networks] [--tunnels] [--against COMMIT] [--json]

Needs root: each host is a network namespace. Each host leases one address of each pool of /20, one lease every 0.1 s in
all. So the ring gets a new range with nearly every lease. Meanwhile a bystander leases and releases addresses that its
host owns. All this happens with `--routes off`, then with routes, and with `--against` with the routes of that commit.
Only the second run has networks, as they need routes and release 0.5.
"""

import argparse
import json
import os
import sys
import tempfile
import threading
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import chdir
from dataclasses import asdict, dataclass, fields
from functools import partial
from itertools import product
from pathlib import Path

from benchmarks.commits import source_of
from benchmarks.figures import percentiles, shown
from benchmarks.fleet import IPRANGE, WAIT_S, cpu_of, figure, is_ready, wait
from benchmarks.hosts import say
from ringipam.kernel.routes import METRIC, PROTOCOL

sys.path.insert(0, str(Path(__file__).parent.parent / "tests" / "hosts"))

from lab import Host, assert_no_address_twice, run
from tunnelling import TunnelHost, tunnel_lab

APART_S = 0.1
"""The time between two containers."""
ASK_S = 0.05
"""The time between two requests of the bystander."""
SETTLE_S = 12.0
"""The time for the hosts to finish their start."""
POOLS_MAX = 128


@dataclass(slots=True)
class Measured:
    cpu_s: float = figure("CPU of a host (s)")
    wait_ms: float = figure("the bystander's wait, p50 (ms)")
    wait_ms_p95: float = figure("p95 (ms)")
    ranges: float = figure("ranges in the ring")
    routes: float = figure("routes on a host")


def _start(hosts: Sequence[TunnelHost], options: Sequence[str]) -> None:
    first, *others = hosts
    first.launch("--init", "alone", *options)
    for host in others:
        host.launch(*options, first.endpoint, wait=False)
        wait(f"{host.name} is ready", partial(is_ready, host))


def _make_pools(host: Host, count: int, *, as_networks: bool) -> list[str]:
    subnets = {f"p{number}": f"10.{40 + number // 16}.{number % 16 * 16}.0/20" for number in range(count)}
    if as_networks:
        for name, subnet in subnets.items():
            status, text = host.http("PUT", f"/v1/networks/{name}", json.dumps({"subnet": subnet}))
            if status != 200:
                raise SystemExit(f"the network {name} was not made: {text}")
    else:
        plan = host.directory / "plan.toml"
        plan.write_text("".join(f'[pool.{name}]\ncidr = "{subnet}"\n' for name, subnet in subnets.items()))
        host.cli("apply", str(plan), "--yes")
    return list(subnets)


def _stand_by(host: Host, has_ended: threading.Event) -> list[float]:
    times: list[float] = []
    while not has_ended.wait(ASK_S):
        begin = time.perf_counter()
        host.allocate(holder := f"bystander-{len(times)}", WAIT_S)
        times.append((time.perf_counter() - begin) * 1e3)
        host.http("DELETE", f"/v1/leases/{holder}")
    return times


def _start_containers(hosts: Sequence[Host], pools: Sequence[str]) -> None:
    begin = time.monotonic()
    for number, (pool, host) in enumerate(product(pools, hosts)):
        time.sleep(max(0.0, begin + number * APART_S - time.monotonic()))
        status, text = host.http("POST", "/v1/leases", json.dumps({"id": pool, "pool": pool, "timeout_s": WAIT_S}))
        if status != 201:
            raise SystemExit(f"{host.name} has no address of {pool}: {text}")
        if number % 200 == 199:
            say(f"{number + 1} of {len(pools) * len(hosts)} containers")


def measure(commit: str | None, hosts: int, pools: int, options: Sequence[str], *, as_networks: bool) -> Measured:
    say(f"{hosts} hosts of {commit or 'the working tree'} with {' '.join(options)}")
    has_ended = threading.Event()
    with (
        source_of(commit) as source,
        chdir(source),  # daemons run the package in their working directory
        tempfile.TemporaryDirectory(prefix="ringipam-") as directory,
        tunnel_lab(Path(directory), hosts, IPRANGE) as lab,
        ThreadPoolExecutor(1) as thread,
    ):
        _start(lab.hosts, options)
        names = _make_pools(lab.hosts[0], pools, as_networks=as_networks)
        bystander = lab.hosts[-1]
        bystander.allocate("first", WAIT_S)
        time.sleep(SETTLE_S)
        with cpu_of(lab.hosts[:-1]) as spent:
            waits = thread.submit(_stand_by, bystander, has_ended)
            try:
                _start_containers(lab.hosts, names)
            finally:
                has_ended.set()
            time.sleep(1)
            cpu_s, times = spent(), percentiles(waits.result())
        assert_no_address_twice(lab.hosts)
        routes = run(*bystander.inside, "ip", "route", "show", "proto", str(PROTOCOL), "metric", str(METRIC))
        ranges = len(bystander.view("ring")["tokens"])
        return Measured(cpu_s, times["p50"], times["p95"], ranges, len(routes.splitlines()))


def table(columns: dict[str, Measured]) -> list[str]:
    """The figures of the first column are the measure for the others."""
    lines = [f"| | {' | '.join(columns)} |", "|---" * (1 + len(columns)) + "|"]
    for metric in fields(Measured):
        first, *others = values = [getattr(measured, metric.name) for measured in columns.values()]
        if isinstance(first, int):
            cells = [f"{value:,}" for value in values]
        else:
            cells = [shown(first), *(f"{shown(value)} ({value / first:.1f} ×)" for value in others)]
        lines.append(f"| {metric.metadata['title']} | {' | '.join(cells)} |")
    return lines


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--hosts", type=int, default=30, metavar="N", help="30")
    parser.add_argument("--pools", type=int, default=40, metavar="N", help="40")
    parser.add_argument("--networks", action="store_true", help="make networks instead of pools")
    parser.add_argument("--tunnels", action="store_true", help="let the routes lead into tunnels")
    parser.add_argument("--against", metavar="COMMIT", help="measure the direct routes of this commit too")
    parser.add_argument("--json", action="store_true", help="machine-readable")
    options = parser.parse_args()
    if not (2 <= options.hosts <= 250 and 1 <= options.pools <= POOLS_MAX):
        parser.error(f"it takes 2 to 250 hosts, and 1 to {POOLS_MAX} pools")
    if os.geteuid():
        parser.error("network namespaces need root")
    with source_of(options.against):  # a wrong commit is refused before the first run
        pass
    run_with = partial(measure, hosts=options.hosts, pools=options.pools, as_networks=options.networks)
    columns = {"`--routes off`": run_with(None, options=["--routes", "off"], as_networks=False)}
    routed = "--routes", "direct", *["--tunnels"] * options.tunnels
    columns["tunnels" if options.tunnels else "direct routes"] = run_with(None, options=routed)
    if options.against:
        columns[f"direct routes of {options.against}"] = run_with(
            options.against, options=routed[:2], as_networks=False
        )
    if options.json:
        print(json.dumps({title: asdict(measured) for title, measured in columns.items()}, indent=1))
    else:
        print("\n".join(table(columns)))


if __name__ == "__main__":
    main()
