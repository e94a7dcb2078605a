"""Stores the replicas that this host keeps for other hosts: copies of their leases.

See docs/design/recovery.md, "Replicas".
"""

from collections.abc import Callable, Iterator, Sequence

from msgspec import convert
from sortedcontainers import SortedDict

from ringipam.core import keys
from ringipam.core.durable import PutReplica, Replica, Stored
from ringipam.core.effects import Effects
from ringipam.core.wire.leases import PartialReplica, ReplicaInfo
from ringipam.model.lease import Lease

DELETED_MAX = 2_000
"""At most this many copied leases are deleted in one commit, so that allocations do not wait for the deletion."""
NO_LEASES = SortedDict()


class Replicas:
    def __init__(self, stored: Stored, effects: Effects, is_gone: Callable[[str], bool]) -> None:
        self._effects = effects
        self._is_gone = is_gone
        self.known = dict(stored.replicas)
        """Peer → its replica."""
        self._leases: dict[str, SortedDict] = {}
        """Peer → its leases by number, for all replicas and those that are being deleted."""
        self._undated: set[str] = set(self.known)
        """Peers whose replica may be stored with a commit from before its last change."""
        self._reached = convert(keys.REACHED.read(stored.meta) or {}, dict[str, int])
        """Peer → the commit of the latest leases that its replica got while it was catching up."""
        for (peer, number), lease in stored.copies.items():
            self._leases.setdefault(peer, SortedDict())[number] = lease

    def of(self, peer: str) -> SortedDict:
        """The copied leases of a peer, in the order of their numbers."""
        return self._leases.get(peer, NO_LEASES) if peer in self.known else NO_LEASES

    def infos(self) -> tuple[ReplicaInfo, ...]:
        """What to tell other hosts of the replicas here.

        A replica that was never whole is left out. So is that of a departed peer, which is only kept for an adoption.
        """
        now = self._effects.now
        return tuple(
            ReplicaInfo(peer, replica.machine, replica.commit, len(self.of(peer)), max(0, now - replica.current_ms))
            for peer, replica in self.known.items()
            if replica.commit and not self._is_gone(peer)
        )

    def update(
        self, peer: str, replica: Replica, leases: tuple[Lease, ...], ended: Sequence[str], *, is_current: bool
    ) -> None:
        """Store a change of a replica. If no lease has changed, the replica's new commit is kept only in memory.

        The first commit after a change is stored. Otherwise, after a restart, an older replica could look just as new.
        """
        held = self._leases.setdefault(peer, SortedDict())
        gone = tuple(number for number in ended if held.pop(number, None) is not None)
        held.update((lease.lease, lease) for lease in leases)
        is_new = peer not in self.known or self.known[peer].machine != replica.machine
        if leases or gone or is_new or (is_current and peer in self._undated):
            self._effects.change(PutReplica(peer, replica, leases, gone))
            self._undated.add(peer)
        if is_current:
            self._undated.discard(peer)
        self.known[peer] = replica

    def note_partial(self, peer: str, commit: int) -> None:
        """Note that a replica has got some leases of this commit. It may lack earlier leases."""
        self._reached[peer] = commit
        self._store_reached()

    def partial(self) -> tuple[PartialReplica, ...]:
        """The replicas that have got leases since they were last whole."""
        reached = (PartialReplica(peer, commit) for peer, commit in sorted(self._reached.items()))
        return tuple(
            replica
            for replica in reached
            if replica.peer in self.known and replica.reached > self.known[replica.peer].commit
        )

    def _store_reached(self) -> None:
        self._reached = dict(self.partial())
        self._effects.put(keys.REACHED, self._reached)

    def drop(self, peer: str) -> None:
        """Stop keeping a replica. `delete_dropped` deletes its leases."""
        self._undated.discard(peer)
        if self.known.pop(peer, None) is not None:
            self._effects.change(PutReplica(peer, None))
        if peer in self._reached:
            self._store_reached()

    def delete_dropped(self) -> bool:
        """Delete some leases of dropped replicas. Returns whether there are more."""
        for peer in self._dropped():
            held = self._leases[peer]
            numbers = tuple(held.islice(0, DELETED_MAX))
            for number in numbers:
                del held[number]
            if not held:
                del self._leases[peer]
            self._effects.change(PutReplica(peer, replica=None, leases=(), ended=numbers))
            return any(self._dropped())
        return False

    def _dropped(self) -> Iterator[str]:
        return (peer for peer in self._leases if peer not in self.known)
