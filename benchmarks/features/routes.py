"""Measures TCP throughput and round trip between two containers: direct, through our tunnels, and through WireGuard.

    python -m benchmarks.features.routes [--rounds 15] [--seconds 2] [--json]

Needs root, iperf3, `wg`, and WireGuard in the kernel or `wireguard-go`. Three pairs of hosts in network namespaces have
one container on each host. The first pair has daemons with direct routes, and the second has daemons with tunnels. The
third has no daemon and no firewall rule, but a WireGuard link that is made with `wg`, with the same back end and MTU.
Like ours, its `wireguard-go` has a session of its own: the kernel shares the cores by session, which is worth a tenth.

The pairs take turns, in an order that rotates, so that other work on the machine affects them equally. Each figure is
the median of the rounds. The ratio is the median of the rounds' ratios.
"""

import argparse
import json
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import median
from typing import NamedTuple

from benchmarks.results import machine

sys.path.insert(0, str(Path(__file__).parents[2] / "tests" / "hosts"))

from daemons import until
from lab import entering, run
from tunnelling import Container, TunnelHost, await_all_pairs, await_tunnels, found_ring, start_container, tunnel_lab

DIRECT = "direct routes"
OURS = "tunnels"
BY_HAND = "WireGuard by hand"
BAR = 0.9
"""Target: the throughput of our tunnels, relative to the link that is made by hand."""
PINGS = 200


class Sample(NamedTuple):
    mbit_s: float
    round_trip_ms: float


def link_by_hand(hosts: Sequence[TunnelHost], backend: str, mtu: int) -> list[Container]:
    """Connect two hosts as wireguard.com/quickstart does. Returns their containers, which are routed like ours."""
    containers = []
    for host in hosts:
        create = "ip link add wg0 type wireguard" if backend == "kernel" else "setsid --wait wireguard-go wg0"
        run(*host.apart, *create.split())
        key = run("wg", "genkey")
        run(*host.apart, "wg", "set", "wg0", "listen-port", "51820", "private-key", "/dev/stdin", input_text=key)
        host.run(f"ip link set wg0 mtu {mtu} up")
        address, gateway = f"10.32.{host.number}.2", f"10.32.{host.number}.1"
        containers.append(Container(host.start_container(f"{address}/24"), (address,)))
        host.run(f"ip address add {gateway}/24 dev veth0")
        run(*entering(containers[-1].namespace), "ip", "route", "add", "default", "via", gateway)
    for host, other in zip(hosts, reversed(hosts), strict=True):
        key = run(*other.apart, "wg", "show", "wg0", "public-key").strip()
        subnet = f"10.32.{other.number}.0/24"
        run(*host.apart, "wg", "set", "wg0", "peer", key, "endpoint", f"{other.address}:51820", "allowed-ips", subnet)
        host.run(f"ip route add {subnet} dev wg0")
    return containers


@contextmanager
def three_pairs(directory: Path) -> Iterator[tuple[str, dict[str, list[Container]]]]:
    """Yield the back end, and the containers of each pair."""
    with ExitStack() as stack:
        direct, ours, by_hand = (stack.enter_context(tunnel_lab(directory, 2)).hosts for directory in _three(directory))
        found_ring(direct)
        found_ring(ours, "--tunnels")
        await_tunnels(ours)
        shown = ours[0].tunnels()
        pairs = {
            DIRECT: list(map(start_container, direct)),
            OURS: list(map(start_container, ours)),
            BY_HAND: link_by_hand(by_hand, shown["backend"], shown["mtu"]),
        }
        for container in (*pairs[OURS], *pairs[BY_HAND]):  # as `cni install` does
            run(*entering(container.namespace), "ip", "link", "set", "eth0", "mtu", str(shown["mtu"]))
        for containers in pairs.values():
            await_all_pairs(containers)
        yield shown["backend"], pairs


def _three(directory: Path) -> Iterator[Path]:
    for name in "abc":
        (directory / name).mkdir()
        yield directory / name


def measure(sender: Container, receiver: Container, seconds: int) -> Sample:
    address = receiver.addresses[0]
    there = entering(receiver.namespace)
    here = entering(sender.namespace)
    with subprocess.Popen([*there, "iperf3", "--server", "--one-off"], stdout=subprocess.DEVNULL) as server:
        try:
            until("iperf3 listens", lambda: run(*there, "ss", "-Hltn", "sport", "5201"))
            sent = json.loads(run(*here, "iperf3", "--client", address, "--time", str(seconds), "--json"))
        finally:
            server.kill()
    times = re.findall(r"time=([\d.]+)", run(*here, "ping", "-c", str(PINGS), "-i", "0.002", "-w", "60", address))
    return Sample(sent["end"]["sum_received"]["bits_per_second"] / 1e6, median(map(float, times)))


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.features.routes",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--rounds", type=int, default=15)
    parser.add_argument("--seconds", type=int, default=2, help="of each transfer")
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    if os.geteuid() != 0:
        parser.error("network namespaces need root")
    with tempfile.TemporaryDirectory(prefix="ringipam-") as directory, three_pairs(Path(directory)) as (backend, pairs):
        samples: dict[str, list[Sample]] = {name: [] for name in pairs}
        for number in range(options.rounds):
            for name in ([*pairs] * 2)[number % len(pairs) :][: len(pairs)]:
                samples[name].append(measure(pairs[name][0], pairs[name][1], options.seconds))
    figures = {name: Sample(*map(median, zip(*found, strict=True))) for name, found in samples.items()}
    ratios = [ours.mbit_s / by_hand.mbit_s for ours, by_hand in zip(samples[OURS], samples[BY_HAND], strict=True)]
    ratio = median(ratios)
    if options.json:
        shown = {name: sample._asdict() for name, sample in figures.items()}
        print(
            json.dumps({"machine": machine(), "backend": backend, "figures": shown, "ratio": ratio, "ratios": ratios})
        )
        return
    for name, sample in figures.items():
        print(f"{name:<20} {sample.mbit_s:>8,.0f} Mbit/s {sample.round_trip_ms:>8.3f} ms")
    spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
    verdict = "reached" if ratio >= BAR else "not reached"
    print(f"{OURS} ÷ {BY_HAND}, with {backend}: {ratio:.2f} (rounds: {spread}); the bar of {BAR} is {verdict}")


if __name__ == "__main__":
    main()
