"""The records of all hosts, by their host, their name and their address."""

from collections.abc import Callable, Collection, Iterable, Iterator

from ringipam.features.dns.messages import Record
from ringipam.features.dns.names import relative
from ringipam.model.address import ALL_ADDRESSES

Entry = tuple[str, Record]
"""A record with the peer that has published it."""
Changes = Collection[tuple[str, Entry]]
"""Each with its name in the domain."""

LASTING = ""
"""Stands for the host of users, machines and groups, whose leases every host knows."""


class Index:
    def __init__(self) -> None:
        self.domain = ""
        """It is set once, before the first record."""
        self.by_peer: dict[str, set[Record]] = {}
        self.by_name: dict[str, set[Entry]] = {}
        self.by_address: dict[int, set[Entry]] = {}
        self.below: dict[str, set[str]] = {}
        """`shop` → `api.shop`, and the other names that end with it."""
        self.on_change: list[Callable[[Changes, Changes], None]] = []
        """Called with what was added, and what was removed."""

    def in_domain(self, name: str) -> str:
        """Return a name without the domain, or "" if it lies outside."""
        return relative(name, self.domain)

    def count(self, peer: str) -> int:
        return len(self.by_peer.get(peer, ()))

    def replace(self, peer: str, records: set[Record]) -> None:
        before = self.by_peer.get(peer, set())
        self.change(peer, records - before, before - records)

    def change(self, peer: str, added: Iterable[Record], removed: Iterable[Record]) -> None:
        records = self.by_peer.setdefault(peer, set())
        ended = [(self.in_domain(record.name), (peer, record)) for record in records.intersection(removed)]
        for name, entry in ended:
            records.remove(entry[1])
            self._remove(name, entry)
        begun = []
        for record in added:
            if (name := self.in_domain(record.name)) and record.address in ALL_ADDRESSES:
                records.add(record)
                self._add(name, (peer, record))
                begun.append((name, (peer, record)))
        if not records:
            del self.by_peer[peer]
        for note in self.on_change:
            note(begun, ended)

    def _add(self, name: str, entry: Entry) -> None:
        _, record = entry
        self.by_name.setdefault(name, set()).add(entry)
        self.by_address.setdefault(record.address, set()).add(entry)
        for ending in _endings(name):
            self.below.setdefault(ending, set()).add(name)

    def _remove(self, name: str, entry: Entry) -> None:
        _, record = entry
        self.by_address[record.address].remove(entry)
        if not self.by_address[record.address]:
            del self.by_address[record.address]
        self.by_name[name].remove(entry)
        if self.by_name[name]:
            return
        del self.by_name[name]
        for ending in _endings(name):
            self.below[ending].remove(name)
            if not self.below[ending]:
                del self.below[ending]


def _endings(name: str) -> Iterator[str]:
    while name := name.partition(".")[2]:
        yield name
