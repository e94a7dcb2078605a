"""Keeps a removed host from replacing the lasting leases that members have confirmed since (safety.md S29).

A takeover stores lasting leases under a new claim, which outranks all changes under older claims. Suppose that the
coordinator is itself removed before any member has heard of its takeover. The members then go on under the older claim.

When the removed host starts again, the members refuse its changes, and it takes theirs. The members still learn its
leases of addresses that nobody has, as these addresses may be in use.
"""

from collections.abc import Iterable

from ringipam.core.part import Part
from ringipam.core.wire.leases import Registration
from ringipam.core.wire.members import Standing


class RemovedHostFilter(Part):
    def learn(self, changes: Iterable[Registration], sender: str) -> None:
        """Store the changes that `sender` knows, except those that a removed host's takeover has made outdated."""
        is_out = self._is_removed(self.me)
        # If hosts have removed each other, no member remains whose leases could count for more.
        distrusts = self._is_removed(sender) and (not is_out or bool(self.members.others()))
        gives_way = is_out and not self.members.gone(sender)
        for change in changes:
            known = self.register.changes.get(change.address)
            if known is None:
                self.table.learn_lasting([change])
            elif distrusts and self._undoes(change, known) and not self._only_renews(change, known):
                self.register.refused.add(sender)
            else:
                overrules = gives_way and self._undoes(known, change) and not _is_same(change, known)
                self.table.learn_lasting([change], overrules=overrules)

    def _undoes(self, change: Registration, other: Registration) -> bool:
        """Whether a removed host's takeover lets `change` replace the lease in `other`, or revive an ended lease."""
        replaces_or_revives = other.held or (change.held and other.lease.lease == change.lease.lease)
        return replaces_or_revives and change.claim.epoch > other.claim.epoch and self._is_removed(change.claim.owner)

    def _is_removed(self, peer: str) -> bool:
        return self.members.standing(peer) is Standing.REMOVED

    def _only_renews(self, change: Registration, known: Registration) -> bool:
        """Whether a lease only gets the new claim, which DHCP needs (S30). A silent member may know a later change."""
        hears_all = all(map(self.members.reachable, self.members.others()))
        return _is_same(change, known) and self.register.compared and hears_all


def _is_same(first: Registration, second: Registration) -> bool:
    return first._replace(claim=second.claim) == second
