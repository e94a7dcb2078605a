"""Measures what the copies of leases on other hosts cost (docs/design/recovery.md, "Replicas").

    python -m benchmarks.copies [--hosts 100] [--leases 100000] [--seconds 20] [--json]

Bytes are those of 100 simulated hosts on which containers start and stop. Times are those of real daemons in network
namespaces, so they need root: allocations with and without copies in turns, and allocations while many leases are
copied to a new holder.
"""

import argparse
import json
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median, quantiles

from ringipam.api.cluster import Prime
from ringipam.api.leases import Allocate, Release
from ringipam.core.wire.codec import encode
from ringipam.core.wire.leases import CompareReplica, CopyLeases, DropReplica, ReplicaDiffers, ReplicaStored
from ringipam.core.wire.links import Envelope, Message
from sim.assembly import World

sys.path.insert(0, str(Path(__file__).parent.parent / "tests" / "hosts"))

from daemons import until
from lab import Host, Lab

ABOUT_COPIES = (CopyLeases, ReplicaStored, CompareReplica, ReplicaDiffers, DropReplica)
STARTS_S = 10
"""Containers that start, and that stop, per second on each simulated host."""
LIFE_S = 10
TURNS = 21
ALLOCATIONS = 200
"""Allocations in each turn."""
CALLERS = 16


def bytes_per_second(hosts: int, seconds: int) -> float:
    """How many bytes a host sends per second for copies, on average."""
    world = World(hosts=hosts, copies=2, address_range="10.0.0.0/12", init=_first_alone, checked=False)
    world.ask("h1", Prime(20_000))
    world.run_for(20_000)
    sent = 0

    def count(source: str, target: str, message: Message, at: int, arrival: int | None) -> None:
        nonlocal sent
        if isinstance(message, Envelope) and isinstance(message.body, ABOUT_COPIES):
            sent += len(encode(message))

    def start(host: str, number: int) -> None:
        holder = f"{number:064x}"  # as long as a container's id
        world.ask(host, Allocate(holder, None, 5_000))
        world.loop.after(1_000 * LIFE_S, world.ask, host, Release(holder))
        world.loop.after(1_000 // STARTS_S, start, host, number + 1)

    for order, host in enumerate(world.hosts):
        world.loop.after(order, start, host, order << 32)
    world.run_for(1_000 * (LIFE_S + 2))
    world.network.on_send = count
    world.run_for(1_000 * seconds)
    return sent / hosts / seconds


def _first_alone(host: str) -> str:
    return "alone" if host == "h1" else "observer"


def timed(host: Host, holder: str) -> float:
    """Allocate an address, and return how long it took, in ms."""
    begin = time.perf_counter()
    host.allocate(holder)
    return 1_000 * (time.perf_counter() - begin)


def with_and_without(directory: Path) -> tuple[float, float]:
    """The median time of an allocation without copies, and with copies relative to that."""
    turns: dict[str, list[float]] = {"0": [], "2": []}
    for copies in turns:
        (directory / copies).mkdir()
    labs = {copies: Lab(directory / copies, 3) for copies in turns}
    with labs["0"], labs["2"]:
        for copies, lab in labs.items():
            lab.launch_all("--init", "consensus=3", "--copies", copies)
            lab.hosts[0].allocate("first")
        for turn in range(TURNS):
            for copies in sorted(turns, reverse=bool(turn % 2)):
                host = labs[copies].hosts[0]
                turns[copies].append(median(timed(host, f"c{turn}-{number}") for number in range(ALLOCATIONS)))
    return median(turns["0"]), median(there / without for without, there in zip(turns["0"], turns["2"], strict=True))


def to_a_new_holder(directory: Path, leases: int) -> tuple[float, float]:
    """How many seconds it takes to copy many leases to another host, and the p95 of allocations meanwhile, in ms."""
    directory.mkdir()
    with Lab(directory, 2, "10.0.0.0/8") as lab, ThreadPoolExecutor(CALLERS) as pool:
        lab.launch_all("--init", "consensus=2", "--copies", "0")
        busy, other = lab.hosts
        list(pool.map(busy.allocate, (f"c{number}" for number in range(leases))))
        busy.stop()
        busy.launch("--copies", "1", other.endpoint)
        begin = time.perf_counter()
        times: list[float] = []
        while not busy.view("status")["copies"]["hosts"]:
            times += [timed(busy, f"meanwhile-{len(times)}-{number}") for number in range(50)]
        took_s = time.perf_counter() - begin
        until("the copy is complete", lambda: other.json("list", "--cluster")["unreachable"] == [])
        return took_s, quantiles(times, n=20)[-1]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--hosts", type=int, default=100)
    parser.add_argument("--leases", type=int, default=100_000)
    parser.add_argument("--seconds", type=int, default=20, help="simulated")
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="ringipam-") as name:
        p50_ms, ratio = with_and_without(Path(name))
        copied_s, p95_ms = to_a_new_holder(Path(name) / "many", options.leases)
    figures = {
        "allocation_p50_ms": round(p50_ms, 3),
        "with_copies_ratio": round(ratio, 3),
        "copied_s": round(copied_s, 1),
        "meanwhile_p95_ms": round(p95_ms, 2),
        "copy_bytes_s": round(bytes_per_second(options.hosts, options.seconds)),
    }
    if options.json:
        print(json.dumps(figures))
        return 0
    print(f"allocation, p50: {figures['allocation_p50_ms']} ms; with copies × {figures['with_copies_ratio']}")
    print(f"{options.leases:,} leases copied to a new holder: {figures['copied_s']} s")
    print(f"allocations meanwhile, p95: {figures['meanwhile_p95_ms']} ms")
    print(f"copies, sent by each of {options.hosts} hosts: {figures['copy_bytes_s']:,} bytes a second")
    return 0


if __name__ == "__main__":
    sys.exit(main())
