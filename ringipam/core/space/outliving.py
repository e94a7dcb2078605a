"""Gives a host the claims and blocks back that it has lost with its data before a reboot (safety.md S41).

Their holders outlive a reboot. But a replica from another boot may be that of another machine with this name, which is
only cut off. So these leases wait until an operator says that their peer is off, and begin with that takeover.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from itertools import islice
from typing import Any, NamedTuple

from msgspec import json

from ringipam.core.durable import DropMeta, PutMeta, Stored
from ringipam.core.leases.book import exclude_each_other
from ringipam.core.part import Part
from ringipam.core.settings import name_of
from ringipam.core.state import State
from ringipam.core.wire.members import Standing
from ringipam.model.address import Range
from ringipam.model.lease import BLOCK, EXPOSED, Lease, is_made_by_hand, with_address

OUTLIVING = "outliving "
"""A key in `meta` is this and a former peer."""
NAMED_MAX = 20


class _Read(NamedTuple):
    """What the newest replica of a former peer has."""

    commit: int
    after: str
    """An old disk has had the leases up to this one."""
    leases: list[Lease]


class Outliving(Part):
    def __init__(self, state: State, stored: Stored) -> None:
        super().__init__(state)
        self.read: dict[str, _Read] = {}
        """By former peer. Only for reading."""
        for key in sorted(key for key in stored.meta if key.startswith(OUTLIVING)):
            commit, after, leases = json.decode(stored.meta[key], type=tuple[int, str, list[dict[str, Any]]])
            self.read[key.removeprefix(OUTLIVING)] = _Read(commit, after, list(map(Lease.from_json, leases)))

    def is_newer(self, peer: str, commit: int) -> bool:
        """Whether a replica is newer than those that were read. An older one has leases that have ended."""
        known = self.read.get(peer), self.history.sought.get(peer)
        return all(commit > one.commit for one in known if one is not None)

    def note(self, peer: str, commit: int, leases: Iterable[Lease]) -> None:
        """Store the claims and blocks of a replica, in place of those of an older one."""
        if self.is_newer(peer, commit):
            after = self.read[peer].after if peer in self.read else self.history.sought[peer].after
            forgotten = (one for one in leases if one.lease > after and is_made_by_hand(one) and one.id != EXPOSED)
            inside = (one for one in forgotten if self.ranges.of(one.at) is not None)
            self._store(peer, _Read(commit, after, list(filter(self._is_needed, inside))))

    def pass_on(self) -> None:
        """Store all again, as this host becomes a new peer of the same ring."""
        for peer, read in self.read.items():
            self._store(peer, read)

    def look(self, running: Collection[str]) -> None:
        """Forget the leases of peers that are running elsewhere, and tell operators of the others."""
        for peer in [peer for peer in self.read if peer in running]:
            self._forget(peer)
        self.restore()
        if first := list(islice(self._waiting(self.read), NAMED_MAX + 1)):
            named = ", ".join(map(with_address, first[:NAMED_MAX])) + (" and more" if first[NAMED_MAX:] else "")
            self.effects.warn("outliving", f"this host gets these leases back when its old peer is removed: {named}")
        else:
            self.effects.warnings.pop("outliving", None)

    def wanted(self) -> list[Range]:
        """The addresses that a takeover is to give to this host."""
        return [one.span for one in self._waiting(filter(self.members.is_fenced_off, self.read))]

    def restore(self) -> None:
        """Begin the leases of removed peers whose addresses have come. Call this before a waiting request is served."""
        departed = [] if self.history.fenced else list(filter(self.members.gone, self.read))
        # Of two former peers, the later one knows who has got an address last.
        for peer in sorted(departed, key=lambda peer: [one.lease for one in self.read[peer].leases[-1:]], reverse=True):
            read, member = self.read[peer], self.members.get(peer)
            leases = read.leases if member is not None and member.standing is Standing.REMOVED else []
            for lease in leases:
                if self.possession.possesses_ignoring_hold(*lease.span) and self._is_needed(lease):
                    self.use.begin(lease)
                    self.rng.continue_after(lease.lease)
                    self.effects.log("info", f"restored {with_address(lease)} from a copy of {peer}")
            if not (left := list(filter(self._may_come, leases))):
                self._forget(peer)
            elif len(left) < len(leases):
                self._store(peer, read._replace(leases=left))

    def _waiting(self, peers: Iterable[str]) -> Iterator[Lease]:
        return (one for peer in peers for one in self.read[peer].leases if self._may_come(one) and self._is_needed(one))

    def _may_come(self, lease: Lease) -> bool:
        """Whether a takeover is still to bring its addresses. If another host has got one, the lease had ended."""
        owners = {claim.owner for claim in self.possession.ring.columns(*lease.span)[1]} - {self.me}
        others = (one for one in owners if one and name_of(one) != self.settings.name)
        is_withheld = self.possession.suspended.first(*lease.span) is not None
        return (bool(owners) or is_withheld) and all(map(self.members.gone, others))

    def _is_needed(self, lease: Lease) -> bool:
        """Whether this host stays, nobody has its addresses, and its holder has not asked for others instead."""
        if not self.members.stays(self.me):
            return False
        is_held = any(one.at == lease.at or exclude_each_other(one, lease) for one in self.use.held(*lease.span))
        return not (is_held or any(_answers_instead(one, lease) for one in self.leases.of(lease.id)))

    def _store(self, peer: str, read: _Read) -> None:
        self.read[peer] = read
        text = json.encode((read.commit, read.after, [one.as_json() for one in read.leases])).decode()
        self.effects.change(PutMeta(f"{OUTLIVING}{peer}", text))

    def _forget(self, peer: str) -> None:
        del self.read[peer]
        self.effects.change(DropMeta(f"{OUTLIVING}{peer}"))


def _answers_instead(new: Lease, lost: Lease) -> bool:
    """Whether the request that has made a new lease would get the lost one if it were repeated."""
    is_alike = new.prefix_len == lost.prefix_len if lost.class_ == BLOCK else new.subnet == lost.subnet
    return is_alike and new.lease > lost.lease and new.class_ == (BLOCK if lost.class_ == BLOCK else "container")
