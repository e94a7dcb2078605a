"""Remembers the peers that this host was before, and the search for their leases (safety.md S27).

A host becomes a new peer when it rejoins or has lost data. Its former peer still owns addresses until an operator
removes it, and other hosts may have replicas of the former peer's leases. This file records which former peers there
are, and which members were asked for their replicas. recovery/recovery.py does the asking. The shared documents
say what has become of the former peers of all hosts.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from msgspec import convert

from ringipam.core import keys
from ringipam.core.documents.kinds import FORMER, NAMESAKES
from ringipam.core.documents.shared import SharedDocuments
from ringipam.core.durable import Stored
from ringipam.core.effects import Effects
from ringipam.core.identity.history import History
from ringipam.core.members.members import Members
from ringipam.core.settings import Settings, name_of
from ringipam.core.unwired import never
from ringipam.core.wire.limits import COUNTER_MAX
from ringipam.model.lease import CONTAINER, Lease


class ReplicaSearch(NamedTuple):
    """Where more leases of a former peer may be found."""

    commit: int
    """The commit of the newest replica that was fetched. What an older replica has besides has ended since."""
    after: str
    """This host has had the leases up to this number, and may have released them."""
    answered: tuple[str, ...]
    """The members that have no newer replica."""


NOT_NEEDED = ReplicaSearch(COUNTER_MAX, after="", answered=())
"""No replica is newer than this."""


def still_asks(silent: Sequence[str]) -> str:
    """Why a host waits for the members of `FormerPeers.unanswered`, as the rest of a sentence."""
    return f"still asks {name_of(silent[0])} for the leases that it has lost"


class FormerPeers:
    def __init__(
        self,
        settings: Settings,
        stored: Stored,
        history: History,
        members: Members,
        shared: SharedDocuments,
        effects: Effects,
    ) -> None:
        self._me = settings.peer
        self._name = settings.name
        self._members = members
        self._shared = shared
        self.namesakes = shared.of(NAMESAKES)
        """The names that two hosts share. A shared name does not show whether a host came back as another peer."""
        self._history = history
        self._effects = effects
        self.formerly = keys.FORMERLY.read(stored.meta)
        """The peer that this host was last."""
        self.rejoining = keys.FORMERLY.is_in(stored.meta)
        """This host was another peer before. It joins an existing ring, and never forms a ring."""
        self.given_up = keys.GIVEN_UP.read(stored.meta)
        """The ring that this host has left for another. It returns only after a `connect` that names that ring."""
        self.left_behind = convert(keys.LEFT_BEHIND.read(stored.meta) or {}, dict[str, ReplicaSearch])
        """This host's peers in rings that it has given up → where the search for their leases begins if it returns."""
        self.restores = 0
        """How often this process has taken leases from a replica."""
        self.returns_to = keys.RETURNS_TO.read(stored.meta)
        """The ring that this host has chosen as a new peer. It joins no other ring, whoever dials it first."""
        self.successor = keys.SUCCESSOR.read(stored.meta)
        """The peer id that a rejoin gives this host. The id is kept between attempts, as members store it."""
        self.peers = tuple(peer for peer in keys.FORMER.read(stored.meta) if peer != keys.PEER.read(stored.meta))
        """The former peers whose leases were restored from replicas (safety.md S27).

        Older data can list the current peer too, so it is filtered out.
        """
        self.sought = convert(keys.SOUGHT.read(stored.meta) or {}, dict[str, ReplicaSearch])
        """Former peers of this host that are not removed yet, and who was asked for their replicas."""
        self.reconciled = set(keys.RECONCILED.read(stored.meta))
        """The leases that `reconcile` or a release by number has ended. Lost data may show them as claimed (S41)."""
        self.needs_no_replica = set(keys.NEEDS_NO_REPLICA.read(stored.meta))
        """Peers with this host's name whose replicas it does not need: it has heard them run, or kept their leases."""
        self.continues = keys.CONTINUES.read(stored.meta)
        """The peer that this host was before it was removed and rejoined."""
        self.is_unsought: Callable[[str], bool] = never
        """Returns whether a peer may be a former peer for which no search has begun (recovery/replica_merge.py)."""

    def note_reconciled(self, leases: Iterable[Lease]) -> None:
        """Remember leases that end as containers' leases. Lost data may have claims with the same numbers."""
        last = max([self._history.issued_after, *(search.after for search in self.sought.values())])
        self.store_reconciled(
            [lease.lease for lease in leases if lease.lease <= last and lease.class_ == CONTAINER and not lease.via]
        )

    def has_forgotten(self, claim: Lease, after: str) -> bool:
        """Whether data with the leases up to `after` lacked a claim or block, or ended it as a container's lease."""
        return claim.lease > after or claim.lease in self.reconciled

    def store_reconciled(self, numbers: Sequence[str]) -> None:
        for number in numbers:
            self.reconciled.add(number)
            self._effects.put(keys.RECONCILED.of(number), True)

    def drop_reconciled(self, numbers: Iterable[str]) -> None:
        for number in sorted(self.reconciled.intersection(numbers)):
            self.reconciled.remove(number)
            self._effects.drop(keys.RECONCILED.of(number))

    def end_reconciled(self) -> None:
        """Forget the reconciled leases once no lost data can show them any more."""
        if not (self._history.issued_after or self.sought):
            self.drop_reconciled(self.reconciled)

    def add(self, peers: Iterable[str]) -> None:
        """Note that this host has leases at addresses of these former peers."""
        self.restores += 1
        former = tuple(dict.fromkeys([*self.peers, *peers]))
        if former == self.peers:
            return
        self.peers = former
        self._effects.put(keys.FORMER, self.peers)

    def seek(self, peer: str, sought: ReplicaSearch | None) -> None:
        """Note how far the search for the leases of a former peer has come, or that it has ended."""
        before = self.sought.pop(peer, None)
        if sought is not None:
            self.sought[peer] = sought
        if sought != before:
            self.store_sought()
            self.end_reconciled()

    def store_sought(self) -> None:
        if self.sought:
            self._effects.put(keys.SOUGHT, self.sought)
        else:
            self._effects.drop(keys.SOUGHT)

    def store_left_behind(self, me: str, *, leaves_ring: bool) -> None:
        """Pass `left_behind` on to the next peer of this host.

        The next peer keeps the current leases, so it needs a replica only for leases that an old disk has lost. A
        replica with lost leases is newer than `History.doubted_at`, and its replica host has not confirmed the data of
        this process.
        """
        if leaves_ring:
            self.left_behind[me] = ReplicaSearch(
                self._history.doubted_at, self._history.issued_after, tuple(sorted(self._history.once_heard))
            )
            self.left_behind |= dict.fromkeys(sorted({*self.peers, *self.needs_no_replica}), NOT_NEEDED) | self.sought
        if self.left_behind:
            self._effects.put(keys.LEFT_BEHIND, self.left_behind)

    def account_for(self, peer: str) -> None:
        """A peer with this host's name is running, so it is no former peer of this host."""
        if peer not in self.needs_no_replica:
            self.needs_no_replica.add(peer)
            self.store_needs_no_replica()

    def store_needs_no_replica(self) -> None:
        self._effects.put(keys.NEEDS_NO_REPLICA, sorted(self.needs_no_replica))

    def unanswered(self, removed: Sequence[str]) -> list[str]:
        """The members that may know leases which this host needs before these peers are removed (safety.md S27)."""
        heard = [set(self.sought[peer].answered) for peer in removed if peer in self.sought]
        heard += [set() for peer in removed if self.is_unsought(peer)]
        return [
            peer
            for peer in self._history.others()
            if any(peer not in answered for answered in heard) and peer not in removed
        ]

    # ── what the shared documents say ────────────────────────────────────────────────────────────

    def who_must_confirm(self) -> list[str]:
        """The members that must confirm this host's data. Its former peers that are not removed yet say nothing."""
        return [
            peer
            for peer in self._members.others()
            if name_of(peer) != self._name or self._members.reachable(peer) or self._name in self.namesakes
        ]

    def successor_of(self, peer: str) -> str:
        """Return the new id of a silent peer whose host came back without its data. "" if the peer may be running."""
        if peer == self._me or self._members.reachable(peer):
            return ""
        name = name_of(peer)
        if name in self.namesakes:
            return ""
        alive = (self._me, *filter(self._members.reachable, self._members.others()))
        return next(
            (
                successor
                for successor in alive
                if name_of(successor) == name and not self._may_run_beside(successor, peer)
            ),
            "",
        )

    def _may_run_beside(self, successor: str, former: str) -> bool:
        """Whether two peers of one name may both be running.

        A host of release 0.1 has a peer for each address family. A newcomer only sees that neither peer was heard.
        """
        known = (member for peer in (successor, former) if (member := self._members.get(peer)))
        return successor in self._members.not_upgraded or not any(member.incarnation for member in known)

    def has_named_former(self, peer: str) -> bool:
        """Whether this peer has announced that it has restored leases of `peer`."""
        return any(seen.writer == self._me for seen in self._shared.seen(FORMER.name(peer)))

    def was_restored_by(self, peer: str) -> bool:
        """Whether `peer` has announced that it has restored leases of this peer."""
        return any(seen.writer == peer for seen in self._shared.seen(FORMER.name(self._me)))

    def has_run_again(self, peer: str) -> bool:
        """Whether a former peer of this host has run since its leases were restored.

        If so, the former peer may have issued the addresses of those leases again.
        """
        return peer not in self._shared.of(FORMER) and self.has_named_former(peer)
