"""Reads and writes the documents `stays/ADDRESS`. Each names the service for which an address is kept.

They are named after addresses, as a deleted document can stay for long and names of pods have no end.
"""

from collections.abc import Iterable, Mapping
from typing import Annotated

from msgspec import Meta, Struct

from ringipam.core.documents.kinds import KEEP_TABLES, NAMESPACE_TABLES, STAYS, as_json
from ringipam.core.documents.shared import SharedDocuments
from ringipam.core.plan.current import CurrentPlan
from ringipam.errors import RequestError
from ringipam.features.pods.tables import Keep, Namespaces, best_match
from ringipam.model.address import address_text, parse_address
from ringipam.model.attachment import INTERFACE, NAMESPACE, NETWORK, POD, SET
from ringipam.model.lease import LABEL_LENGTH_MAX, Lease
from ringipam.model.plan import DOCUMENT_LENGTH_MAX, KEEP, NAMESPACES, POOL_PREFIX, WHOLE, entry_document, read_table

SERVICE = "ringipam.service"
"""The label of a lease whose address is kept. It has the name of the service."""
KEPT_MAX = 1_000
"""Each kept address splits the free space, which slows allocations."""
TIME_MAX_S = 1 << 36


class Service(Struct, frozen=True, order=True):
    """What keeps one address: a pod or container, on one interface and in one set of ranges."""

    name: str
    network: str
    interface: str
    set: str


class Stay(Struct, frozen=True, omit_defaults=True):
    service: Service
    idle_since: Annotated[int, Meta(ge=0, le=TIME_MAX_S)] = 0
    """The date in seconds, or 0 while the service has a lease."""
    is_forgotten: bool = False
    """An operator has given the address up. The document outlasts the lease, whose label would restore it."""


def asking_service(labels: Mapping[str, str]) -> Service | None:
    """Return the service of a request of CNI, unless it has no name that fits into a label."""
    name = "/".join(filter(None, (labels.get(NAMESPACE), labels.get(POD))))
    is_valid = POD in labels and name.isascii() and len(SERVICE + name) <= LABEL_LENGTH_MAX
    return _service(name, labels) if is_valid else None


def keeping_service(lease: Lease | None) -> Service | None:
    """Return the service that keeps the address of a lease."""
    if lease is None or SERVICE not in lease.labels:
        return None
    service = asking_service(lease.labels)
    return service if service is not None and service.name == lease.labels[SERVICE] else None


def _service(name: str, labels: Mapping[str, str]) -> Service | None:
    if not labels.keys() >= {NETWORK, INTERFACE, SET}:
        return None
    service = Service(name, labels[NETWORK], labels[INTERFACE], labels[SET])
    return service if len(_document(Stay(service))) < DOCUMENT_LENGTH_MAX // 2 else None


def _document(stay: Stay | None) -> str:
    return entry_document(stay) if stay else ""


class Stays:
    """The documents and tables in effect."""

    def __init__(self, shared: SharedDocuments, planned: CurrentPlan) -> None:
        self._shared = shared
        self._documents = shared.of(STAYS.read_by(as_json(Stay)))
        self._planned = planned
        self.all: dict[int, Stay] = {}
        """By address, with the forgotten ones."""
        self.keep: list[Keep] = []
        self.namespaces: list[Namespaces] = []
        self._addresses: dict[Service, set[int]] = {}
        self.read(shared.documents)

    def read(self, names: Iterable[str]) -> None:
        """Take note of changed documents, and withhold the kept addresses."""
        has_tables = has_moved = False
        for name in names:
            if subject := STAYS.subject(name):
                has_moved |= self._read_stay(subject)
            has_tables |= name.startswith((KEEP_TABLES.prefix, NAMESPACE_TABLES.prefix, WHOLE, POOL_PREFIX))
        if has_tables:
            is_any = self._shared.of(KEEP_TABLES) or self._shared.of(NAMESPACE_TABLES)
            contents = self._shared.contents if is_any else {}  # each new network comes by here
            self.keep = list(read_table(contents, KEEP, Keep).values())
            self.namespaces = list(read_table(contents, NAMESPACES, Namespaces).values())
        if has_moved:
            self._planned.withhold({at: stay.service.name for at, stay in self.all.items() if not stay.is_forgotten})

    def _read_stay(self, subject: str) -> bool:
        """Returns whether the address is now kept for another service than before, or for none."""
        try:
            address = parse_address(subject)
        except RequestError:
            return False
        if subject != address_text(address):  # nobody would ever delete it
            return False
        before = self.kept_for(address)
        self.all.pop(address, None)
        if (stay := self._documents.get(subject)) is not None:
            self.all[address] = stay
        after = self.kept_for(address)
        if before is not None:
            self._addresses[before].discard(address)
            if not self._addresses[before]:
                del self._addresses[before]
        if after is not None:
            self._addresses.setdefault(after, set()).add(address)
        return before != after

    def write(self, stays: Mapping[int, Stay | None], *, is_dated: bool = False) -> None:
        """Change documents. None deletes one. Raises RequestError if there are too many."""
        changed = {
            STAYS.name(address_text(at)): _document(stay) for at, stay in stays.items() if stay != self.all.get(at)
        }
        self._shared.change(changed, is_dated=is_dated)

    def kept_for(self, address: int) -> Service | None:
        stay = self.all.get(address)
        return None if stay is None or stay.is_forgotten else stay.service

    def of(self, service: Service) -> list[int]:
        """The addresses of a service, the one that was used last first. After a partition, there can be several."""
        return sorted(self._addresses.get(service, ()), key=lambda at: (-(self.all[at].idle_since or TIME_MAX_S), at))

    def rule(self, name: str) -> Keep | None:
        """The table by which the service with this name keeps its address."""
        return best_match(name, ((table.pods, table) for table in self.keep))

    @property
    def is_full(self) -> bool:
        return len(self._planned.pools.kept) >= KEPT_MAX
