"""Measures allocations while a host sweeps the tracked connections of released guests.

    python -m benchmarks.sweeps [--connections 100000] [--releases 10] [--seconds 20] [--json]

Needs root and `nft`. A host in a network namespace tracks so many other connections. First it only allocates. Then it
also releases so many guests a second, each with a connection. In the end, it issues released addresses early, so that
each of these allocations waits for a sweep.
"""

import argparse
import json
import socket
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from statistics import median, quantiles
from typing import Any

from ringipam import Client, Lease
from ringipam.features.guests.unswept import DELAY_S
from ringipam.kernel import conntrack
from ringipam.kernel.namespaces import inside
from ringipam.model.address import number_of

sys.path.insert(0, str(Path(__file__).parents[1] / "tests" / "hosts"))

from lab import Lab

from benchmarks.features.guests import milliseconds

ALLOCATIONS_A_SECOND = 50
EARLY = 10
PORTS = 50_000
UDP_TIMEOUT = Path("/proc/sys/net/netfilter/nf_conntrack_udp_timeout")
"""Each network namespace has its own."""


def track_connections(count: int) -> None:
    UDP_TIMEOUT.write_text("3600")
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        for number in range(count):
            sender.sendto(b"", (f"127.1.{number % 250}.{number // PORTS + 1}", 1024 + number % PORTS))


def start_guest(client: Client, holder: str) -> Lease:
    lease = client.allocate(holder)
    client.connect_guest(lease, tap=True)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        sender.sendto(b"", (str(lease.address), 9))
    return lease


def allocations(client: Client, name: str, seconds: int, ending: Sequence[Lease] = ()) -> list[float]:
    """Allocate steadily, and release the `ending` leases in between. Returns the milliseconds of each allocation."""
    count = seconds * ALLOCATIONS_A_SECOND
    waits = []
    begun_s = time.monotonic()
    for number in range(count):
        time.sleep(max(0.0, begun_s + number / ALLOCATIONS_A_SECOND - time.monotonic()))
        waits.append(milliseconds(partial(client.allocate, f"{name}{number}")))
        for lease in ending[number * len(ending) // count : (number + 1) * len(ending) // count]:
            client.release(lease)
    return waits


def early_reuse(client: Client, holder: str) -> float:
    lease = start_guest(client, holder)
    client.release(lease)
    return milliseconds(partial(client.claim, f"after-{holder}", lease.interface))


def measure(client: Client, connections: int, releases: int, seconds: int) -> dict[str, Any]:
    guests = [start_guest(client, f"guest{number}") for number in range(releases * seconds)]
    track_connections(connections)
    addresses = {number_of(lease.address) for lease in guests}
    with_connections: Callable[[], set[int]] = partial(conntrack.tracked_addresses, 4, addresses.__contains__)
    before = len(with_connections())
    waits = {"without releases": allocations(client, "calm", seconds)}
    waits["with releases"] = allocations(client, "busy", seconds, guests)
    waits["of an unswept address"] = [early_reuse(client, f"early{number}") for number in range(EARLY)]
    time.sleep(DELAY_S + 1)
    return {
        "tracked": int(conntrack.COUNT.read_text()),
        "guests_with_connections": {"before": before, "after": len(with_connections())},
        "p50_ms": {way: median(found) for way, found in waits.items()},
        "p99_ms": {way: quantiles(found, n=100, method="inclusive")[-1] for way, found in waits.items()},
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--connections", type=int, default=100_000)
    parser.add_argument("--releases", type=int, default=10)
    parser.add_argument("--seconds", type=int, default=20)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    if not (0 <= options.connections <= 200_000 and options.releases > 0 and options.seconds > 0):
        parser.error("it takes up to 200,000 connections, and at least one release and one second")
    with tempfile.TemporaryDirectory() as directory, Lab(Path(directory), 1) as lab:
        (host,) = lab.hosts
        host.launch("--docker-api", "none")
        with Client(host.socket) as client:
            sizes = options.connections, options.releases, options.seconds
            found = inside(host.namespace, partial(measure, client, *sizes))
    if options.json:
        print(json.dumps(found))
        return
    print(f"{'an allocation':24}{'p50 ms':>8}{'p99 ms':>8}")
    for way in found["p50_ms"]:
        print(f"{way:24}{found['p50_ms'][way]:8.1f}{found['p99_ms'][way]:8.1f}")
    print(f"{found['tracked']:,} tracked connections; guests with connections: {found['guests_with_connections']}")


if __name__ == "__main__":
    main()
