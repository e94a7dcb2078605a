"""The register of lasting leases: who has which address, as far as this host knows. Gossip makes all copies equal."""

from collections.abc import Iterable, Iterator
from hashlib import blake2b
from itertools import pairwise

from sortedcontainers import SortedDict

from ringipam.core import keys
from ringipam.core.durable import PutRegistration, Stored
from ringipam.core.effects import Effects
from ringipam.core.lasting.places import moved_to
from ringipam.core.wire.claims import Claim
from ringipam.core.wire.leases import Registration
from ringipam.model.address import ALL_ADDRESSES, Range
from ringipam.model.lease import Lease, machine_of
from ringipam.model.machine import former_machine

FINGERPRINT_SIZE = 8
SENT_MAX = 8
"""At most this many changes are sent as they are, instead of comparing smaller parts."""


class Register:
    """Address → the latest change of its lasting lease. No change is deleted, or a late copy could revive a lease."""

    def __init__(self, stored: Stored, effects: Effects) -> None:
        self._effects = effects
        self.changes: SortedDict = SortedDict(stored.register)
        self._texts: dict[int, bytes] = {}
        """Address → the text that is hashed for its change. Cached, as many changes are compared at a time."""
        self._addresses: dict[str, set[int]] = {}
        """Holder → the addresses whose latest change names this holder."""
        self._by_machine: dict[str, set[int]] = {}
        """Like `_addresses`, for machines with all their interfaces."""
        self._by_mac: dict[str, set[int]] = {}
        """MAC address → the addresses that it has."""
        self.renamed: dict[str, set[int]] = {}
        """`former_machine` → the addresses of its devices."""
        self.moved: dict[int, str] = {}
        """Address → the peer to which its guest has moved."""
        self.moves = 0
        """Rises with each change of `moved`."""
        self._whole: bytes | None = None
        self.puts = 0
        """Rises with each change."""
        self.compared = False
        """Whether this register has all that another member's had, by a comparison since the start or the last cut."""
        self.refused: set[str] = set()
        """Removed peers that sent a change which was refused (removed_hosts.py). Their registers may always differ."""
        self.only_here = set(map(int, keys.ONLY_HERE.read(stored.meta)))
        """Addresses whose new lease or hardware may end with this host. Its DHCP server does not offer them (S30)."""
        for change in self.changes.values():
            self._index(change)

    def _index(self, change: Registration) -> None:
        self._texts[change.address] = f"{change.address} {change.stamp}\n".encode()
        self._addresses.setdefault(change.lease.id, set()).add(change.address)
        if machine := machine_of(change.lease.id):
            self._by_machine.setdefault(machine, set()).add(change.address)
        if change.held and machine and (mac := change.lease.mac):
            self._by_mac.setdefault(mac, set()).add(change.address)
        if change.held and (former := former_machine(change.lease)):
            self.renamed.setdefault(former, set()).add(change.address)
        peer = moved_to(change.lease) if change.held else ""
        if peer != self.moved.get(change.address, ""):
            self.moves += 1
            if peer:
                self.moved[change.address] = peer
            else:
                del self.moved[change.address]

    def put(self, change: Registration, *, overrules: bool = False) -> bool:
        """Store a change if it is newer than the known change, or `overrules` it. Returns whether it was stored."""
        known = self.changes.get(change.address)
        if known is not None and known.stamp >= change.stamp and not overrules:
            return False
        if known is not None:
            _discard(self._addresses, known.lease.id, change.address)
            _discard(self._by_machine, machine_of(known.lease.id), change.address)
            _discard(self._by_mac, known.lease.mac, change.address)
            _discard(self.renamed, former_machine(known.lease), change.address)
            if (known.lease.lease, known.claim.owner) != (change.lease.lease, change.claim.owner):
                self.note_copied(change.address)
        self.changes[change.address] = change
        self._index(change)
        self._whole = None
        self.puts += 1
        self._effects.change(PutRegistration(change))
        self._effects.registered.add(change.address)
        return True

    def restamp(self, change: Registration, claim: Claim, number: int) -> None:
        """Store a change again with a newer stamp. Only `AddressTable` gives an address another holder, or none."""
        known = self.changes[change.address]
        assert (known.lease.lease, known.lease.id, known.held) == (change.lease.lease, change.lease.id, change.held)
        self.put(change._replace(claim=claim, number=number))

    def note_only_here(self, address: int) -> None:
        self.only_here.add(address)
        self._effects.put(keys.ONLY_HERE.of(address), True)

    def note_copied(self, address: int) -> bool:
        """Other hosts have stored the lease of an address. Returns whether the DHCP server has waited for that."""
        if address not in self.only_here:
            return False
        self.only_here.remove(address)
        self._effects.drop(keys.ONLY_HERE.of(address))
        self._effects.registered.add(address)
        return True

    def of(self, holder: str, *, held: bool = True) -> list[Lease]:
        """The leases of a holder, oldest first. With `held` false, its leases that have ended."""
        return self._leases(self._addresses[holder], held) if holder in self._addresses else []

    def of_all(self, holder: str, *, held: bool) -> list[Lease]:
        """Like `of`, but for a machine also the leases of all its interfaces."""
        return self._leases(self._by_machine.get(holder) or self._addresses.get(holder, ()), held)

    def of_machines(self) -> list[Lease]:
        """The leases of all machines."""
        return self._leases((address for found in self._by_machine.values() for address in found), held=True)

    def of_mac(self, mac: str) -> list[Lease]:
        """The leases of an interface, oldest first."""
        return self._leases(self._by_mac.get(mac, ()), held=True)

    def _leases(self, addresses: Iterable[int], held: bool) -> list[Lease]:
        changes = (self.changes[address] for address in addresses)
        return sorted((change.lease for change in changes if change.held is held), key=lambda lease: lease.lease)

    def doubled(self) -> Iterator[list[Lease]]:
        """The leases of each interface that has more than one lease."""
        return (self.of_mac(mac) for mac, addresses in self._by_mac.items() if len(addresses) > 1)

    def at(self, address: int) -> Lease | None:
        """The lasting lease of an address, if somebody has one."""
        change = self.changes.get(address)
        return change.lease if change is not None and change.held else None

    def within(self, start: int, end: int) -> list[Registration]:
        return [self.changes[address] for address in self.changes.irange(start, end - 1)]

    def held_within(self, start: int = ALL_ADDRESSES.start, end: int = ALL_ADDRESSES.end) -> list[Lease]:
        return [change.lease for change in self.within(start, end) if change.held] if self.changes else []

    def digest(self, ranges: Iterable[tuple[int, int]]) -> bytes:
        """A hash of all changes in these ranges; b"" if there are none."""
        return self._hash(at for start, end in ranges for at in self.changes.irange(start, end - 1))

    def _hash(self, addresses: Iterable[int]) -> bytes:
        text = b"".join(map(self._texts.__getitem__, addresses))
        return blake2b(text, digest_size=32).digest() if text else b""

    @property
    def whole(self) -> bytes:
        """The hash of everything, cached until something changes."""
        if self._whole is None:
            self._whole = self._hash(self.changes)
        return self._whole

    # ── comparison (core/gossip/antientropy.py) ───────────────────────────────────────────────────────

    def fingerprint(self, lo: int, hi: int, salt: bytes) -> bytes:
        found = self.whole if (lo, hi) == ALL_ADDRESSES else self.digest([(lo, hi)])
        return blake2b(found, digest_size=FINGERPRINT_SIZE, key=salt).digest()

    def pieces(self, lo: int, hi: int, parts: int) -> list[Range]:
        found = self.within(lo, hi)
        inner = [found[index * len(found) // parts].address for index in range(1, parts)] if found else []
        return [Range(*ends) for ends in pairwise(sorted({lo, hi, *inner}))]

    def few(self, lo: int, hi: int) -> bool:
        return len(self.within(lo, hi)) <= SENT_MAX


def _discard(index: dict[str, set[int]], key: str, address: int) -> None:
    """Remove an address from an index, and the key with its last address."""
    if address in index.get(key, ()):
        index[key].discard(address)
        if not index[key]:
            del index[key]
