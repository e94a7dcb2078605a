"""Compares a packet and a guest's start with those of an earlier commit, by the number of networks.

    python -m benchmarks.zones COMMIT [--networks 0 1000] [--guests 100] [--rounds 300] [--json]

Needs root and `nft`. The working tree and the commit each get a ring of two hosts, with their own daemons and clients.
The rings take turns in a random order. The figures are medians, and each ratio is computed for every round.

A packet goes to a guest on the other host, from a guest or from the host. The guests are in the first network, if there
is one. The kernel delivers a packet within the call that sends it. A *first* packet is never answered, so it meets all
rules of the filter. A guest's start is `allocate` and `connect_guest`.
"""

import argparse
import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from contextlib import ExitStack, chdir
from dataclasses import asdict
from functools import partial
from itertools import count
from pathlib import Path
from random import sample
from statistics import median

from benchmarks.commits import source_of
from benchmarks.features.guests import new_namespace
from benchmarks.features.networks import RANGE, WAIT_S, connected, packet_us, reaches
from benchmarks.figures import Spread, shown
from ringipam.kernel.namespaces import inside
from ringipam.model.plan import POOLS_MAX

sys.path.insert(0, str(Path(__file__).parents[1] / "tests" / "hosts"))

from daemons import until
from lab import Lab, run

CLIENT = """
import json, sys, time
from ringipam import Client

with Client(sys.argv[1], timeout=120) as client:
    for line in sys.stdin:
        namespace, pool = json.loads(line)
        began = time.perf_counter()
        lease = client.allocate(namespace, pool=pool)
        client.connect_guest(lease, netns=namespace)
        print(json.dumps([str(lease.address), 1000 * (time.perf_counter() - began)]), flush=True)
"""
"""Connects each namespace of its input with the code of its working directory."""
START = "a guest's start (ms)"
Flow = tuple[socket.socket, socket.socket]
Row = tuple[float, float, Spread]
"""The working tree's figure, the commit's, and their ratio."""


class Ring:
    def __init__(self, commit: str | None, directory: Path, stack: ExitStack) -> None:
        directory.mkdir()
        self._stack = stack
        self._ports = count(7007)
        self._pool = ""
        self._source = stack.enter_context(source_of(commit))
        lab = stack.enter_context(Lab(directory, 2, RANGE))
        self._hosts = lab.hosts
        for host in lab.hosts:
            host.is_forked = False  # a fork would run the code of the working tree
        with chdir(self._source):
            lab.launch_all("--docker-api", "none", "--docker-plugin", "none", "--init", "seed=h1,h2")
            commands = ([*host.inside, sys.executable, "-c", CLIENT, str(host.socket)] for host in lab.hosts)
            self._clients = [
                stack.enter_context(subprocess.Popen(command, stdin=-1, stdout=-1, text=True)) for command in commands
            ]

    def grow_to(self, networks: int) -> None:
        if not networks:
            return
        plan = self._hosts[0].directory / "plan.toml"
        plan.write_text("".join(map(_network, range(networks))))
        with chdir(self._source):
            self._hosts[0].cli("apply", str(plan), "--yes")
        for host in self._hosts:
            listing = partial(run, *host.inside, "nft", "list", "sets")
            until(f"{host.name} filters all", lambda listing=listing: _prefix(networks - 1) in listing(), WAIT_S)
        self._pool = "n0"

    def start_guest(self, place: int) -> tuple[str, str, float]:
        """Return its namespace, its address, and the milliseconds that it has waited."""
        client, namespace = self._clients[place], new_namespace(self._hosts[place])
        assert client.stdout is not None
        print(json.dumps([namespace, self._pool]), file=client.stdin, flush=True)
        address, waited_ms = json.loads(client.stdout.readline())
        return namespace, address, waited_ms

    def start_ms(self) -> float:
        return self.start_guest(0)[2]

    def flows(self) -> dict[str, Flow]:
        *far, _ = self.start_guest(1)
        *near, _ = self.start_guest(0)
        host = self._hosts[0]
        flows = {}
        for sender, (namespace, address) in ("a guest", near), ("a host", (host.namespace, host.address)):
            until(f"{sender} reaches the other host's guest", partial(reaches, namespace, far[1]), WAIT_S)
            flows[f"a first packet of {sender} (µs)"] = self._flow((namespace, address), far)
            later = flows[f"a later packet of {sender} (µs)"] = self._flow((namespace, address), far)
            packet_us(*later)
            later[1].send(b"answer")
            later[0].recv(64)
        return flows

    def _flow(self, near: Sequence[str], far: Sequence[str]) -> Flow:
        port = next(self._ports)
        sender = inside(near[0], partial(connected, near[1], far[1], port))
        receiver = inside(far[0], partial(connected, far[1], near[1], port))
        return self._stack.enter_context(sender), self._stack.enter_context(receiver)


