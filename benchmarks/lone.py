"""Measures a lone request: one host, 10 allocations a second, each over a new connection, as container runtimes ask.

    python -m benchmarks.lone [--against COMMIT] [--requests N] [--warm-up N] [--json]

It takes three minutes. Between two requests a server sleeps and its caches go cold, so a request takes several times
as long as in a loop. The contenders are the working tree, the latest release, etcd, a bare server and host-local.

* "HTTP" is `POST /v1/leases`, and "Weave" is `POST /ip/ID`.
* etcd is asked through its JSON gateway. "etcd × 3" is the leader of three nodes, which a datastore needs to outlive a
  host. They share this machine's disk and have no network between them. Their CPU time is that of all three.
* "bare" only parses, appends, syncs and answers (rivals/bare.py). It is the limit for a durable server in Python.
* A request by HTTP counts from before `connect` until the answer is complete. A CNI ADD counts from exec to exit.
* Each contender has its own server, and gets one request in every tenth of a second. The order within that time is
  shuffled, so other load on the machine hits all alike.
* The CPU time is that of all threads of the server during the whole run, divided by the requests. So it includes what
  the server does at rest.
* The first two minutes do not count. Meanwhile the kernel makes the huge pages that Python asks for.
* If the disk stalls during the run, a daemon commits in its thread for the next minute (docs/design/node.md).
* host-local reads a file for each address in use. Its address is released after each ADD, so it is at its fastest.
* The daemons run on loopback, without routes and without container engines.
"""

import argparse
import gc
import json
import random
import socket
import sys
import tempfile
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from benchmarks import cni, lean
from benchmarks.commits import LATEST_RELEASE, source_of
from benchmarks.contender import cpu_s
from benchmarks.daemons import process, wait_for
from benchmarks.execs import execute
from benchmarks.figures import Figures, percentiles, shown
from benchmarks.load import Step
from benchmarks.rivals import bare, etcd, hostlocal
from benchmarks.worker import ROOT
from ringipam import Client

PERIOD_S = 0.1
PROGRESS = 100
"""A line of progress is printed after this many requests."""
APART = ("--routes", "off", "--watch", "none", "--docker-api", "none")
WAYS = ("HTTP", "Weave", "CNI")
ETCD_NODES = {"etcd": 1, "etcd × 3": 3}
RATIOS = (
    *((f"new {way}", f"old {way}") for way in WAYS),
    *(("new HTTP", rival) for rival in (*ETCD_NODES, "bare")),
    ("new CNI", "host-local"),
)


@dataclass(frozen=True, slots=True)
class Contender:
    allocate: Callable[[str], float]
    """Gets an address for a container, and returns how many milliseconds that took."""
    servers: tuple[int, ...] = ()
    """The processes whose CPU time is measured."""

    def cpu_s(self) -> float:
        return sum(map(cpu_s, self.servers))


def by_http(connect: Callable[[], socket.socket], encode: lean.Encode, must_hold: bytes, container: str) -> float:
    request = encode(Step("allocate", container))
    began = time.perf_counter()
    with connect() as sock:
        sock.sendall(request)
        received = lean.read_message(sock)
        took_ms = (time.perf_counter() - began) * 1e3
    if not received.startswith(b"HTTP/1.1 2") or must_hold not in received:
        raise SystemExit(f"an allocation failed: {received!r}")
    return took_ms


def weave_request(step: Step) -> bytes:
    return lean.bare("POST", f"/ip/{step.id}")


def by_cni(plugin: cni.Plugin, container: str, *, release: bool = False) -> float:
    took_ms, _ = execute(plugin, "ADD", container)
    if release:
        execute(plugin, "DEL", container)
    return took_ms


def start_etcd(stack: ExitStack, directory: Path, size: int) -> Contender:
    nodes = stack.enter_context(etcd.running(directory, size))
    to_leader = partial(lean.over_tcp, nodes[0].port)
    allocate = partial(by_http, to_leader, lean.etcd_request, b'"succeeded":true')
    return Contender(allocate, tuple(node.pid for node in nodes))


def start_bare(stack: ExitStack, directory: Path) -> Contender:
    pid = stack.enter_context(bare.running(directory))
    connect = partial(lean.over_unix, str(directory / "s"))
    return Contender(partial(by_http, connect, lean.ringipam_request, b'"address"'), (pid,))


