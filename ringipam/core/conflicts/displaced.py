"""Stores the displaced leases: another holder on this host has their addresses (safety.md S34).

The code calls a displaced lease a *rival*. Rivals come from the replica of an old disk, from a second grant, or from
another ring. Several rivals can have one address. The holder of a rival may still use the address, and no other host
knows of it. So the address must stay in conflict as long as it has a rival.

A rival ends in one of three ways:

* It is released.
* Its holder gets another address in its place.
* The other holder is released, and the rival gets its lease back.
"""

from collections.abc import Iterator

from sortedcontainers import SortedDict

from ringipam.core import keys
from ringipam.core.durable import Stored
from ringipam.core.effects import Effects
from ringipam.core.holders.book import takes_place_of
from ringipam.model.lease import BLOCK, Lease, holder_text


class DisplacedLeases:
    def __init__(self, stored: Stored, effects: Effects) -> None:
        self._effects = effects
        self.keys: dict[str, str] = {}
        """Number of a rival → its subject in `keys.DISPLACED`. Only for reading."""
        self._by_address = SortedDict()
        """First address and number → rival."""
        self._by_id: dict[str, dict[str, Lease]] = {}
        self._blocks: dict[str, Lease] = {}
        for key, data in sorted(keys.DISPLACED.read(stored.meta).items()):
            self._index(key, Lease.from_json(data))

    def __iter__(self) -> Iterator[Lease]:
        yield from self._by_address.values()

    def of(self, holder: str) -> list[Lease]:
        return list(self._by_id.get(holder, {}).values())

    def within(self, start: int, end: int) -> list[Lease]:
        """The rivals that have an address of `[start, end)`, also inside a block."""
        if not self.keys:
            return []
        around = (block for block in self._blocks.values() if block.at < start < block.span.end)
        return [*around, *(self._by_address[key] for key in self._by_address.irange((start,), (end,)))]

    def add(self, lease: Lease) -> None:
        key = self.keys.get(lease.lease, lease.lease)
        self._index(key, lease)
        self._effects.put(keys.DISPLACED.of(key), lease.as_json())
        self._effects.log("error", f"{lease.address} may be used twice here: {holder_text(lease)} was given it too")

    def _index(self, key: str, lease: Lease) -> None:
        self.keys[lease.lease] = key
        self._by_address[lease.at, lease.lease] = lease
        self._by_id.setdefault(lease.id, {})[lease.lease] = lease
        if lease.class_ == BLOCK:
            self._blocks[lease.lease] = lease

    def end_for(self, lease: Lease) -> None:
        """End the rivals that a new lease replaces: the same lease, and those whose place it takes."""
        for rival in self.of(lease.id):
            if rival.lease == lease.lease or (rival.at != lease.at and takes_place_of(lease, rival)):
                self.end(rival)

    def end(self, lease: Lease) -> None:
        del self._by_address[lease.at, lease.lease], self._by_id[lease.id][lease.lease]
        if not self._by_id[lease.id]:
            del self._by_id[lease.id]
        self._blocks.pop(lease.lease, None)
        self._effects.drop(keys.DISPLACED.of(self.keys.pop(lease.lease)))