def _prefix(number: int) -> str:
    return f"10.{64 + number // 64}.{number % 64 * 4}.0"


def _network(number: int) -> str:
    subnet = f"{_prefix(number)}/22"
    pool = f'[pool.n{number}]\ncidr = "{subnet}"\nhosts = ["ringipam.networks"]\n'
    return f'{pool}[network.n{number}]\nsubnets = ["{subnet}"]\n'


def in_turns(turns: Sequence[Callable[[], float]], rounds: int) -> Row:
    figures: tuple[list[float], list[float]] = [], []
    for _ in range(rounds):
        for side in sample(range(2), 2):
            figures[side].append(turns[side]())
    new, old = figures
    return median(new), median(old), Spread.of(own / other for own, other in zip(new, old, strict=True))


def measure(commit: str, sizes: Sequence[int], guests: int, rounds: int) -> dict[int, dict[str, Row]]:
    found: dict[int, dict[str, Row]] = {}
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        rings = Ring(None, Path(directory, "new"), stack), Ring(commit, Path(directory, "old"), stack)
        for size in sizes:
            print(f"the rings get {size:,} networks", file=sys.stderr)
            for ring in rings:
                ring.grow_to(size)
            flows = [ring.flows() for ring in rings]
            rows = found[size] = {}
            for name in flows[0]:
                rows[name] = in_turns([partial(packet_us, *own[name]) for own in flows], rounds)
            rows[START] = in_turns([ring.start_ms for ring in rings], guests)
    return found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("commit", metavar="COMMIT", help="release 0.7 or later")
    parser.add_argument("--networks", type=int, nargs="+", default=[0, 1000], metavar="N", help="0 1000")
    parser.add_argument("--guests", type=int, default=100, metavar="N", help="how many starts are timed; 100")
    parser.add_argument("--rounds", type=int, default=300, metavar="N", help="how many turns each packet has; 300")
    parser.add_argument("--json", action="store_true", help="machine-readable")
    options = parser.parse_args()
    if min(options.guests, options.rounds) < 2 or not all(0 <= size <= POOLS_MAX for size in options.networks):
        parser.error(f"it takes at least 2 guests and rounds, and 0 to {POOLS_MAX} networks")
    if os.geteuid() or shutil.which("nft") is None:
        parser.error("it needs root and the program nft")
    found = measure(options.commit, sorted(options.networks), options.guests, options.rounds)
    rows = []
    lines = [f"| networks | | working tree | {options.commit} | ratio |", "|---|---|---|---|---|"]
    for size, figures in found.items():
        for name, (new, old, ratio) in figures.items():
            rows.append({"networks": size, "figure": name, "new": new, "old": old, "ratio": asdict(ratio)})
            lines.append(f"| {size:,} | {name} | {shown(new)} | {shown(old)} | {ratio} |")
    print(json.dumps(rows, indent=1) if options.json else "\n".join(lines))


if __name__ == "__main__":
    main()
