"""Measures what it costs an allocation that other devices on the network are searched for.

    python -m benchmarks.strangers [--pairs 1000] [--json]

Needs root. Two hosts in network namespaces have two ranges: one is their own network, the other one is not. A caller
allocates in turns from both, and releases the addresses.
"""

import argparse
import json
import sys
import tempfile
import time
from pathlib import Path
from statistics import median, quantiles

from benchmarks.results import machine

sys.path.insert(0, str(Path(__file__).parent.parent / "tests" / "hosts"))

from daemons import until
from lab import Host, Lab, run

NEAR, FAR = "10.99.0.0/22", "10.32.0.0/22"


def allocate_s(host: Host, subnet: str, number: int) -> float:
    """Return how long an allocation takes. The address is released at once."""
    holder = f"c{number}"
    began_s = time.perf_counter()
    status, text = host.http("POST", "/v1/leases", json.dumps({"id": holder, "subnet": subnet}))
    took_s = time.perf_counter() - began_s
    assert status == 201, text
    host.http("DELETE", f"/v1/leases/{holder}")
    return took_s


def measure(pairs: int) -> dict[str, list[float]]:
    with tempfile.TemporaryDirectory() as directory, Lab(Path(directory), 2, NEAR, FAR) as lab:
        for host in lab.hosts:
            run(*host.inside, "ip", "address", "add", f"10.99.0.{host.number}/22", "dev", "br0")
        lab.launch_all()
        host = lab.hosts[0]
        host.cli("prime")
        until("both hosts are there", lambda: host.alive() == 1)
        for subnet in (NEAR, FAR):
            allocate_s(host, subnet, -1)
        found: dict[str, list[float]] = {NEAR: [], FAR: []}
        for number in range(pairs):
            for subnet in (NEAR, FAR) if number % 2 else (FAR, NEAR):
                found[subnet].append(allocate_s(host, subnet, number))
        return found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--pairs", type=int, default=1_000)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    found = measure(options.pairs)
    ratio = median(found[NEAR]) / median(found[FAR])
    if options.json:
        print(json.dumps({**machine(), "ratio": ratio, "seconds": found}))
        return
    for subnet, name in ((NEAR, "in the hosts' network"), (FAR, "elsewhere")):
        p95 = quantiles(found[subnet], n=20)[-1]
        print(f"{name:22} p50 {1000 * median(found[subnet]):.2f} ms, p95 {1000 * p95:.2f} ms")
    print(f"ratio of the medians: {ratio:.2f}")


if __name__ == "__main__":
    main()
