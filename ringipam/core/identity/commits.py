"""Records this peer's own commits: their numbers, a hash over them, and the processes that made them.

Other peers remember the last position of this history that they heard. A disk that was rolled back does not know that
position, and neither does a copy of the disk (docs/design/identity.md, "Identity"; safety.md S12, S13).
"""

from collections.abc import Sequence
from hashlib import blake2b

from ringipam.core import keys
from ringipam.core.durable import UNCOUNTED, Change, PutBoot, PutLease, PutMeta, PutPublished, Stored
from ringipam.core.wire.links import Position

PUBLISHED_MAX = 256
"""How many published positions are kept with their hash. For an older position, only the process can be checked."""
ROLLED_BACK = "this host's disk was rolled back"


class CommitHistory:
    """A number and a hash that change with every commit.

    The hash distinguishes histories of the same length. It covers the nonce of the process, and the time and the leases
    of each commit, as the memory of a virtual machine can go back together with its disk.
    """

    def __init__(self, stored: Stored, nonce: str) -> None:
        number, head = keys.COMMIT.read(stored.meta) or ("0", "0")
        self.number = int(number)
        self.head = int(head, 16)
        self.at_start = self.number
        """The last commit that the disk had when this process began."""
        self.nonce = nonce
        self._boots = dict(stored.boots)
        self._published = dict(sorted(stored.published.items()))

    def begin(self) -> PutBoot:
        """The record of this process. It must be stored before the process sends anything (safety.md S13)."""
        self._boots[self.nonce] = self.number + 1
        return PutBoot(self.nonce, self.number + 1)

    def commit(self, changes: Sequence[Change], now: int) -> PutMeta | None:
        """Count a commit of these changes. Returns a change to store with them, or None if they are not counted."""
        if UNCOUNTED.issuperset(map(type, changes)):
            return None
        self.number += 1
        leased = [change.lease.lease for change in changes if type(change) is PutLease]
        text = f"{self.head} {self.nonce} {now} {len(changes)} {leased}"
        self.head = int.from_bytes(blake2b(text.encode(), digest_size=8).digest(), "big") >> 1
        return PutMeta(keys.COMMIT.name, f"{self.number} {self.head:x}")

    @property
    def position(self) -> Position:
        return Position(self.nonce, self.number, self.head)

    @property
    def is_full(self) -> bool:
        """Whether each new position makes this peer forget the oldest."""
        return len(self._published) >= PUBLISHED_MAX

    def publish(self) -> PutPublished | None:
        """The change that must be stored before anybody is told `position`; None if it is stored already."""
        if self.number in self._published:
            return None
        self._published[self.number] = self.head
        dropped = tuple(list(self._published)[:-PUBLISHED_MAX])
        for old in dropped:
            del self._published[old]
        return PutPublished(self.number, self.head, dropped)

    def objection(self, position: Position) -> str:
        """Why a position that another peer remembers is not in this history; "" if it is."""
        if position.nonce not in self._boots:
            return "this host's disk was rolled back, or another host has run from a copy of its data"
        if position.number > self._last_of(position.nonce):
            return ROLLED_BACK
        known = self._published.get(position.number)
        if known is None:
            is_forgotten = self.is_full and position.number < min(self._published)
            return "" if is_forgotten else "this host's data does not know a commit that others have heard of"
        return "" if known == position.head else "this host's history is not the one that others have heard of"

    def _last_of(self, nonce: str) -> int:
        """The number of the last commit of a process."""
        first = self._boots[nonce]
        later_starts = [start for start in self._boots.values() if start > first]
        if not later_starts:
            return self.number
        return min(later_starts) - 1