def start(stack: ExitStack, directory: Path, old: Path) -> tuple[dict[str, Contender], dict[str, str]]:
    """Start the servers. Returns the contenders, and the reasons for those that cannot take part."""
    found, skipped = {}, {}
    sources = {"new": ROOT, "old": old}
    places = {(age, way): directory / f"{age}-{way.lower()}" for way in WAYS for age in sources}
    daemons = {key: stack.enter_context(process(at, *APART, source=sources[key[0]])) for key, at in places.items()}
    for (age, way), place in places.items():
        with Client(place / "s") as client:
            wait_for(client)
            client.prime()
        to_daemon = partial(lean.over_unix, str(place / "s"))
        if way == "HTTP":
            allocate = partial(by_http, to_daemon, lean.ringipam_request, b'"address"')
        elif way == "Weave":
            allocate = partial(by_http, to_daemon, weave_request, lean.HEAD_END + b"10.")
        else:
            allocate = partial(by_cni, cni.ringipam(place))
        found[f"{age} {way}"] = Contender(allocate, (daemons[age, way].pid,))
    for name, size in ETCD_NODES.items():
        if why := etcd.missing():
            skipped[name] = why
        else:
            found[name] = start_etcd(stack, directory / f"etcd-{size}", size)
    found["bare"] = start_bare(stack, directory / "bare")
    if why := hostlocal.missing():
        skipped["host-local"] = why
    else:
        found["host-local"] = Contender(partial(by_cni, cni.host_local(directory, 0), release=True))
    return found, skipped


def take_turns(contenders: Mapping[str, Contender], numbers: range) -> dict[str, list[float]]:
    """Ask each contender once in every period. Returns the times by contender."""
    times: dict[str, list[float]] = {name: [] for name in contenders}
    names, shuffle = list(contenders), random.Random(0).shuffle
    due_s = time.perf_counter()
    for done, number in enumerate(numbers, 1):
        shuffle(names)
        for name in names:
            # A slow answer delays the later requests. Catching up would make them warm.
            due_s = max(due_s + PERIOD_S / len(names), time.perf_counter())
            time.sleep(max(0.0, due_s - time.perf_counter()))
            times[name].append(contenders[name].allocate(f"{number:064x}"))
        if done % PROGRESS == 0 or done == len(numbers):
            print(f"{done} of {len(numbers)} requests", file=sys.stderr, flush=True)
    return times


def measure(contenders: Mapping[str, Contender], warm_up: int, requests: int) -> dict[str, Figures]:
    print(f"warming up for {warm_up * PERIOD_S:.0f} s", file=sys.stderr, flush=True)
    take_turns(contenders, range(warm_up))
    print(f"measuring for {requests * PERIOD_S:.0f} s", file=sys.stderr, flush=True)
    before_s = {name: contender.cpu_s() for name, contender in contenders.items()}
    times = take_turns(contenders, range(warm_up, warm_up + requests))
    figures = {}
    for name, contender in contenders.items():
        figures[name] = {f"{rank}_ms": value for rank, value in percentiles(times[name]).items()}
        if contender.servers:
            figures[name]["cpu_ms"] = round((contender.cpu_s() - before_s[name]) / requests * 1e3, 3)
    return figures


def ratios_of(figures: Mapping[str, Figures]) -> dict[str, Figures]:
    ratios: dict[str, Figures] = {}
    for contender, rival in RATIOS:
        if rival in figures:
            ours, theirs = figures[contender], figures[rival]
            ratios[f"{contender} / {rival}"] = {key: round(ours[key] / value, 3) for key, value in theirs.items()}
    return ratios


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--against", default=LATEST_RELEASE, metavar="COMMIT", help="the old code; the latest release")
    parser.add_argument("--requests", type=int, default=600, metavar="N", help="for each contender; 600")
    parser.add_argument("--warm-up", type=int, default=1200, metavar="N", help="requests that do not count; 1200")
    parser.add_argument("--json", action="store_true", help="machine-readable")
    options = parser.parse_args()
    if options.requests < 1 or options.warm_up < 0:
        parser.error("it takes at least one request, and no negative warm-up")
    with ExitStack() as stack:
        old = stack.enter_context(source_of(options.against))
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="ringipam-")))
        print("starting the servers", file=sys.stderr, flush=True)
        contenders, skipped = start(stack, directory, old)
        gc.disable()  # the time of a collection would be attributed to a server
        figures = measure(contenders, options.warm_up, options.requests)
    ratios = ratios_of(figures)
    versions = {"old": options.against}
    if "etcd" in figures:
        versions["etcd"] = etcd.version()
    if options.json:
        print(json.dumps({"versions": versions, "figures": figures, "ratios": ratios, "skipped": skipped}, indent=1))
        return
    print("| | p50 ms | p95 ms | p99 ms | server's CPU ms |\n|---|---|---|---|---|")
    for name, row in (figures | ratios).items():
        cells = (shown(row[key]) if key in row else "" for key in ("p50_ms", "p95_ms", "p99_ms", "cpu_ms"))
        print(f"| {name} | {' | '.join(cells)} |")
    for name, version in versions.items():
        print(f"{name} is {version}")
    for name, why in skipped.items():
        print(f"without {name}: {why}")


if __name__ == "__main__":
    main()
