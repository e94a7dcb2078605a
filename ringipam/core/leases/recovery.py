"""Gets the leases of a lost or old disk back from replicas, before this host issues anything (safety.md S27).

Its containers may still be running. Members that cannot be reached are asked when they are back, and the removal of the
former peer waits for that. What no replica contains stays with the former peer until that is removed.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from ringipam.core.leases.book import exclude_each_other, takes_place_of
from ringipam.core.leases.listing import Found, Listings
from ringipam.core.leases.repeated import merged
from ringipam.core.members.history import NOT_NEEDED, Sought
from ringipam.core.members.links import Links
from ringipam.core.members.rejoin import Rejoins, Restored
from ringipam.core.members.shared import FORMER
from ringipam.core.part import Part
from ringipam.core.ring.ring import Ring
from ringipam.core.settings import name_of
from ringipam.core.state import State
from ringipam.core.wire.leases import ReplicaInfo
from ringipam.core.wire.members import Health, Standing
from ringipam.errors import RequestError
from ringipam.model.address import ALL_ADDRESSES
from ringipam.model.attachment import BOOT
from ringipam.model.lease import ACTIVE, BLOCK, Lease, spare_pool

INTERVAL_MS = 1_000
HOLD_MS = 5_000
"""How long a host with an empty disk issues nothing, if the members that may have a replica do not answer."""


class _Fetched(NamedTuple):
    """The leases of a former peer that are to be restored."""

    peer: str
    leases: list[Lease]
    kept: dict[str, Lease]
    """The leases of an old disk that stay although these lack them, by number, each in its latest known form."""
    replaces: bool = False
    is_late: bool = False


class Recovery(Part):
    def __init__(self, state: State, links: Links, listings: Listings, rejoins: Rejoins) -> None:
        super().__init__(state)
        self._links = links
        self._listings = listings
        self._rejoins = rejoins
        self._timer = self.timers.new(self._look, INTERVAL_MS)
        self._hold_until_ms: int | None = None
        self._searching = False
        self._earlier = frozenset({*self.members.others(), self.history.formerly})
        """The peers that the disk knew at the start. With an old disk, later peers of this host are not among them."""
        self._old_ring = Ring(ALL_ADDRESSES)
        """The ring of an old disk. The leases of a newer replica were made after the grants in it."""
        self._settled: set[str] = set()
        """Former peers whose leases cannot be restored."""
        self._reported: set[str] = set()
        self.history.is_unsought = self._is_unsought

    def start(self) -> None:
        self.rng.continue_after(self.leases.last)
        self.history.begin()
        if not self.settings.copies:
            self.history.recover(needed=False)

    def enter(self) -> None:
        owns_all = self.possession.complete() and {*self.possession.ring.owners()} == {self.me}
        if owns_all and not self.members.others():  # it has formed the ring alone, so nobody has a replica
            self.history.recover(needed=False)
        self._timer.within()

    def note_changes(self) -> None:
        """Begin at once if it has just turned out that the disk is old."""
        if self.history.lost_data and self._hold_until_ms is None and self._is_needed():
            self._timer.within()

    def _is_needed(self) -> bool:
        went_back = self.history.lost_data or (self.history.fenced and self.members.me.standing is Standing.REMOVED)
        needed = self.history.recovering or (went_back and self._former_peers(self.members.others()))
        return bool(needed and self.settings.copies and self.possession.cluster and not self._searching)

    def _look(self) -> None:
        self._report_former_peers()
        self._name_former_peers()
        if not self._is_needed():
            self._ask_returned()
            return
        if self._hold_until_ms is None:
            self._hold_until_ms = self.effects.now + HOLD_MS
            if self.history.lost_data:
                self._old_ring = Ring.from_tokens(ALL_ADDRESSES, list(self.possession.ring.tokens()))
                self._seek(self.me)  # an operator may rejoin before the search has ended
        if former := self._former_peers(self.members.others()):
            self._searching = True
            self._listings.find(self._found, without=former, former=former)
        elif self.possession.complete():  # so the owners of all addresses are known, and none is a former peer
            self.history.recover(needed=False)
        if self.effects.now >= self._hold_until_ms:
            self.history.recover(needed=False)

    def _report_former_peers(self) -> None:
        """Tell the others that former peers of this host are dead, as they may not have noticed yet.

        A peer that is alive after all refutes that.
        """
        for peer in self.history.former:
            if peer not in self._reported and (member := self.members.get(peer)) is not None:
                self._reported.add(peer)
                self.members.learn([member._replace(health=Health.DEAD)], self.me)

    def _name_former_peers(self) -> None:
        """Let a former peer say so if its disk turns up again, and say that for this peer."""
        if self.history.on_hold or not self.shared.compared:
            return
        new = (one for one in self.history.former if not (self.members.gone(one) or self.shared.has_named_former(one)))
        documents = {f"{FORMER}{peer}": self.me for peer in new}
        if f"{FORMER}{self.me}" in self.shared.contents:
            documents[f"{FORMER}{self.me}"] = ""
        with suppress(RequestError):  # there are too many names
            self.shared.change(documents)

    def _former_peers(self, known: Iterable[str]) -> list[str]:
        """The peers that this host was before its disk was lost. With an old disk, that is also this peer itself."""
        done = {*self.history.former, *self._settled, self.me, *(self._earlier if self.history.fenced else ())}
        done.update(self.history.left_behind)  # `_ask_returned` knows which of their replicas count
        found = [peer for peer in known if name_of(peer) == self.settings.name and peer not in done]
        return [self.me, *found] if self.history.lost_data and self.me not in self._settled else found

    def _found(self, found: Found) -> None:
        """Fetch the newest replica of each former peer, unless that peer is running.

        After a reboot or on another machine, the containers of the former peer are not running here. They may be
        running elsewhere, if that machine is only cut off.
        """
        self._searching = False
        if self.history.fenced and found.waiting and self.effects.now < (self._hold_until_ms or 0):
            return  # after a partition they return one by one, and the first may have an old replica
        usable: list[tuple[int, str, str]] = []
        # A host with an old disk may not know a later peer of its own yet.
        for peer in self._former_peers(dict.fromkeys([*self.members.others(), *found.replicas])):
            replica, source = found.replicas.get(peer, (None, ""))
            if peer in found.linked and (peer != self.me or self._may_run_elsewhere(found)):
                if self.effects.now < (self._hold_until_ms or 0):
                    return  # the links of its former process may be about to end
                continue
            elsewhere = replica is not None and not self._is_of_this_boot(replica)
            if elsewhere or replica is None:
                self._seek(peer, found.not_ahead(peer))
            if elsewhere or (replica is None and peer != self.me and not found.waiting):
                self._settled.add(peer)
                self._timer.within()
            elif replica is not None:
                usable.append((replica.age_ms, peer, source))
        # The latest peer had the leases of the earlier ones, too. What these had besides only fills gaps.
        usable = sorted(usable, key=lambda one: (one[1] == self.me, one[0]))[:1]
        for _, peer, source in usable:
            self._searching = True
            self._seek(peer)  # in case the fetch fails
            self._listings.fetch(peer, source, partial(self._fetched, peer, found))

    def _is_of_this_boot(self, replica: ReplicaInfo) -> bool:
        return bool(replica.machine) and replica.machine == self.settings.boot_id

    def _may_run_elsewhere(self, found: Found) -> bool:
        """Whether another process of this peer may be running, from a copy of its data.

        Then a member has just met both, or is linked with that one and not with this. The answers of others may reach
        only that one.
        """
        if self.effects.now < self.history.copy_until_ms:
            return True
        return any(self._links.link_to(member) is None for member in found.linked[self.me]) or any(
            map(self.members.reachable, found.waiting)
        )

    def _fetched(self, peer: str, found: Found, leases: list[Lease] | None) -> None:
        self._searching = False
        self._timer.after(INTERVAL_MS if leases is None else 0)
        if leases is None:
            return
        unknown = self._unknown_to(peer, leases)
        own_replica, source = found.replicas.get(self.me, (None, ""))
        at_start = self.history.commits.at_start
        has_newer = own_replica is not None and own_replica.commit > at_start and self._is_of_this_boot(own_replica)
        if has_newer and peer != self.me and self.me in self.history.sought:
            self._seek(self.me, commit=at_start)  # replicas from before the old disk have leases that had ended
        if unknown and has_newer:
            self._searching = True
            self._listings.fetch(self.me, source, partial(self._take_first, peer, found, leases, unknown))
        else:
            self._take_first(peer, found, leases, unknown, None)

    def _unknown_to(self, peer: str, leases: list[Lease]) -> set[str]:
        """The leases of an old disk that a later peer with these leases may not have got back before it failed."""
        if not self.history.fenced or peer == self.me or self.members.gone(self.me):
            return set()
        latest = self.history.issued_after
        got_back = (one.lease for one in leases if one.lease <= latest or self._old_ring.at(one.at).owner == self.me)
        last, of = max(got_back, default=""), defaultdict[str, list[Lease]](list)
        for lease in leases:
            of[lease.id].append(lease)
        return {one.lease for one in self.leases if one.lease > last and not self._is_outdated(one, of[one.id])}

    def _take_first(
        self, peer: str, found: Found, leases: list[Lease], unknown: set[str], newer: list[Lease] | None
    ) -> None:
        """Restore from the first replica. `unknown` leases stay, unless a `newer` replica of this peer lacks them."""
        self._searching = False
        kept = {one.lease: one for one in (self.leases if newer is None else newer) if one.lease in unknown}
        replica, _ = found.replicas[peer]
        is_newer = peer != self.me or replica.commit > self.history.commits.at_start
        note = partial(self._note_fetched, peer, found, leases)
        self._restore(_Fetched(peer, leases, kept, replaces=is_newer and bool(self.history.fenced)), note)

    def _note_fetched(self, peer: str, found: Found, leases: list[Lease]) -> None:
        replica, source = found.replicas[peer]
        is_whole = not found.reached(peer)  # otherwise another replica can have earlier leases
        if peer == self.me and (source in self.history.once_heard or replica.commit <= self.history.commits.at_start):
            self._seek(peer, [source])  # the old disk may have written it, so its commit says nothing about the others
        else:
            self._seek(peer, found.not_ahead(peer), replica.commit, leases if is_whole else ())
        # That peer may itself have been waiting for replicas of earlier ones, which any member can have.
        for earlier in self._former_peers(self.members.others()):
            its = [lease for lease in leases if self.possession.ring.at(lease.at).owner == earlier]
            # A member that has just started can still report it as alive.
            if earlier != peer and (its or earlier == self.me or not self.members.reachable(earlier)):
                self._seek(earlier, leases=its if is_whole else ())

    def _restore(self, fetched: _Fetched, note: Callable[[], None]) -> None:
        """Take leases of a former peer. `note` is called in the same record: a fenced host may never get that far."""
        peer = fetched.peer

        def result() -> Restored:
            restored, lost = self._restorable(fetched)
            owners = (self.possession.ring.at(lease.at).owner for lease in restored)
            earlier = (owner for owner in owners if name_of(owner) == self.settings.name and owner != self.me)
            mine = [self.me] if self.history.fenced else []
            former = tuple(dict.fromkeys([*self.history.former, *mine, peer, *earlier]))
            note()
            return Restored(restored, former, lost)

        if self.history.fenced:
            self._searching = True  # until this host is the new peer
            self._rejoins.restore(result)
            return
        restored, former, lost = result()
        for lease in restored:  # the replica of an earlier peer may have come first, without a claim or a mark
            if self.leases.by_number.get(lease.lease, lease) != lease:
                self.use.relabel(lease)
        new = [lease for lease in restored if self.leases.at(lease.at) is None]
        for lease in new:
            self.use.begin(lease)
            self.use.compare_with_lasting(lease)
        self.rng.continue_after(self.leases.last)
        for rival in lost:
            self.possession.add_conflict(*rival.span, (self.me, peer), peer)
            self.history.rivals.add(rival)
        self.history.add_former(former)
        self.effects.log("warning", f"restored {len(new)} leases of {peer} from a copy on another host")

    def _restorable(self, fetched: _Fetched) -> tuple[list[Lease], list[Lease]]:
        """The leases of a replica and those that this host made later, none of which excludes another; and those that
        were left out although a container may have them.

        The replica may lack the last second, in which `peer` can have released an address, and granted it to another
        host or issued it to a user. Such leases are left out. Others are kept even if somebody else has the address, as
        is what this host issued later, so that a conflict becomes known. Only a replica that is newer than an old disk
        `replaces` the earlier leases there. It does not if this process had current data: then the replica is that of a
        clone, or the running machine was put back together with its containers.
        """
        peer, leases, kept, replaces, is_late = fetched
        latest = self.history.issued_after or max((lease.lease for lease in leases), default="")
        keeps_all = not replaces or self.history.was_current
        own = [lease for lease in self.leases if keeps_all or lease.lease > latest or lease.lease in kept]
        # Of a block that was made again, the first number stays: the containers of both are younger than that.
        blocks = {(lease.id, lease.span): lease.lease for lease in leases if lease.class_ == BLOCK}
        own = [replace(lease, lease=blocks.get((lease.id, lease.span), lease.lease)) for lease in own]
        copied = kept | {lease.lease: lease for lease in leases}
        own = [self._merged(lease, copied.get(lease.lease, lease), is_newer=replaces) for lease in own]

        # An old disk gives a user the address of a lease that it has forgotten, so that proves no release. Nor does a
        # grant, once the ring of that disk is no longer known.
        was_old = self._was_old(peer)

        def is_current(lease: Lease) -> bool:
            earlier = self._old_ring.columns(*lease.span)[1] if replaces else ()
            claims = [one for one in self.possession.ring.columns(*lease.span)[1] if one not in earlier]
            granted = any(one.writer == peer and name_of(one.owner) != self.settings.name for one in claims)
            granted &= not (is_late and was_old)
            lasting = (one for one in self.register.within(*lease.span) if one.held and one.claim.owner == peer)
            later = (one.lease for one in lasting if one.lease.lease >= lease.lease)  # a claim can become a device
            proofs = (one for one in later if one.lease == lease.lease or not was_old)
            return not granted and not any(exclude_each_other(lease, one) for one in proofs)

        numbers = {lease.lease for lease in own}

        def is_rival(lease: Lease) -> bool:
            found = (other for other in self.use.held(*lease.span) if other.lease in numbers)
            return any(exclude_each_other(lease, other) for other in found)

        known = [lease for lease in leases if lease.lease not in numbers and is_current(lease)]
        last = {lease.at: lease for lease in known}  # twins write to one replica, so it can have an address twice
        rivals = [lease for lease in known if is_rival(lease) or last[lease.at] is not lease]
        left_out = {lease.lease for lease in rivals}
        return [*(lease for lease in known if lease.lease not in left_out), *own], rivals

    def _was_old(self, peer: str) -> bool:
        return peer == self.me or peer in self.history.accounted

    def _merged(self, own: Lease, copied: Lease, *, is_newer: bool) -> Lease:
        return merged(own, copied, is_newer=is_newer, was_asked_for=own.lease in self.leases.asked)

    # ── members that answer late ─────────────────────────────────────────────────────────────────

    def _seek(self, peer: str, answered: Iterable[str] = (), commit: int = 0, leases: Iterable[Lease] = ()) -> None:
        """Note that these members have no newer replica of a former peer than the one with these leases.

        Leases that this host has already do not count: those made with an old disk are later than the forgotten ones.
        """
        first = Sought(0, self.history.issued_after if peer == self.me else "", ())
        before = self.history.sought.get(peer) or self.history.left_behind.get(peer, first)
        after = max([before.after, *(lease.lease for lease in leases if lease.lease not in self.leases.by_number)])
        heard = sorted(one for one in {*before.answered, *answered} if not self.members.gone(one))
        self.history.seek(peer, Sought(max(commit, before.commit), after, tuple(heard)))

    def _is_unsought(self, peer: str) -> bool:
        """Whether a peer may be a former one that the first search has missed. The members in reach may not know it."""
        history = self.history
        if name_of(peer) != self.settings.name or not self.settings.copies or self.members.gone(peer):
            return False
        known = self.me, history.formerly, *history.former, *history.sought, *history.accounted
        return peer not in known and history.left_behind.get(peer) != NOT_NEEDED

    def _ask_returned(self) -> None:
        """Ask the members that have not answered, once they can be reached. Some may have joined during a partition."""
        for peer in filter(self._is_unsought, self.members.others()):
            if not self.members.reachable(peer):
                self._seek(peer)
        for peer, sought in list(self.history.sought.items()):
            back = set(filter(self.members.reachable, self.history.unanswered([peer])))
            if self.members.gone(peer):
                self.history.seek(peer, None)
            elif back and not (self._searching or self.history.fenced):
                self._searching = True
                without = [one for one in self.members.others() if one not in back]
                done = partial(self._found_late, peer, sought.commit)
                self._listings.find(done, without=without, former=self.history.sought)

    def _found_late(self, peer: str, commit: int, found: Found) -> None:
        replica, source = found.replicas.get(peer, (None, ""))
        reached = found.reached(peer)
        if replica is None or max(replica.commit, reached) <= commit or not self._is_of_this_boot(replica):
            self._fetched_late(peer, found.not_ahead(peer), [])
        elif peer in found.linked or self.members.reachable(peer):
            self._searching = False  # it may be running (S35)
        else:  # an old disk may have written this replica, so the other members are asked again
            self._listings.fetch(peer, source, partial(self._fetched_late, peer, {source}, is_partial=bool(reached)))

    def _fetched_late(
        self, peer: str, answered: set[str], leases: list[Lease] | None, *, is_partial: bool = False
    ) -> None:
        self._searching = False
        sought = self.history.sought.get(peer)
        if leases is None or sought is None or self.history.fenced:
            return
        copied = self._from_replicas(leases)
        self._seek(peer, answered, leases=() if is_partial else leases)
        for lease in leases:
            own = self.leases.by_number.get(lease.lease, lease)
            # Other labels than those of CNI, such as the state of a spare address, are current here.
            if (both := self._merged(own, lease, is_newer=BOOT in own.labels)) is not own:
                self.use.relabel(both)
        # After a clock was set back, new numbers are only greater than those of the leases that have not ended.
        # A partial replica can still have many that have.
        had = (one.lease for one in leases if one.lease == sought.after or one.lease in self.leases.by_number)
        after = sought.after if is_partial else min(sought.after, max(had, default=""))
        if missing := [lease for lease in leases if self._is_missing(peer, lease, after, copied)]:
            self._restore(_Fetched(peer, missing, {}, is_late=True), lambda: None)

    def _from_replicas(self, leases: Iterable[Lease]) -> set[str]:
        """The leases here with the same ids that earlier replicas have brought.

        They prove no restart of a container, as their numbers can be from a clock that was ahead.
        """
        own = (one for holder in {lease.id for lease in leases} for one in self.leases.of(holder))
        found = ((one.lease, self.history.sought.get(self.possession.ring.at(one.at).owner)) for one in own)
        return {number for number, sought in found if sought is not None and number <= sought.after}

    def _is_missing(self, peer: str, lease: Lease, after: str, copied: set[str]) -> bool:
        """Whether a lease is still needed, after this host has worked without it. Up to `after`, it knew all leases.

        A spare address was taken down unless a socket uses it, so only a mark says that something still needs it. An
        older replica can have had the lease without its mark. If a socket may still use it and another lease has its
        address, it is needed to show that conflict. A later one proves its end, unless an old disk has made that.
        """
        if spare_pool(lease.id):
            is_hidden = any(one.lease < lease.lease or self._was_old(peer) for one in self.use.held(*lease.span))
            is_needed = lease.marked or (is_hidden and lease.state == ACTIVE and lease.lease > after)
            return bool(is_needed) and lease.lease not in self.leases.by_number
        later = (one for one in self.leases.of(lease.id) if one.lease not in copied)
        return lease.lease > after and not self._is_outdated(lease, later)

    def _is_outdated(self, lease: Lease, later: Iterable[Lease]) -> bool:
        """Whether its container has got another address in its place. Outside the ranges, the routes decide."""
        is_by_routes = bool(lease.ticket) and self.ranges.of(lease.at) is None
        return is_by_routes or any(takes_place_of(one, lease) for one in later)
