"""Creates the data directories of hosts that have long shared a ring with a given number of tokens."""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

import trio

from benchmarks.filling import BATCH
from ringipam import Config, open_node
from ringipam.core.durable import PutMember, PutMeta, PutTokens
from ringipam.core.wire.claims import Claim
from ringipam.core.wire.members import Standing
from ringipam.model.address import parse_cidr
from ringipam.node.store.store import Store


@dataclass(frozen=True, slots=True)
class Place:
    """Where a host stores its data, and where others reach it."""

    data: Path
    endpoint: str


def create_shared_ring(iprange: str, places: Mapping[str, Place], tokens: int) -> None:
    """Store the same ring on all disks: ranges of equal size, which the hosts own in turn."""
    founded = {name: trio.run(_founded, iprange, name, place.data) for name, place in places.items()}
    peers = {name: peer for name, (peer, _) in founded.items()}
    cluster = PutMeta("cluster", next(iter(founded.values()))[1])
    extent = parse_cidr(iprange).range
    owners = [Claim(0, 2, peer, peer) for peer in peers.values()]
    put = [(extent.start + index * extent.size // tokens, owners[index % len(owners)]) for index in range(tokens)]
    starts = {start for start, _ in put}
    for name, place in places.items():
        with_others = [
            PutMember(peers[other], theirs.endpoint, Standing.MEMBER)
            for other, theirs in places.items()
            if other != name
        ]
        store = Store.open(place.data)
        try:
            gone = tuple(start for start, claim in store.load().tokens.items() if claim.owner and start not in starts)
            store.commit([cluster, PutTokens(gone, tuple(put[:BATCH])), *with_others])
            for first in range(BATCH, len(put), BATCH):
                store.commit([PutTokens((), tuple(put[first : first + BATCH]))])
        finally:
            store.close()


async def _founded(iprange: str, name: str, data: Path) -> tuple[str, str]:
    """Form a ring of one host. Returns its peer id and the cluster id."""
    async with open_node(Config(iprange, name=name, data_dir=data, listen="127.0.0.1:0", init="alone")) as node:
        await node.prime()
        status = await node.status()
        peer = status["peer"]
        assert isinstance(peer, dict)
        return f"{peer['name']}.{peer['uid']}", str(status["cluster"])
