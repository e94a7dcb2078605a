"""Counts the interpreter's instructions for one change of the ring, in a ring of few ranges and in one of many.

    python -m benchmarks.route_change [--ranges 100 5000] [--json]

Needs root, for a network namespace. A change gives a block of 64 addresses to another of 30 hosts. What counts is all
from the rumour to the kernel: the core's join, its view of the routes, the tunnel's allowed addresses, and the kernel's
table. The firewall has no rule that depends on the ring. Each figure is that of the median change.
"""

import argparse
import json
import os
import random
import sys
from collections.abc import Awaitable, Callable
from itertools import batched, count, pairwise
from pathlib import Path
from statistics import median_low
from types import FrameType
from typing import Any

import trio

from ringipam.core.wire.claims import Claim, Segment
from ringipam.core.wire.gossip import Rumour
from ringipam.core.wire.members import Health, Member
from ringipam.kernel.links import set_up
from ringipam.kernel.namespaces import add_namespace, inside, remove_namespace
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import routes
from ringipam.model.address import parse_cidr

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

from support.following import Follower
from support.solo import Solo

RANGE = parse_cidr("10.32.0.0/12")
HOSTS = 30
CHANGES = 51
BLOCK = 64
RUMOUR_MAX = 200
LOOPBACK = 1


async def instructions(function: Callable[[], Awaitable[None]]) -> int:
    counted = 0

    def traced(frame: FrameType, event: str, _: object) -> Any:
        nonlocal counted
        frame.f_trace_opcodes, frame.f_trace_lines = True, False
        counted += event == "opcode"
        return traced

    before = sys.gettrace()
    sys.settrace(traced)
    try:
        await function()
    finally:
        sys.settrace(before)
    return counted


async def measure(netlink: Netlink, ranges: int) -> dict[str, int]:
    chance = random.Random(ranges)
    numbers = count(2)
    solo = Solo(str(RANGE))
    peers = [f"h{number}.{number:012x}" for number in range(1, HOSTS + 1)]
    solo.link(peers[0])
    members = tuple(Member(peer, f"{peer}:1", 9, Health.ALIVE, ()) for peer in peers)
    solo.receive(peers[0], Rumour(1, (), members))

    def give(*spans: tuple[int, int]) -> None:
        number = next(numbers)
        segments = (Segment(*span, Claim(0, number, chance.choice(peers), peers[0])) for span in spans)
        solo.receive(peers[0], Rumour(number, tuple(segments), ()))

    starts = range(RANGE.start + BLOCK, RANGE.range.end, BLOCK)
    spans = list(pairwise([*sorted(chance.sample(starts, ranges - 1)), RANGE.range.end]))
    for batch in batched(spans, RUMOUR_MAX):
        give(*batch)
    follower = Follower(solo, netlink, {peer.partition(".")[0]: LOOPBACK for peer in peers})
    await follower.follow()
    found = {"ranges": len(list(solo.peer.ring.segments(*RANGE.range))), "routes": len(routes(netlink))}

    async def change() -> None:
        start = chance.choice(starts)
        give((start, start + BLOCK))
        await follower.follow()

    counts = [await instructions(change) for _ in range(CHANGES)]
    return found | {"instructions": median_low(counts), "most": max(counts)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--ranges", type=int, nargs="+", default=[100, 5_000], metavar="N", help="100 5000")
    parser.add_argument("--json", action="store_true", help="machine-readable")
    options = parser.parse_args()
    if not all(2 <= ranges <= RANGE.size // BLOCK for ranges in options.ranges):
        parser.error(f"it takes 2 to {RANGE.size // BLOCK} ranges")
    if os.geteuid():
        parser.error("a network namespace needs root")
    add_namespace(namespace := f"ri{os.getpid()}-change")
    try:
        with inside(namespace, Netlink) as netlink:
            set_up(netlink, "lo")
            found = [trio.run(measure, netlink, ranges) for ranges in options.ranges]
    finally:
        remove_namespace(namespace)
    if options.json:
        print(json.dumps(found, indent=1))
        return
    print("| ranges | routes | instructions of a change | the most | ratio |\n|---|---|---|---|---|")
    for row in found:
        cells = " | ".join(f"{value:,}" for value in row.values())
        print(f"| {cells} | {row['instructions'] / found[0]['instructions']:.2f} |")


if __name__ == "__main__":
    main()
