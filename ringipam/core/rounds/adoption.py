"""Keeps the leases of a removed host whose holders did not run there, such as a printer's claim (safety.md S45).

Each member sends these leases from its replicas with its promise. The coordinator *adopts* them in the record of the
takeover, so their addresses are never free:

    in a replica ──▶ adopted ── a request names its id and its address ──▶ an ordinary lease of the host that asked
                        └────── a release names its address ─────────────▶ free

A single address becomes the lasting lease of a device, which every host can take over or release. No lasting lease may
lie in a block (S33). So a block and the claims inside it become leases of the coordinator.

A host that leaves does the same with its own single addresses, before it gives anything away (S45).

A replica can be old, and then brings back a lease that has ended. That only wastes an address. An adopted lease must
never replace a lease that a remaining member has.
"""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from ringipam.core.documents.kinds import FORMER
from ringipam.core.holders.admission import Admission
from ringipam.core.holders.book import clashes, without_replaced
from ringipam.core.part import Part
from ringipam.core.ring.intervals import Intervals, difference
from ringipam.core.settings import name_of
from ringipam.core.state import State
from ringipam.core.wire.claims import Segment
from ringipam.core.wire.leases import Registration
from ringipam.core.wire.members import Standing
from ringipam.model.address import ALL_ADDRESSES, Range
from ringipam.model.lease import ADOPTED, ALSO_ON, BLOCK, DEVICE, STATIC, TICKET, VIA, Lease, outlives_host


class Adoption(Part):
    def __init__(self, state: State) -> None:
        super().__init__(state)
        self._replicas = state.replicas
        self._rules = Admission(state)

    def copied(self, targets: Sequence[str]) -> list[Lease]:
        """The leases to adopt that this host has in its replicas, by address.

        Peers that are removed already count too, as a removal can take several rounds.
        """
        peers = (peer for peer in self._replicas.known if self._is_out(peer, targets))
        leases = (
            lease.changed({ADOPTED: name_of(peer)})
            for peer in peers
            if not self._is_restored(peer, targets)
            for lease in self._replicas.of(peer).values()
            if outlives_host(lease)
        )
        return sorted(leases, key=lambda lease: lease.at)

    def _is_out(self, peer: str, targets: Sequence[str]) -> bool:
        return peer in targets or self.members.standing(peer) is Standing.REMOVED

    def _is_restored(self, peer: str, targets: Sequence[str]) -> bool:
        """Whether the peer's host is back with its leases (S27). Those that it lacks now were released there."""
        successor = self.shared.of(FORMER).text(peer)
        return bool(successor) and not self._is_out(successor, targets)

    def without_leases(self, taken: Iterable[Segment], leased_here: Intervals, leased_twice: Intervals) -> Intervals:
        """The addresses that a takeover gives to this host, and that no member leases. Call this before the takeover.

        A block that an earlier round has adopted does not count, as the claims in its rest are still to come.
        """
        mine = (Range(start, end) for start, end, claim in taken if claim.owner == self.me)
        blocks = (lease.span for lease in self.leases.blocks_within(*ALL_ADDRESSES) if lease.adopted_from)
        return Intervals(difference(mine, [*difference(leased_here, blocks), *leased_twice]))

    def adopt(self, leases: Iterable[Lease], unleased: Intervals, targets: Sequence[str], end: int) -> None:
        """Adopt those of these leases that lie in `unleased`. Call this in the step of the takeover, after it.

        The round covers the addresses below `end`. If replicas differ, the later lease of an address counts.
        """
        taken = {lease.lease: lease for lease in leases if self._is_taken(lease, unleased, targets, end)}
        for lease in sorted(without_replaced(taken), key=lambda lease: lease.class_ != BLOCK):
            if not self._has_ended(lease):
                self._begin(lease)

    def _is_taken(self, lease: Lease, unleased: Intervals, targets: Sequence[str], end: int) -> bool:
        """Whether this host has got all addresses of a lease, or will get the rest of a block in the next round.

        That round gives the rest to the host that leases it, whoever coordinates the round.
        """
        if lease.at not in unleased or difference([(lease.at, min(lease.span.end, end))], unleased.within(*lease.span)):
            return False
        later = self.possession.ring.segments(end, lease.span.end) if end < lease.span.end else ()
        return all(self._is_out(segment.claim.owner, targets) for segment in later)

    def _has_ended(self, lease: Lease) -> bool:
        """Whether another lease shows that a replica is outdated. The lease may also have become lasting, and ended."""
        known = self.register.changes.get(lease.at)
        was_shared = known is not None and known.lease.lease == lease.lease
        return was_shared or clashes(lease, self.holders.held(*lease.span))

    def _begin(self, copied: Lease) -> None:
        lease = _detached(copied)
        if lease.class_ == BLOCK or self.leases.block_over(lease.at) or not self.settings.copies:
            class_ = BLOCK if lease.class_ == BLOCK else STATIC
            self.table.begin(replace(lease, class_=class_, host=self.settings.name))
            self.rng.continue_after(lease.lease)  # the containers of a block have higher numbers than the block
            return
        known = self.register.changes.get(lease.at)
        number = known.number + 1 if known else 1
        claim = self.possession.ring.at(lease.at)
        self.table.begin_lasting(Registration(lease.at, claim, number, replace(lease, class_=DEVICE), held=True))

    def would_adopt(self, lease: Lease) -> bool:
        """Whether the removal of this host would adopt one of its leases. Then leaving must not end it either (S45)."""
        owner = self.possession.ring.at(lease.at).owner
        is_own = owner == self.me or owner in self.former.peers
        return is_own and self.settings.copies > 0 and outlives_host(lease)

    def hand_over(self) -> bool:
        """Turn the single leases that must outlive this host into adopted ones. Returns whether there were any.

        A lease stays as it is while this host does not possess its address, or a block lies around it.
        """
        singles = (lease for lease in self.leases if lease.class_ != BLOCK and self.would_adopt(lease))
        ready = list(filter(self._rules.may_share, singles))
        for lease in ready:
            adopted = _detached(lease).changed({ADOPTED: self.settings.name})
            self.table.share(replace(adopted, class_=DEVICE))
        return bool(ready)

    def adopted_from(self, peers: Iterable[str]) -> list[Lease]:
        """The adopted leases of the hosts of these peers, as far as this host has them, by address."""
        hosts = set(map(name_of, peers))
        found = (lease for lease in (*self.leases, *self.register.held_within()) if lease.adopted_from in hosts)
        return sorted(found, key=lambda lease: lease.at)


def _detached(lease: Lease) -> Lease:
    """No runtime may release an adopted lease, and it has no routes of its own any more."""
    return lease.changed({VIA: "", TICKET: "", ALSO_ON: ""})
