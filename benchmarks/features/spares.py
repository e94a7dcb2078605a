"""Measures how soon spare addresses are ready, and what they cost a host.

    python -m benchmarks.features.spares [--repetitions 20] [--addresses 1000] [--json]

Needs root. A host in a network namespace keeps spare addresses ready. A service binds one: the benchmark measures until
another one stands by. A client on the same network has asked for that one before, when another machine had it, so it
still knows the MAC address of that machine. It begins to ask when the address stands by.
"""

import argparse
import json
import os
import socket
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from statistics import median

from benchmarks.results import machine

sys.path.insert(0, str(Path(__file__).parents[2] / "tests" / "hosts"))

from daemons import until
from lab import Lab, entering, run

from ringipam.kernel.addresses import add_address
from ringipam.kernel.namespaces import inside
from ringipam.kernel.netlink import Netlink
from ringipam.model.address import address_text, parse_subnet

NETWORKS = {"IPv4": ("10.50.0.0/20", "10.50.15.1", "10.50.15.2"), "IPv6": ("fd50::/116", "fd50::f01", "fd50::f02")}
"""The network, and the addresses of the host and the client."""
POOLS = {"IPv4": "10.50.0.0/21", "IPv6": "fd50::/117"}
REPLACED_BAR_S = 2.0
"""Target: the time until a replacement stands by."""
REACHED_BAR_MS = 100.0
"""Target: the time until a client reaches the replacement."""
IDLE_BAR = 1.0
"""Target: the use of a core at rest, in percent."""
REST_S = 20.0
STALE_MAC = "02:00:00:00:00:99"


class Site:
    def __init__(self, lab: Lab, family: str) -> None:
        self.lab, self.family = lab, family
        (self.host,) = lab.hosts
        network, own, client = NETWORKS[family]
        length = network.partition("/")[2]
        with inside(self.host.namespace, Netlink) as netlink:
            add_address(netlink, "br0", f"{own}/{length}")
        with inside(lab.switch, Netlink) as netlink:
            add_address(netlink, "br0", f"{client}/{length}")
        self.host.launch()
        self.host.cli("prime")

    def keep_ready(self, count: int) -> None:
        plan = self.host.directory / "plan"
        plan.write_text(
            f'[pool.public]\ncidr = "{POOLS[self.family]}"\nannounce = ["arp"]\nstandby = {count}\n'
            f'test = "{NETWORKS[self.family][2]}"\n'
        )
        self.host.cli("apply", str(plan), "--yes")
        until(f"{count} stand by", lambda: len(self.ready()) == count, 300)

    def ready(self) -> set[str]:
        return {spare["address"] for spare in self.host.view("addresses")["addresses"] if spare["state"] == "standby"}

    def replacement(self) -> tuple[float, float]:
        """Bind the only ready address. Return when another one stood by, in s, and when a client reached it, in ms."""
        (address,) = self.ready()
        self._mislead_client()
        began_s = time.monotonic()
        listener = inside(self.host.namespace, lambda: socket.create_server((address, 80), family=self._number))
        with listener:
            (new,) = until("another one stands by", lambda: self.ready() - {address}, 20)
            ready_s = time.monotonic()
            with inside(self.lab.switch, lambda: socket.socket(self._number, socket.SOCK_STREAM)) as client:
                client.settimeout(10)
                with suppress(ConnectionRefusedError):  # it was reached, and nobody listens
                    client.connect((new, 81))
            reached_s = time.monotonic()
        self.host.cli("use", address)  # it does not come back, so each repetition has a new address
        return ready_s - began_s, (reached_s - ready_s) * 1000

    @property
    def _number(self) -> socket.AddressFamily:
        return socket.AF_INET if self.family == "IPv4" else socket.AF_INET6

    def _mislead_client(self) -> None:
        """Make the client believe that another machine has each address that could come next."""
        taken = {spare["address"] for spare in self.host.view("addresses")["addresses"]}
        first = parse_subnet(POOLS[self.family]).start
        coming = [address_text(first + number) for number in range(1, 200)]
        free = [address for address in coming if address not in taken]
        lines = [f"neighbour replace {address} lladdr {STALE_MAC} dev br0 nud stale" for address in free]
        run(*entering(self.lab.switch), "ip", "-batch", "-", input_text="\n".join(lines))

    def use_of_a_core(self) -> float:
        """Return how much of a core the daemon uses at rest, in percent."""
        assert self.host.daemon is not None
        process = Path(f"/proc/{self.host.daemon.pid}/stat")

        def seconds() -> float:
            return sum(map(int, process.read_text().rpartition(")")[2].split()[11:13])) / os.sysconf("SC_CLK_TCK")

        before = seconds()
        time.sleep(REST_S)
        return 100 * (seconds() - before) / REST_S


def measure(repetitions: int, addresses: int) -> Iterator[tuple[str, float, float]]:
    """Yield the name, the value and the target of each figure."""
    for family in NETWORKS:
        with tempfile.TemporaryDirectory() as directory, Lab(Path(directory), 1, NETWORKS[family][0]) as lab:
            site = Site(lab, family)
            site.keep_ready(1)
            found = [site.replacement() for _ in range(repetitions)]
            for at, name, bar in (
                (0, "another address stands by, s", REPLACED_BAR_S),
                (1, "a client reaches it, ms", REACHED_BAR_MS),
            ):
                values = [replacement[at] for replacement in found]
                yield f"{family}: {name} (median)", median(values), bar
                yield f"{family}: {name} (most)", max(values), bar
    with tempfile.TemporaryDirectory() as directory, Lab(Path(directory), 1, NETWORKS["IPv4"][0]) as lab:
        site = Site(lab, "IPv4")
        idle = site.use_of_a_core()
        site.keep_ready(addresses)
        time.sleep(5)
        yield "a host without spare addresses, % of a core", idle, IDLE_BAR
        yield f"a host with {addresses}, % of a core", site.use_of_a_core(), IDLE_BAR


def main(arguments: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.features.spares",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--repetitions", type=int, default=20)
    parser.add_argument("--addresses", type=int, default=1_000)
    parser.add_argument("--json", action="store_true", help="print one JSON object instead of a table")
    options = parser.parse_args(arguments)
    if os.geteuid() != 0:
        parser.error("network namespaces need root")
    before = machine()
    found = list(measure(options.repetitions, options.addresses))
    if options.json:
        figures = [{"name": name, "value": value, "bar": bar} for name, value, bar in found]
        print(json.dumps({"machine": before, "found": figures}))
        return
    print(
        f"{', '.join(f'{name} {value}' for name, value in before.items())}\n\n| | measured | bar | |\n|---|---|---|---|"
    )
    for name, value, bar in found:
        print(f"| {name} | {value:.2f} | ≤ {bar:g} | {'reached' if value <= bar else 'not reached'} |")


if __name__ == "__main__":
    main()
