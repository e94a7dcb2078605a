"""Measures a forwarded packet between two containers, by the number of hosts for which iptables has rules.

    python -m benchmarks.packets [--hosts 3 100 1000] [--against COMMIT] [--rounds 300] [--json]

Needs root and iptables. Each contender is a network namespace with direct routes and a forward policy of DROP, between
a container of its own and one of another host. The kernel forwards a UDP packet within the call that sends it, so the
time of that call is the whole way. All contenders take turns of 100 packets, half in each direction. A turn is so short
that other processes seldom interrupt it. The figures are medians, and each ratio is computed for every round.

"A join" is the CPU time with which the last host's rules are added, including that of iptables.
"""

import argparse
import json
import os
import shutil
import socket
import subprocess
import sys
import time
from contextlib import ExitStack
from dataclasses import asdict
from functools import partial
from pathlib import Path
from statistics import median

from benchmarks.commits import source_of
from benchmarks.figures import Spread, shown
from ringipam.kernel.namespaces import add_namespace, inside, remove_namespace

NEAR = "10.32.1.2"
FAR = "10.32.2.2"
PORT = 7007
BURST = 50
HOSTS_MAX = 10_000
WIRING = """
    ip link add veth0 up type veth peer eth0 netns {near}
    ip link add eth0 up type veth peer eth0 netns {far}
    ip address add 10.32.1.1/24 dev veth0
    ip address add 10.32.2.1/24 dev eth0
    ip -n {near} link set eth0 up
    ip -n {near} address add 10.32.1.2/24 dev eth0
    ip -n {near} route add default via 10.32.1.1
    ip -n {far} link set eth0 up
    ip -n {far} address add 10.32.2.2/24 dev eth0
    ip -n {far} route add default via 10.32.2.1
    echo 1 > /proc/sys/net/ipv4/ip_forward
    iptables -w -P FORWARD DROP
"""
ADMIT = """
import resource, statistics, sys
from ringipam.features.routes.firewalls import Iptables
from ringipam.kernel.filter.opening import Opening
from ringipam.model.address import Cidr, parse_address, parse_cidr

def cpu_s():
    usages = map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
    return sum(usage.ru_utime + usage.ru_stime for usage in usages)

hosts = [Cidr(parse_address("172.20.0.1") + number, 32) for number in range(int(sys.argv[1]))]
opening = Opening(6783, [parse_cidr("10.32.0.0/12")], hosts, ["eth0"])
iptables = Iptables()
joins = []
for _ in range(5):
    iptables.admit(opening._replace(hosts=hosts[1:]))
    before = cpu_s()
    iptables.admit(opening)
    joins.append(cpu_s() - before)
print(statistics.median(joins) * 1000)
"""
"""Writes the rules with the code of its working directory, and prints the milliseconds of a join."""


class Forwarder:
    """A host with its rules, and a socket on each side of it."""

    def __init__(self, name: str, source: Path, hosts: int, stack: ExitStack) -> None:
        near, far = f"{name}-near", f"{name}-far"
        for namespace in name, near, far:
            add_namespace(namespace)
            stack.callback(remove_namespace, namespace)
        inside(name, partial(subprocess.check_call, ["sh", "-ec", WIRING.format(near=near, far=far)]))
        admit = partial(subprocess.check_output, [sys.executable, "-c", ADMIT, str(hosts)], cwd=source)
        self.join_ms = float(inside(name, admit))
        self._near = stack.enter_context(inside(near, partial(_connected, NEAR, FAR)))
        self._far = stack.enter_context(inside(far, partial(_connected, FAR, NEAR)))
        self.packet_us: list[float] = []
        self._burst(self._near, self._far)  # the neighbours find each other

    def take_turn(self) -> None:
        seconds = self._burst(self._near, self._far) + self._burst(self._far, self._near)
        self.packet_us.append(seconds / (2 * BURST) * 1e6)

    def _burst(self, sender: socket.socket, receiver: socket.socket) -> float:
        """Return the seconds of sending. Raises TimeoutError unless all packets arrive."""
        begun = time.perf_counter()
        for _ in range(BURST):
            sender.send(b"packet")
        seconds = time.perf_counter() - begun
        for _ in range(BURST):
            receiver.recv(64)
        return seconds


def _connected(own: str, other: str) -> socket.socket:
    found = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    found.settimeout(30)
    found.bind((own, PORT))
    found.connect((other, PORT))
    return found


def measure(commits: list[str | None], sizes: list[int], rounds: int) -> dict[tuple[str | None, int], Forwarder]:
    forwarders: dict[tuple[str | None, int], Forwarder] = {}
    with ExitStack() as stack:
        for commit in commits:
            source = stack.enter_context(source_of(commit))
            for hosts in sizes:
                print(f"{commit or 'working tree'}: the rules of {hosts:,} hosts", file=sys.stderr)
                name = f"ri{os.getpid()}-packets{len(forwarders)}"
                forwarders[commit, hosts] = Forwarder(name, source, hosts, stack)
        for _ in range(rounds):
            for forwarder in forwarders.values():
                forwarder.take_turn()
    return forwarders


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--hosts", type=int, nargs="+", default=[3, 100, 1000], metavar="N", help="3 100 1000")
    parser.add_argument("--against", metavar="COMMIT", help="measure this commit too; release 0.5 or later")
    parser.add_argument("--rounds", type=int, default=300, metavar="N", help="how many turns each one has; 300")
    parser.add_argument("--json", action="store_true", help="machine-readable")
    options = parser.parse_args()
    if options.rounds < 1 or not all(2 <= hosts <= HOSTS_MAX for hosts in options.hosts):
        parser.error(f"it takes at least one round, and 2 to {HOSTS_MAX:,} hosts")
    if os.geteuid() or shutil.which("iptables") is None:
        parser.error("it needs root and the program iptables")
    commits: list[str | None] = [None, options.against] if options.against else [None]
    forwarders = measure(commits, options.hosts, options.rounds)
    rows = []
    lines = [f"| code | hosts | a packet | ÷ {options.hosts[0]} hosts | a join |", "|---|---|---|---|---|"]
    for (commit, hosts), forwarder in forwarders.items():
        turns = zip(forwarder.packet_us, forwarders[commit, options.hosts[0]].packet_us, strict=True)
        ratio = Spread.of(own / smallest for own, smallest in turns)
        code = commit or "working tree"
        packet_us = median(forwarder.packet_us)
        figures = {"packet_us": packet_us, "ratio": asdict(ratio), "join_ms": forwarder.join_ms}
        rows.append({"code": code, "hosts": hosts, **figures})
        lines.append(f"| {code} | {hosts:,} | {shown(packet_us)} µs | {ratio} | {shown(forwarder.join_ms)} ms |")
    print(json.dumps(rows, indent=1) if options.json else "\n".join(lines))


if __name__ == "__main__":
    main()
