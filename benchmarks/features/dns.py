"""Measures the DNS server beside a dnsmasq that serves the same names.

    python -m benchmarks.features.dns [--names 1000] [--seconds 3] [--against COMMIT] [--json]

Needs root and dnsmasq. Both run in one network namespace, and a client in this process asks them in turns. A *cached*
question is one of a hundred that are repeated. An *uncached* one has a spelling that was not asked in the last second.
Latency is that of a client with one open question, the rate that of one with 32. Then one caller allocates addresses
while another process asks 2,000 times a second. With `--against`, the same happens afterwards with that commit.
"""

import argparse
import json
import os
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import chdir
from functools import partial
from itertools import cycle
from multiprocessing import get_context
from pathlib import Path

import dns.message

from benchmarks.commits import source_of
from benchmarks.figures import percentiles, shown
from benchmarks.hosts import say
from ringipam.kernel.namespaces import inside

sys.path.insert(0, str(Path(__file__).parents[2] / "tests" / "hosts"))

from daemons import until
from lab import Host, Lab

DOMAIN = "ringipam.internal"
SERVERS = {"ringipam": ("169.254.53.53", 53), "dnsmasq": ("127.0.0.1", 5353)}
OPEN = 32
REPEATED, SPELLINGS = 100, 30_000
LOAD_PER_S, ALLOCATIONS = 2_000, 500

Figures = dict[str, float]


def queries(names: int, count: int) -> list[bytes]:
    """Return so many different packets. Letter case tells those for one name apart."""

    def spelled(number: int) -> str:
        return "".join(letter.upper() if number >> at & 1 else letter for at, letter in enumerate("ringipaminternal"))

    domains = (spelled(number // names) for number in range(count))
    asked = (f"c{number % names}.{domain[:8]}.{domain[8:]}" for number, domain in enumerate(domains))
    return [dns.message.make_query(name, "A").to_wire() for name in asked]


def _client(host: Host, server: tuple[str, int]) -> socket.socket:
    client = inside(host.namespace, partial(socket.socket, type=socket.SOCK_DGRAM))
    client.connect(server)
    client.settimeout(5)
    return client


def _receive(client: socket.socket) -> None:
    if (answer := client.recv(512))[3] & 0x0F or answer[6:8] != b"\0\1":
        raise SystemExit(f"a wrong answer: {dns.message.from_wire(answer)}")


def measure(client: socket.socket, packets: Iterator[bytes], seconds: float) -> Figures:
    times, end = [], time.perf_counter() + seconds
    while (begin := time.perf_counter()) < end:
        client.send(next(packets))
        _receive(client)
        times.append((time.perf_counter() - begin) * 1e3)
    for _ in range(OPEN):
        client.send(next(packets))
    answered, end = 0, time.perf_counter() + seconds
    while time.perf_counter() < end:
        _receive(client)
        client.send(next(packets))
        answered += 1
    for _ in range(OPEN):
        _receive(client)
    found = percentiles(times)
    return {"answers a second": answered / seconds, "p50 (ms)": found["p50"], "p95 (ms)": found["p95"]}


def _load(host: Host, packets: Sequence[bytes]) -> None:
    """Ask at a steady rate, until this process is ended."""
    client, begin = _client(host, SERVERS["ringipam"]), time.monotonic()
    for number, packet in enumerate(cycle(packets)):
        time.sleep(max(0.0, begin + number / LOAD_PER_S - time.monotonic()))
        client.send(packet)


def allocations(host: Host, holder: str) -> float:
    times = []
    for number in range(ALLOCATIONS):
        begin = time.perf_counter()
        host.allocate(f"{holder}{number}")
        times.append((time.perf_counter() - begin) * 1e3)
        time.sleep(0.005)
    return percentiles(times)["p95"]


def run(host: Host, directory: Path, names: int, seconds: float) -> dict[str, Figures]:
    host.launch("--dns", "--docker-api", "none", "--docker-plugin", "none")
    say(f"{names} names")
    lines = (f"{host.allocate(f'c{number}').partition('/')[0]} c{number}.{DOMAIN}\n" for number in range(names))
    (directory / "hosts").write_text("".join(lines))
    until("all names are served", lambda: len(host.view("dns")["records"]) == names)
    options = "--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts", "--port=5353"
    command = *host.inside, "dnsmasq", *options, f"--addn-hosts={directory / 'hosts'}"
    cases = {"cached": queries(min(names, REPEATED), REPEATED), "uncached": queries(names, SPELLINGS)}
    found: dict[str, Figures] = {}
    with (directory / "log").open("w") as log, subprocess.Popen(command, stderr=log) as dnsmasq:
        try:
            until("dnsmasq has read the names", lambda: "names" in (directory / "log").read_text())
            for case, packets in cases.items():
                for name, server in SERVERS.items():
                    say(f"{name}, {case}")
                    with _client(host, server) as client:
                        found[f"{name}, {case}"] = measure(client, cycle(packets), seconds)
        finally:
            dnsmasq.kill()
    found["allocation"] = {"p95 (ms)": allocations(host, "quiet")}
    for case, packets in cases.items():
        load = get_context("fork").Process(target=_load, args=(host, packets))
        load.start()
        try:
            found[f"allocation, at {LOAD_PER_S:,} {case} questions a second"] = {"p95 (ms)": allocations(host, case)}
        finally:
            load.kill()
            load.join()
    return found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--names", type=int, default=1_000, metavar="N", help="1000")
    parser.add_argument("--seconds", type=float, default=3, metavar="S", help="for each figure; 3")
    parser.add_argument("--against", metavar="COMMIT", help="measure this commit too")
    parser.add_argument("--json", action="store_true", help="machine-readable")
    options = parser.parse_args()
    if not (0 < options.names <= 8_000 and options.seconds > 0) or os.geteuid():
        parser.error("it takes root, 1 to 8000 names, and some time")
    found: dict[str, Figures] = {}
    commits = [None, options.against] if options.against else [None]
    for commit in commits:
        with (
            source_of(commit) as source,
            chdir(source),  # the daemon runs the package in its working directory
            tempfile.TemporaryDirectory(prefix="ringipam-") as directory,
            Lab(Path(directory), 1) as lab,
        ):
            measured = run(lab.hosts[0], Path(directory), options.names, options.seconds)
        found |= {f"{commit}: {name}" if commit else name: figures for name, figures in measured.items()}
    if options.json:
        print(json.dumps(found, indent=1))
        return
    titles = "answers a second", "p50 (ms)", "p95 (ms)"
    print(f"| | {' | '.join(titles)} |\n|---|---|---|---|")
    for name, figures in found.items():
        print(f"| {name} | {' | '.join(shown(figures[title]) if title in figures else '' for title in titles)} |")


if __name__ == "__main__":
    main()
