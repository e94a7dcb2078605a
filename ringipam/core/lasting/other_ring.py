"""Asks for the addresses of users, machines and devices from a ring that this host has left (safety.md S36).

All hosts of the old ring know these leases. The first host that joins the new ring asks for all of them:

    brought ── nobody has the address ────────────────────────▶ a lasting lease again
       └────── somebody has it, or its owner cannot be asked ──▶ kept, unreported ── the owner knows ──▶ kept

A *kept* lease is a lease of this host, its *custodian*. It is a conflict until the owner grants the address or an
operator resolves it. The custodian names itself in a shared document. So hosts that come later do not raise the
conflict again while the custodian is a member. Until the owner knows, the later hosts stand by, and keep the lease if
the custodian fails. A custodian never gives a lease up in favour of another custodian, which could fail too. If two
hosts have kept a lease, the conflict stays until an operator resolves it.
"""

from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from itertools import chain
from typing import NamedTuple, override

from msgspec.structs import replace

from ringipam.core import keys
from ringipam.core.conflicts.disputes import Disputes
from ringipam.core.documents.kinds import KEPT
from ringipam.core.durable import Stored
from ringipam.core.holders.admission import Admission, Custodian
from ringipam.core.identity.rejoin import store_brought
from ringipam.core.lasting.lasting import Lasting
from ringipam.core.ownership.search import Searches, Waiter
from ringipam.core.part import Part
from ringipam.core.state import State
from ringipam.errors import RequestError
from ringipam.model.address import Range
from ringipam.model.counts import count_text
from ringipam.model.lease import KEPT_BY, Lease, is_device

CHECK_MS = 1_000
CONFIRM_MS = 10_000
ASKED_MAX = 64
"""How many addresses are asked for at the same time."""
NEXT_MS = 100
"""How soon the next addresses are asked for. Until then, their owners can issue them."""
UNREPORTED = " untold"
"""Follows the custodian's id in the shared document, until the owner of the address knows of the lease."""


class _Asked(NamedTuple):
    lease: Lease
    waiter: Waiter
    since_ms: int


