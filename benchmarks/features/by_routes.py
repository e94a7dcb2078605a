"""Measures allocations that are unique by routes: whether an address is given twice, and how long each takes.

    python -m benchmarks.features.by_routes [--rounds 10] [--settle 3] [--json]

Needs root, BIRD and FRR. Three hosts in network namespaces have a routing daemon. In each round, 50 callers on each
host ask for an address of a /24 at the same instant. That is repeated once with FRR, and once with IPv6. At last, a
host without others allocates while its table has 10,000 routes. For comparison, it also allocates from its ring, after
a pause of the same length, as an idle machine is slower.
"""

import argparse
import json
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median, quantiles
from threading import Barrier

from benchmarks.results import machine

sys.path.insert(0, str(Path(__file__).parents[2] / "tests" / "hosts"))

from daemons import until
from lab import Host, Lab
from routingdaemons import Daemons

from ringipam.kernel.namespaces import inside
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import Route, put_route
from ringipam.model.address import Cidr, parse_address

HOSTS, EACH = 3, 50
ROUTES = 10_000
PAUSE_S = 8.0
"""Between two rounds, until the routes of the last one are gone everywhere."""
POOLS = {"IPv4": "10.60.0.0/24", "IPv6": "fd60::/120"}
PLAN = '[pool.edge]\ncidr = "{}"\nunique_by = "routes"\nsettle = {}\n'
STATIC = 4
"""The protocol number of routes that an administrator has set."""


def allocate(host: Host, holder: str, **more: str) -> tuple[str, float]:
    """Return an address, and how long that took."""
    began_s = time.perf_counter()
    status, text = host.http("POST", "/v1/leases", json.dumps({"id": holder, "timeout_s": 60, **more}))
    assert status == 201, text
    return str(json.loads(text)["address"]), time.perf_counter() - began_s


def plan(host: Host, family: str, settle_s: float) -> None:
    (host.directory / "plan").write_text(PLAN.format(POOLS[family], settle_s))
    host.cli("apply", str(host.directory / "plan"), "--yes")


def rounds(daemon: str, family: str, count: int, settle_s: float) -> Iterator[tuple[int, list[float]]]:
    """Yield how many addresses were given twice, and how long the callers waited, for each round."""
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        directory.chmod(0o755)  # for the users of routing daemons
        with Lab(directory, HOSTS, "10.99.0.0/24") as lab:
            daemons = Daemons(directory)
            try:
                for host in lab.hosts:
                    (daemons.bird if daemon == "BIRD" else daemons.frr)(host.namespace, host.address, "br0")
                lab.launch_all("--routes", "off")
                lab.hosts[0].cli("prime")
                plan(lab.hosts[0], family, settle_s)
                until("all know the pool", lambda: all(host.view("plan")["plan"] for host in lab.hosts))
                time.sleep(2 * PAUSE_S)  # until the daemons have found each other
                for number in range(count):
                    yield together(lab, number)
                    time.sleep(PAUSE_S)
            finally:
                daemons.stop()


def together(lab: Lab, number: int) -> tuple[int, list[float]]:
    callers = [(host, f"c{number}-{caller}") for host in lab.hosts for caller in range(EACH)]
    barrier = Barrier(len(callers))

    def allocate_with_the_others(caller: tuple[Host, str]) -> tuple[str, float]:
        barrier.wait()
        return allocate(*caller, pool="edge")

    with ThreadPoolExecutor(len(callers)) as pool:
        found = list(pool.map(allocate_with_the_others, callers))
        list(pool.map(lambda caller: caller[0].http("DELETE", f"/v1/leases/{caller[1]}"), callers))
    return len(found) - len({address for address, _ in found}), [seconds for _, seconds in found]


def with_routes(count: int, settle_s: float) -> tuple[float, float]:
    """Return how many ms an allocation takes on a host with so many routes: beyond the wait, and from the ring."""
    with tempfile.TemporaryDirectory() as name, Lab(Path(name), 1, "10.99.0.0/24") as lab:
        (host,) = lab.hosts
        host.launch("--routes", "off")
        host.cli("prime")
        plan(host, "IPv4", settle_s)
        with inside(host.namespace, Netlink) as netlink:
            for at in range(count):
                put_route(netlink, Route(Cidr(parse_address("10.70.0.0") + at, 32), protocol=STATIC))
        allocate(host, "first", pool="edge")
        beyond, ring = [], []
        for number in range(50):
            beyond.append((allocate(host, f"c{number}", pool="edge")[1] - settle_s) * 1000)
            time.sleep(settle_s)
            ring.append(allocate(host, f"r{number}")[1] * 1000)
        return median(beyond), median(ring)


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.features.by_routes",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--settle", type=float, default=3.0)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    figures: dict[str, float] = {}
    for daemon, family, count in (("BIRD", "IPv4", options.rounds), ("FRR", "IPv4", 1), ("BIRD", "IPv6", 1)):
        found = list(rounds(daemon, family, count, options.settle))
        cuts = quantiles([seconds for _, waited in found for seconds in waited], n=20)
        name = f"{daemon}, {family}, {count} x {HOSTS * EACH}"
        figures |= {
            f"{name}: given twice": sum(twice for twice, _ in found),
            f"{name}: p50, s": cuts[9],
            f"{name}: p95, s": cuts[18],
        }
    for count in (0, ROUTES):
        beyond, ring = with_routes(count, 0.1)
        figures |= {f"beyond settle, with {count} routes, ms": beyond, f"from the ring, with {count} routes, ms": ring}
    if options.json:
        print(json.dumps({"machine": machine(), "settle": options.settle, "figures": figures}))
        return
    for name, value in figures.items():
        print(f"{name:<48} {value:>8.2f}")


if __name__ == "__main__":
    main()
