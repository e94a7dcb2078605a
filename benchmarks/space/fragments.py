"""Measures an allocation by the core when the free space consists of a million fragments.

A peer owns the whole range and has leased every second address from its start on, so that single addresses are free
between them. The addresses above are free too. Each operation is a step of the production peer without its disk, and
its CPU time is measured. Peers of all sizes exist at the same time and take turns.
"""

import gc
import os
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from statistics import median
from time import perf_counter, process_time

import trio

from benchmarks.filling import Filled, make
from ringipam import Config, open_node
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Leased, LeaseList, Release
from ringipam.api.request import Verb
from ringipam.core.durable import Stored
from ringipam.core.events import Asked, DeadlinePassed, Event, LinkUp, Received, Reply, Send
from ringipam.core.members.hashes import ring_id_of
from ringipam.core.peer import Peer
from ringipam.core.rng import Rng
from ringipam.core.settings import Settings
from ringipam.core.wire.claims import NOBODY, Claim
from ringipam.core.wire.limits import PROTOCOL_MAX, PROTOCOL_MIN
from ringipam.core.wire.links import Envelope, Hello
from ringipam.core.wire.space import Grant, SpaceRequest
from ringipam.model.address import ALL_ADDRESSES, Cidr, Range, parse_cidr, to_address
from ringipam.model.forming import parse_init
from ringipam.model.lease import Lease, network

RANGES = ("10.0.0.0/8", "fd00:32::/48")
SIZES = (0, 10_000, 100_000, 1_000_000)
ROUNDS = 5
TURN = 1_000
"""Operations of one kind in one turn."""
TURN_RARE = 50
"""Operations in one turn, for kinds that are rare in practice."""
BLOCK_BITS = 4
"""The size of a block: 16 addresses."""
WANT = 16
WANT_MOST = 1 << 20
"""A request from another host that would take all free space."""
FRESH = 400_000
"""The size of the part of the range that is used if there are no fragments."""
LEASES_WEIGHED_MIN = 100_000
"""With fewer leases, the memory of the process does not show their size."""
ME, OTHER = "me.00000000aaaa", "other.00000000bbbb"
CLUSTER = "0123456789abcdef"
SINCE = datetime(2026, 1, 1, tzinfo=UTC)
NOW = 1_767_225_600_000
REST_MS = 60_000
"""The time between turns, after which released addresses are free again."""
TIMEOUT_MS = 5_000


@dataclass(slots=True)
class Found:
    """The results for one range and one number of fragments."""

    iprange: str
    fragments: int
    cpu_us: dict[str, float] = field(default_factory=dict)
    """By operation: the median of all rounds."""
    load_s: float = 0.0
    """The CPU time to create a peer from the stored state in memory."""
    bytes_each: float | None = None
    """Resident memory per lease, including its fragment."""
    collection_ms: float = 0.0
    """The duration of a full run of Python's garbage collector."""


