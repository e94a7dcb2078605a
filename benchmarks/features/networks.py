"""Measures a ring with many networks: a new network, allocations meanwhile, a packet, and the operator's views.

    python -m benchmarks.features.networks [--networks 1000 4096] [--guests 300] [--timed 100] [--json]

Needs root and `nft`. Three hosts in network namespaces have a daemon each. `create_network` makes all networks, each a
/24 of 10.0.0.0/8, and some get a guest. The ring grows from one size to the next.

The last networks of each size are timed, one right after the other, until the kernels of all three hosts have the
subnet in their filters. Meanwhile the host that creates them allocates an address every 10 ms, in turn in a network and
in none.

A packet goes from a guest to a guest of the same network on another host. The kernel delivers it within the call that
sends it. It takes turns with a packet on two further hosts that have a single network. A *first* packet is never
answered, so it meets all rules of the filter.
"""

import argparse
import errno
import json
import os
import shutil
import socket
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from itertools import pairwise
from pathlib import Path
from statistics import median, quantiles
from threading import Event

from benchmarks.contender import cpu_s
from benchmarks.figures import shown
from ringipam import Client, NotReadyError
from ringipam.features.networks.subnet_sets import element
from ringipam.kernel.filter.changes import GET_ELEMENT, element_body
from ringipam.kernel.filter.nftables import NETLINK_NETFILTER
from ringipam.kernel.namespaces import add_namespace, inside
from ringipam.kernel.netlink import Netlink, ignoring
from ringipam.model.address import parse_cidr
from ringipam.model.plan import POOLS_MAX

sys.path.insert(0, str(Path(__file__).parents[2] / "tests" / "hosts"))

from daemons import until
from lab import Host, Lab, run

RANGE, SIZE = "10.0.0.0/8", 24
TABLE = "ringipam-6783"
FILLERS = 6
"""How many networks are made at a time while nothing is timed."""
ALLOCATION_S, POLL_S = 0.01, 0.001
ROUNDS, BURST = 200, 50
FIRST_PORT, LATER_PORT = 7007, 7008
WAIT_S = 120.0
Figures = dict[str, float]


class Site:
    """A ring, and the sockets of two guests in its first network."""

    def __init__(self, directory: Path, hosts: int, stack: ExitStack) -> None:
        directory.mkdir()
        self._stack = stack
        lab = stack.enter_context(Lab(directory, hosts, RANGE))
        lab.launch_all()
        self.hosts = lab.hosts
        self.clients = [stack.enter_context(Client(host.socket, timeout=WAIT_S)) for host in self.hosts]
        self.clients[0].prime()
        for host in self.hosts:
            until(f"{host.name} sees the others", lambda host=host: host.alive() == hosts - 1, WAIT_S)
        self._kernels = [
            stack.enter_context(inside(host.namespace, partial(Netlink, NETLINK_NETFILTER))) for host in self.hosts
        ]
        self.networks = 0
        self.create_ms()
        near, far = (self.connect(place, "n0") for place in (0, 1))
        until("the guests reach each other", partial(reaches, near[0], far[1]), WAIT_S)
        self.first, self.later = (self._flow(near, far, port) for port in (FIRST_PORT, LATER_PORT))
        packet_us(*self.later)
        packet_us(*reversed(self.later))

    def connect(self, place: int, network: str) -> tuple[str, str]:
        """Start a guest. Returns its namespace and its address."""
        host, client = self.hosts[place], self.clients[place]
        namespace = f"{host.namespace}-g{len(host.containers)}"
        add_namespace(namespace)
        host.containers.append(namespace)
        lease = client.allocate(namespace, pool=network)
        inside(host.namespace, partial(client.connect_guest, lease, netns=namespace))
        return namespace, str(lease.address)

    def _flow(self, near: tuple[str, str], far: tuple[str, str], port: int) -> tuple[socket.socket, socket.socket]:
        sender = inside(near[0], partial(connected, near[1], far[1], port))
        receiver = inside(far[0], partial(connected, far[1], near[1], port))
        return self._stack.enter_context(sender), self._stack.enter_context(receiver)

    def grow_to(self, networks: int) -> None:
        def fill(first: int) -> None:
            with Client(self.hosts[0].socket, timeout=WAIT_S) as client:
                for number in range(first, networks, FILLERS):
                    until(f"n{number} is made", partial(self._try_to_create, client, f"n{number}"), WAIT_S)

        with ThreadPoolExecutor(FILLERS) as threads:
            list(threads.map(fill, range(self.networks, self.networks + FILLERS)))
        self.networks = max(networks, self.networks)

    def _try_to_create(self, client: Client, name: str) -> bool:
        try:
            client.create_network(name, size=SIZE)
        except NotReadyError as error:
            print(f"{name}: {error}", file=sys.stderr)
            return False
        return True

    def create_ms(self) -> float:
        """Make a network, and wait for the filters."""
        began = time.perf_counter()
        (subnet,) = self.clients[0].create_network(f"n{self.networks}", size=SIZE)["network"]["subnets"]
        self.networks += 1
        for kernel in self._kernels:
            while not _filters(kernel, subnet):
                assert time.perf_counter() < began + WAIT_S, f"a filter lacks {subnet}"
                time.sleep(POLL_S)
        return 1000 * (time.perf_counter() - began)

    def cpu_s(self) -> float:
        return sum(cpu_s(host.daemon.pid) for host in self.hosts if host.daemon)


