"""Creates data directories with many leases or tokens. They are written by the store, which is faster than a daemon.

Each is created once, and copied for every contender that uses it.
"""

import ipaddress
import random
import shutil
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import batched
from pathlib import Path

import trio

from benchmarks.load import filled_id
from ringipam import Config, open_node
from ringipam.core.durable import Change, PutLease, PutMember, PutTokens
from ringipam.core.wire.claims import Claim
from ringipam.core.wire.members import Standing
from ringipam.model.address import parse_cidr
from ringipam.model.lease import Lease
from ringipam.node.store.store import Store

RANGES = {4: "10.32.0.0/12", 6: "fd00:32::/64"}
SINCE = datetime(2026, 1, 1, tzinfo=UTC)
NAME = "bench"
BATCH = 10_000
OWNERS = 100


@dataclass(frozen=True, slots=True)
class Filled:
    """The content of a data directory."""

    iprange: str
    leases: int = 0
    apart: int = 1
    """The distance between two leased addresses. With 2, every second address is leased."""
    tokens: int = 1


def fresh(leases: int, family: int = 4) -> Filled:
    """Return leases side by side at the start of a range that is otherwise free."""
    return Filled(RANGES[family], leases)


def fragmented(leases: int) -> Filled:
    """Return a range in which every second address is leased, almost to its end."""
    network = ipaddress.ip_network(f"10.32.0.0/{32 - (2 * leases).bit_length()}")
    return Filled(str(network), network.num_addresses // 2 - 1, apart=2)


class DirectoryCache:
    """Data directories, each created when it is first needed."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._made: dict[Filled, Path] = {}
        directory.mkdir()

    def copy(self, filled: Filled, to: Path) -> None:
        if filled not in self._made:
            path = self._directory / str(len(self._made))
            make(filled, path)
            self._made[filled] = path
        shutil.copytree(self._made[filled], to)


def make(filled: Filled, path: Path) -> None:
    """Create the data directory of a host that formed its ring alone and has this number of leases."""
    trio.run(_found, Config(filled.iprange, name=NAME, data_dir=path, listen="127.0.0.1:0"))
    store = Store.open(path)
    try:
        me = store.load().meta["peer"]
        if filled.tokens > 1:
            store.commit(ring(filled, me))
        for leases in batched(_leases(filled), BATCH):
            store.commit([PutLease(lease) for lease in leases])
    finally:
        store.close()


async def _found(config: Config) -> None:
    async with open_node(config) as node:
        await node.prime()


def _leases(filled: Filled) -> Iterator[Lease]:
    subnet = ipaddress.ip_network(filled.iprange)
    for number in range(filled.leases):
        address = subnet[1 + number * filled.apart]
        yield Lease(f"{number:016x}", filled_id(number), address, subnet.prefixlen, subnet, "container", NAME, SINCE)


def ring(filled: Filled, me: str) -> list[Change]:
    """Return ranges of random sizes with different owners side by side, as after much change.

    The first range belongs to this host.
    """
    whole = parse_cidr(filled.iprange).range
    others = [f"host{number:03}.{number:012x}" for number in range(OWNERS)]
    cuts = random.Random(1).sample(range(whole.start + 2**16, whole.end), filled.tokens - 1)
    put = [(start, Claim(0, 2, others[index % OWNERS], me)) for index, start in enumerate(sorted(cuts))]
    return [*(PutMember(other, "", Standing.MEMBER) for other in others), PutTokens((), tuple(put))]