class Fragmented:
    """A peer with a fragmented range."""

    def __init__(self, iprange: str, fragments: int) -> None:
        self.whole = parse_cidr(iprange)
        self.fragments = fragments
        self.now = NOW
        self._number = 0
        self._asked = 0
        before = _resident()
        stored = Stored(
            meta={"cluster": CLUSTER},
            ranges={self.whole.start: self.whole.prefix_len},
            tokens={
                ALL_ADDRESSES.start: NOBODY,
                self.whole.start: Claim(0, 1, ME, ME),
                self.whole.range.end: NOBODY,
            },
            leases=_leases(self.whole, fragments),
        )
        settings = Settings(ME, (self.whole,), None, "me:6783", parse_init("alone", ()))
        begin = process_time()
        self.peer = Peer(settings, stored, Rng(1), NOW)
        self.peer.start(NOW)
        self.load_s = process_time() - begin
        del stored
        self.bytes = _resident() - before
        self._meet()

    @property
    def part(self) -> Range:
        """The part of the range that contains the fragments and no other free space."""
        return Range(self.whole.start, self.whole.start + (2 * self.fragments or FRESH))

    def turn(self) -> dict[str, float]:
        """Return the CPU time of each operation in microseconds. All leases are released again."""
        rng = Rng(self._number)
        # Claim only in the lower half, as space for other hosts is taken from above.
        odd = sorted({self.part.start + 2 + 2 * rng.below(self.part.size // 4) for _ in range(TURN)})
        length = self.whole.prefix_len
        found = self._kind("allocate", [Allocate(f"a{number}", None, TIMEOUT_MS) for number in range(TURN)])
        found |= self._kind("release", [Release(f"a{number}") for number in range(TURN)])
        self._pass()
        found |= self._kind("claim", [ClaimAddress(f"c{address}", address, length, TIMEOUT_MS) for address in odd])
        self._kind("", [Release(f"c{address}") for address in odd])
        self._pass()
        size = self.whole.bits - BLOCK_BITS
        found |= self._kind(
            "block of 16", [AllocateBlock(f"b{number}", size, None, TIMEOUT_MS) for number in range(TURN_RARE)]
        )
        self._kind("", [Release(f"b{number}") for number in range(TURN_RARE)])
        self._pass()
        found |= {"grant of 16": self._give(WANT)}
        return found | {"grant of all that there is": self._give(WANT_MOST)} if self.fragments else found

    def _kind(self, name: str, verbs: Sequence[Verb]) -> dict[str, float]:
        events = []
        for verb in verbs:
            self._number += 1
            events.append(Asked(self._number, verb))
        return {name: self._timed(events, Leased | LeaseList)}

    def _give(self, want: int) -> float:
        """Measure requests for space by another host, in the fragmented part."""
        mark = ring_id_of(CLUSTER)
        requests: list[Event] = []
        for _ in range(TURN_RARE):
            self._asked += 1
            request = SpaceRequest(self._asked, *self.part, want, False, True, 1_000)
            requests.append(Received(1, Envelope(mark, request)))
        return self._timed(requests, Grant)

    def _timed(self, events: Sequence[Event], answer: object) -> float:
        begin = process_time()
        effects = [self.peer.step(event, self.now) for event in events]
        took = process_time() - begin
        for step in effects:
            said = [effect.answer for effect in step if isinstance(effect, Reply)]
            bodies = [e.message.body for e in step if isinstance(e, Send) and isinstance(e.message, Envelope)]
            assert any(isinstance(output, answer) for output in (*said, *bodies)), step  # type: ignore[arg-type]
        return took / len(events) * 1e6

    def _pass(self) -> None:
        """Let time pass, so that resting addresses become free."""
        self.now += REST_MS
        self.peer.step(DeadlinePassed(), self.now)

    def _meet(self) -> None:
        self.peer.step(LinkUp(1, "", "other"), self.now)
        hello = Hello(PROTOCOL_MIN, PROTOCOL_MAX, OTHER, (self.whole,), CLUSTER, "other:6783", 1, False, 1)
        self.peer.step(Received(1, hello), self.now)


def fragments(sizes: Sequence[int] = SIZES, rounds: int = ROUNDS) -> list[Found]:
    """Measure all sizes of each range in one run."""
    return [found for iprange in RANGES for found in _side_by_side(iprange, sizes, rounds)]


def _side_by_side(iprange: str, sizes: Sequence[int], rounds: int) -> list[Found]:
    peers, found = [], []
    gc.collect()
    for size in sizes:
        peer = Fragmented(iprange, size)
        # Freeze the objects of this peer. Otherwise, a garbage collection in the turn of another peer would scan them.
        bytes_each = peer.bytes / size if size >= LEASES_WEIGHED_MIN else None
        found.append(Found(iprange, size, load_s=peer.load_s, bytes_each=bytes_each, collection_ms=_collection_ms()))
        gc.freeze()
        peers.append(peer)
    turns: list[list[dict[str, float]]] = [[] for _ in sizes]
    for number in range(rounds):
        for index in range(len(sizes)) if number % 2 else reversed(range(len(sizes))):
            turns[index].append(peers[index].turn())
    gc.unfreeze()
    for result, taken in zip(found, turns, strict=True):
        result.cpu_us = {name: round(median(turn[name] for turn in taken), 1) for name in taken[0]}
    return found


def _collection_ms() -> float:
    begin = process_time()
    gc.collect()
    return round((process_time() - begin) * 1e3, 1)


def _resident() -> int:
    """Return the resident memory of this process, in bytes."""
    pages = int(Path("/proc/self/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE")


def _leases(whole: Cidr, count: int) -> dict[str, Lease]:
    """Return leases of every second address, from the first issuable one on."""
    subnet = network(whole)
    addresses = (to_address(whole.start + 1 + 2 * number) for number in range(count))
    return {
        f"{number:016x}": Lease(
            f"{number:016x}", f"{number:064x}", address, whole.prefix_len, subnet, "container", "me", SINCE
        )
        for number, address in enumerate(addresses)
    }


# ── with a disk ──────────────────────────────────────────────────────────────────────────────────


@dataclass(frozen=True, slots=True)
class Start:
    """The start of a node in this process, until its first allocation is durable."""

    leases: int
    wall_s: float
    cpu_s: float
    disk_mib: float


def start(leases: int) -> Start:
    """Write leases of every second address of a /8, and open a node with them."""
    filled = Filled(RANGES[0], leases, apart=2)
    with tempfile.TemporaryDirectory(prefix="ringipam-space-") as directory:
        path = Path(directory) / "data"
        make(filled, path)
        size = sum(file.stat().st_size for file in path.iterdir() if file.is_file())
        gc.collect()
        begin, cpu = perf_counter(), process_time()
        trio.run(_first, Config(filled.iprange, name="bench", data_dir=path, listen="127.0.0.1:0"))
        return Start(leases, round(perf_counter() - begin, 2), round(process_time() - cpu, 2), round(size / 2**20, 1))


async def _first(config: Config) -> None:
    async with open_node(config) as node:
        await node.allocate("first")