def _filters(kernel: Netlink, subnet: str) -> bool:
    with ignoring(errno.ENOENT):
        return bool(kernel.ask(GET_ELEMENT, element_body(TABLE, element((parse_cidr(subnet),)))))
    return False


def reaches(namespace: str, address: str) -> bool:
    return " 1 received" in run("ip", "netns", "exec", namespace, "ping", "-c1", "-w1", address, check=False)


def connected(own: str, other: str, port: int) -> socket.socket:
    found = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    found.settimeout(30)
    found.bind((own, port))
    found.connect((other, port))
    return found


def packet_us(sender: socket.socket, receiver: socket.socket) -> float:
    """Raises TimeoutError unless all packets arrive."""
    began = time.perf_counter()
    for _ in range(BURST):
        sender.send(b"packet")
    seconds = time.perf_counter() - began
    for _ in range(BURST):
        receiver.recv(64)
    return seconds / BURST * 1e6


def allocations_ms(host: Host, stop: Event) -> list[float]:
    times: list[float] = []
    with Client(host.socket) as client:
        while len(times) < 2 or not stop.wait(ALLOCATION_S):
            pool = "n0" if len(times) % 2 else ""
            times.append(_ms(partial(client.allocate, "timed", pool=pool)))
            client.release("timed")
    return times


def _ms(call: Callable[[], object]) -> float:
    began = time.perf_counter()
    call()
    return 1000 * (time.perf_counter() - began)


def _p95(times: Sequence[float]) -> float:
    return quantiles(times, n=20, method="inclusive")[-1]


def creations(site: Site, timed: int) -> Figures:
    stop = Event()
    before_s = site.cpu_s()
    with ThreadPoolExecutor(1) as thread:
        allocating = thread.submit(allocations_ms, site.hosts[0], stop)
        try:
            created = [site.create_ms() for _ in range(timed)]
        finally:
            stop.set()
    allocated = allocating.result()
    return {
        "`create_network` and the filters, median (ms)": median(created),
        "`create_network` and the filters, p95 (ms)": _p95(created),
        "CPU of three daemons for each, with the allocations (ms)": 1000 * (site.cpu_s() - before_s) / timed,
        "an allocation meanwhile, median (ms)": median(allocated),
        "an allocation meanwhile, p95 (ms)": _p95(allocated),
    }


def packets(site: Site, single: Site) -> Figures:
    figures = {}
    for kind, many, alone in ("a first packet", site.first, single.first), ("a later packet", site.later, single.later):
        turns = [(packet_us(*many), packet_us(*alone)) for _ in range(ROUNDS)]
        figures[f"{kind} (µs)"] = median(own for own, _ in turns)
        figures[f"{kind} ÷ one with a single network"] = median(own / other for own, other in turns)
    return figures


def views(site: Site) -> Figures:
    client = site.clients[0]
    calls = {"status": client.status, "metrics": client.metrics, "usage": client.usage, "plan": client.plan}
    figures = {f"`{name}` (ms)": _ms(call) for name, call in calls.items()}
    figures["`apply` of the same plan (ms)"] = _ms(partial(client.apply, client.plan()["plan"]))
    figures["routes of a host"] = len(run(*site.hosts[0].inside, "ip", "route").splitlines())
    return figures


def measure(sizes: Sequence[int], guests: int, timed: int) -> dict[int, Figures]:
    found: dict[int, Figures] = {}
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        single = Site(Path(directory) / "single", 2, stack)
        site = Site(Path(directory) / "many", 3, stack)
        for size in sizes:
            print(f"the ring grows to {size:,} networks", file=sys.stderr)
            site.grow_to(size - timed)
            if not found:
                for number in range(1, guests):
                    site.connect(number % len(site.hosts), f"n{number}")
            found[size] = creations(site, timed) | packets(site, single) | views(site)
            assert len(site.clients[-1].networks()["networks"]) == size
    return found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--networks", type=int, nargs="+", default=[1000, POOLS_MAX], metavar="N", help="1000 4096")
    parser.add_argument("--guests", type=int, default=300, metavar="N", help="how many networks have a guest; 300")
    parser.add_argument("--timed", type=int, default=100, metavar="N", help="how many creations are timed; 100")
    parser.add_argument("--json", action="store_true", help="machine-readable")
    options = parser.parse_args()
    sizes = sorted(options.networks)
    steps = (larger - smaller for smaller, larger in pairwise((max(1, options.guests), *sizes)))
    if not 2 <= options.timed <= min(steps) or sizes[-1] > POOLS_MAX:
        parser.error(f"it takes up to {POOLS_MAX} networks, and room for 2 or more timed ones at each size")
    if os.geteuid() or shutil.which("nft") is None:
        parser.error("it needs root and the program nft")
    found = measure(sizes, options.guests, options.timed)
    lines = [f"| networks | {' | '.join(f'{size:,}' for size in sizes)} |", "|---" * (1 + len(sizes)) + "|"]
    lines += [f"| {name} | {' | '.join(shown(found[size][name]) for size in sizes)} |" for name in found[sizes[0]]]
    print(json.dumps(found, indent=1) if options.json else "\n".join(lines))


if __name__ == "__main__":
    main()
