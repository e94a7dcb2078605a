"""Measures how long it takes until a machine can get a new address by DHCP, and whether it does on its first try.

    python -m benchmarks.features.machines [--machines 10000] [--tries 200] [--json]

Needs root, dnsmasq, busybox and dhclient. Hosts in network namespaces serve machines by DHCP: one alone, and then two
of three. A call allocates an address and returns when the servers offer it. Right after that a client asks for it once.
For comparison, users get addresses, which no server has to offer. An idle machine is slower, and it idles while clients
wait, so calls are also made in a row.
"""

import argparse
import json
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from statistics import quantiles

from benchmarks.results import machine

sys.path.insert(0, str(Path(__file__).parents[2] / "tests" / "hosts"))

from daemons import until
from dhcpclients import Nic
from lab import Host, Lab

from ringipam import Client
from ringipam.kernel.addresses import add_address
from ringipam.kernel.namespaces import inside
from ringipam.kernel.netlink import Netlink

NETWORK, POOL = "10.41.0.0/16", "10.41.0.0/17"
PLAN = f'[pool.metal]\ncidr = "{POOL}"\nannounce = ["dhcp"]\n'
CALLERS = 16
BAR_MS = 5.0
"""The target for the 95th percentile."""


def launch(lab: Lab) -> Host:
    """Start all hosts, up to two with DHCP servers. Returns the one that is asked."""
    for host in lab.hosts:
        with inside(host.namespace, Netlink) as netlink:
            add_address(netlink, "br0", f"10.41.255.{host.number}/16")
        dhcp = ["--dhcp", "own"] if host.number <= 2 else []
        host.launch(*dhcp, *lab.peers_of(host), wait=False)
    for host in lab.hosts:
        until(f"{host.name} answers", host.answers, 60)
    asked = lab.hosts[-1]
    asked.cli("prime")
    (asked.directory / "plan").write_text(PLAN)
    asked.cli("apply", str(asked.directory / "plan"), "--yes")
    until("the servers begin", lambda: len(asked.view("machines")["servers"]) == min(2, len(lab.hosts)), 60)
    return asked


def fill(host: Host, machines: int) -> None:
    """Add machines with addresses."""
    client = Client(host.socket)

    def add(number: int) -> None:
        client.add_machine(f"old{number}", "02:00:" + number.to_bytes(4, "big").hex(":"))
        client.machine_address(f"old{number}", "metal", timeout=60)

    with ThreadPoolExecutor(CALLERS) as pool:
        for done, _ in enumerate(pool.map(add, range(machines)), 1):
            if done % 500 == 0:
                print(f"\r{done} of {machines} machines", end="", file=sys.stderr)
    print(file=sys.stderr)


def measure(hosts: int, machines: int, tries: int) -> Iterator[tuple[str, float, float | None]]:
    """Yield the name, the value and the target of each figure."""
    with tempfile.TemporaryDirectory() as directory, Lab(Path(directory), hosts, NETWORK) as lab:
        host = launch(lab)
        fill(host, machines)
        client, nic = Client(host.socket), Nic(lab.hosts[0])
        took_ms: dict[str, list[float]] = {}
        right = 0

        def timed[T](who: str, allocate: Callable[[], T]) -> T:
            began_s = time.perf_counter()
            answer = allocate()
            took_ms.setdefault(who, []).append((time.perf_counter() - began_s) * 1000)
            return answer

        for number in range(tries):
            client.add_machine(f"new{number}", nic.replace())
            leased = timed("machine", partial(client.machine_address, f"new{number}", "metal")).lease
            right += str(leased.address) == (nic.boot_with_dhclient() if number % 2 else nic.boot())
            timed("user", partial(client.allocate, f"user:{number}", pool="metal"))
        for number in range(tries):
            client.add_machine(f"next{number}", "02:01:" + number.to_bytes(4, "big").hex(":"))
            timed("machine, in a row", partial(client.machine_address, f"next{number}", "metal"))
        noun = "hosts" if hosts > 1 else "host"
        where = f"{hosts} {noun}, {machines} machines"
        yield f"{where}: right address on the first try, of {tries}", right, None
        for who, found in took_ms.items():
            cuts = quantiles(found, n=20)
            yield f"{where}: {who}, p50 ms", cuts[9], None
            yield f"{where}: {who}, p95 ms", cuts[18], None if who == "user" else BAR_MS


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.features.machines",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--machines", type=int, default=10_000)
    parser.add_argument("--tries", type=int, default=200)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    figures = [figure for hosts in (1, 3) for figure in measure(hosts, options.machines, options.tries)]
    if options.json:
        print(json.dumps({"machine": machine(), "figures": {name: value for name, value, _ in figures}}))
        return
    for name, value, bar in figures:
        print(f"{name:<64} {value:>8.2f}" + (f"   (target: {bar:g})" if bar else ""))


if __name__ == "__main__":
    main()