class LeasesFromOtherRing(Part):
    def __init__(self, state: State, stored: Stored, searches: Searches, lasting: Lasting, disputes: Disputes) -> None:
        super().__init__(state)
        self._rules = Admission(state)
        self._searches = searches
        self._lasting = lasting
        self._disputes = disputes
        data = keys.BROUGHT.read(stored.meta) or []
        listed = chain.from_iterable(data.values()) if isinstance(data, dict) else data  # older data has them by host
        self._leases = list(map(Lease.from_json, listed))
        self._kept_here = {lease.lease for lease in self._leases if keys.KEPT_HERE.of(lease.lease).read(stored.meta)}
        """The numbers of the leases that this host has kept. A kept lease that it no longer has was released."""
        for lease in self._leases:
            if not self._is_custodian(lease):
                self.table.reserve(lease)
        self._asked: dict[int, _Asked] = {}
        """Address → the search for it."""
        self._queue: deque[Lease] = deque()
        """The leases that wait for their turn."""
        self._next = self.timers.new(self._ask_next)

    @override
    def enter(self) -> None:
        if self._leases:
            self.timers.every(CHECK_MS, self._check, slows=True)

    @override
    def is_busy(self) -> bool:
        return bool(self._leases)

    @override
    def warnings(self) -> Iterator[str]:
        if brought := sum(self.ranges.of(lease.at) is not None for lease in self.holders.reserved()):
            yield (
                f"this ring has no lease yet for {count_text(brought, 'address')} of users, machines or devices from a"
                " former ring. Other hosts can issue an address until it is leased"
            )

    def _check(self) -> None:
        if self.possession.complete():
            for lease in self._leases:
                if self._has(lease):
                    self._note_kept(lease)  # a new peer has the leases of the former peer, but not its `meta`
                elif self._rules.must_keep_again(lease, self._published(lease), self._kept_here):
                    self._insist_on(self._lasting.name_clashes.as_brought(lease))
        self._queue.clear()
        if not self._may_ask():
            return
        left = [lease for lease in self._leases if not self._is_settled(lease)]
        if left != self._leases:
            self._leases = left
            store_brought(self.effects, left)

    def _ask_next(self) -> None:
        """Ask for more addresses between two checks. Only `_check` looks at all leases and stores the rest."""
        if not self._may_ask():
            return
        for asked in list(self._asked.values()):
            self._is_settled(asked.lease)
        for _ in range(min(len(self._queue), ASKED_MAX - len(self._asked))):
            self._is_settled(self._queue.popleft())
        if self._queue:
            self._next.within(NEXT_MS)

    def _may_ask(self) -> bool:
        must_wait = self.settings.copies and self._lasting.obstacle()  # without copies, gossip alone spreads the leases
        return self._rules.may_bring_any() and not must_wait

    def _is_settled(self, brought: Lease) -> bool:
        """Take the next step for a lease. Returns whether no step is left."""
        if self.ranges.of(brought.at) is not None:
            self.effects.warnings.pop(f"brought {brought.address}", None)
        if self._is_custodian(brought):
            return self._dismiss_others(brought)
        lease = self._lasting.name_clashes.as_brought(brought)
        custodian = self._published(lease)
        if self._rules.stands_by(lease, custodian):
            self._stop(lease.at)
            return False
        if self._rules.is_brought(lease, custodian):
            self._stop(lease.at)
            self.table.end_reservation(lease.at)
            return not self._warn_of_other_hardware(brought)
        if self.ranges.of(lease.at) is None:
            self.effects.warn(
                f"brought {lease.address}",
                f"{lease.id} has {lease.address} from another ring, and this ring does not manage the address. Wait"
                " until all hosts of the other ring have joined. Then add a range that contains the address"
                " (`ringipam range add`)",
            )
            return False
        asked = self._asked.get(lease.at)
        if self._rules.may_bring(lease):
            self._lasting.issue(lease)
            self._lasting.confirm(lease, self.effects.now + CONFIRM_MS)
        elif self._must_insist(lease, asked):
            self._stop(lease.at)
            self._insist_on(lease)
            return self._dismiss_others(lease)
        else:
            if asked is None and len(self._asked) < ASKED_MAX:
                waiter = self._searches.add_waiter(Range(*lease.span), 1, exact=True)
                self._asked[lease.at] = _Asked(brought, waiter, self.effects.now)
            elif asked is None:
                self._queue.append(brought)
                self._next.within(NEXT_MS)
            return False
        self._stop(lease.at)
        return True

    def _warn_of_other_hardware(self, lease: Lease) -> bool:
        """Return whether another host has brought a lease with another MAC address, and no operator has chosen yet.

        One of the two hosts has missed a change of hardware, and neither knows which.
        """
        known = self.register.at(lease.at)
        key = f"hardware {lease.address}"
        if known is None or known.lease != lease.lease or len({known.first_mac, lease.first_mac} - {""}) < 2:
            self.effects.warnings.pop(key, None)
            return False
        self.effects.warn(
            key,
            f"{lease.id} was brought from another ring as {known.first_mac}, and this host knew it as"
            f" {lease.first_mac}. Keep the replaced hardware off. Run `ringipam machine add` with {known.first_mac}."
            f" If {lease.first_mac} is the new hardware, wait 15 s, and run the command again with {lease.first_mac}",
        )
        return True

    def _has(self, lease: Lease) -> bool:
        return lease.lease in self.leases.by_number or lease.lease in self.holders.displaced.keys

    def _is_custodian(self, lease: Lease) -> bool:
        """Whether this host keeps a lease as its own, or did until it was released."""
        return self._has(lease) or lease.lease in self._kept_here

    def _note_kept(self, lease: Lease) -> None:
        if lease.lease not in self._kept_here:
            self._kept_here.add(lease.lease)
            self.effects.put(keys.KEPT_HERE.of(lease.lease), True)

    def _dismiss_others(self, kept: Lease) -> bool:
        """Let later hosts forget a kept lease, once its owner knows of it or it has ended. Returns whether they may.

        If they forgot it earlier and this host failed, nobody would keep the owner from issuing the address (S36).
        """
        if self._has(kept) and self._is_unreported(kept):
            return False
        self._publish(kept, self.me)
        self._kept_here.discard(kept.lease)
        self.effects.drop(keys.KEPT_HERE.of(kept.lease))
        return True

    def _is_unreported(self, kept: Lease) -> bool:
        owner = self.possession.ring.at(kept.at).owner
        return owner != self.me and bool(self._disputes.unconfirmed(owner, kept.span))

    def _published(self, lease: Lease) -> Custodian:
        custodian, unreported, _ = self.shared.of(KEPT).text(lease.lease).partition(UNREPORTED)
        if custodian in self.former.left_behind:
            return Custodian("")  # this host has kept it before, and has given it back to the other ring
        return Custodian(custodian, bool(unreported))

    def _publish(self, kept: Lease, custodian: str) -> None:
        with suppress(RequestError):  # with too many documents, later hosts keep the lease, too
            self.shared.of(KEPT).set(kept.lease, custodian)

    def _must_insist(self, lease: Lease, asked: _Asked | None) -> bool:
        holders = [denied.holder for denied in asked.waiter.refused.values()] if asked is not None else []
        is_overdue = asked is not None and self.effects.now >= asked.since_ms + CONFIRM_MS
        return self._rules.must_insist(lease, holders, is_overdue=is_overdue)

    def _stop(self, address: int) -> None:
        if (asked := self._asked.pop(address, None)) is not None:
            self._searches.remove_waiter(asked.waiter)

    def _insist_on(self, lease: Lease) -> None:
        """Keep a lease as this host's own, and tell the hosts that come later from the old ring."""
        self.table.end_reservation(lease.at)
        self._publish(lease, f"{self.me}{UNREPORTED}")
        self._note_kept(lease)
        lease = lease.changed({KEPT_BY: self.settings.name})
        # An operator has to release the lease here, so the list must show this host.
        self._rules.insist_on(lease if is_device(lease) else replace(lease, host=self.settings.name))
