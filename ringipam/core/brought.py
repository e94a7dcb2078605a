"""Asks for the addresses of users, machines and devices of a ring that this host has left ("Two rings").

All hosts of the old ring know these leases, and the first one that comes asks for all of them:

    brought ── nobody has the address ──▶ a lasting lease again
       └────── somebody has it ── the owner in the old ring comes, or nobody for some minutes ──▶ a conflict

Only one host should raise a conflict. So that is left to the one that owned the address in the old ring, while it may
still come. It then keeps the lease as one of its own, until an operator has resolved the conflict (core/disputes.py).
"""

from __future__ import annotations

from msgspec import json
from msgspec.structs import replace

from ringipam.address import Range
from ringipam.core.durable import Stored
from ringipam.core.lasting import Lasting
from ringipam.core.part import Part
from ringipam.core.rejoin import BROUGHT, FIRST_MAC, brought
from ringipam.core.search import Searches, Waiter
from ringipam.core.settings import NEVER
from ringipam.core.state import State
from ringipam.lease import DEVICE, Lease, is_device, machine_of
from ringipam.messages import Denial

CHECK_MS = 1_000
PATIENCE_MS = 300_000
"""How long a host leaves conflicts to the former owners of the addresses. A random part is added."""
CONFIRM_MS = 10_000
ASKED_MAX = 64
"""How many addresses are asked for at the same time."""


class Brought(Part):
    def __init__(self, state: State, stored: Stored, searches: Searches, lasting: Lasting) -> None:
        super().__init__(state)
        self._searches = searches
        self._lasting = lasting
        data = json.decode(stored.meta.get(BROUGHT) or "{}")
        self._leases = {name: list(map(Lease.from_json, some)) for name, some in data.items()}
        for lease in (one for some in self._leases.values() for one in some):
            self.use.reserve(lease)
        self._asked: dict[int, Waiter] = {}
        """Address → the search for it."""
        self._taken: set[int] = set()
        """Addresses that somebody has in this ring."""
        self._check_ms = self.effects.now
        self._alone_ms = self.effects.now + self.rng.between(PATIENCE_MS, 2 * PATIENCE_MS) if data else NEVER

    @property
    def deadline(self) -> int:
        return self._check_ms if self._leases else NEVER

    def tick(self) -> None:
        if self.effects.now < self._check_ms:
            return
        self._check_ms = self.effects.now + CHECK_MS
        is_known = self.register.compared or not self.members.others()
        if not self.possession.complete() or not is_known or self.history.on_hold or self._lasting.obstacle():
            return
        left = {
            name: [lease for lease in leases if not self._is_settled(lease, name)]
            for name, leases in self._leases.items()
        }
        left = {name: leases for name, leases in left.items() if leases}
        if left != self._leases:
            self._leases = left
            self.effects.change(brought(left))

    def _as_here(self, lease: Lease) -> Lease:
        """A machine whose name another one has in this ring becomes a device: it keeps the address, without DHCP."""
        labels = {key: value for key, value in lease.labels.items() if key != FIRST_MAC}
        first, here = lease.labels.get(FIRST_MAC, ""), self.shared.mac_of(machine_of(lease.id) or lease.id)
        if first and here and first != here:
            return replace(
                lease, id=f"{lease.id.partition(':')[2]}.{first.replace(':', '-')}", class_=DEVICE, labels={}
            )
        return replace(lease, labels=labels)

    def _is_settled(self, brought: Lease, owner: str) -> bool:
        """Take the next step for a lease. Returns whether there is none left."""
        lease = self._as_here(brought)
        known = self.register.changes.get(lease.at)
        if known is not None and (known.lease.lease == lease.lease or (known.held and known.lease.id == lease.id)):
            self._stop(lease.at)  # another host was faster
            self.use.end_reservation(lease.at)
            return True
        if self.ranges.of(lease.at) is None:
            self.effects.warn(
                f"brought {lease.address}",
                f"{lease.id} has {lease.address} from another ring, and this one does not manage that: add a range that"
                " contains it (`ringipam range add`)",
            )
            return False
        self.effects.warnings.pop(f"brought {lease.address}", None)
        if owner == self.settings.name or self.effects.now >= self._alone_ms:
            self._stop(lease.at)
            self._insist_on(lease)
            return True
        if self.possession.possesses(*lease.span):
            self._stop(lease.at)
            self.use.end_reservation(lease.at)
            if self.use.holder(lease.at) is None:
                self._lasting.issue(lease)
                self._lasting.confirm(lease, self.effects.now + CONFIRM_MS, lambda _: None)
                return True
        elif lease.at in self._asked:
            if any(denied.reason is Denial.IN_USE for denied in self._asked[lease.at].refused.values()):
                self._stop(lease.at)
                self._taken.add(lease.at)
        elif lease.at not in self._taken and len(self._asked) < ASKED_MAX:
            self._asked[lease.at] = self._searches.add_waiter(Range(*lease.span), 1, exact=True)
        return False

    def _stop(self, address: int) -> None:
        if (waiter := self._asked.pop(address, None)) is not None:
            self._searches.remove_waiter(waiter)

    def _insist_on(self, lease: Lease) -> None:
        """Keep a lease even if somebody else has the address. Then that is a conflict."""
        self.use.end_reservation(lease.at)
        rival = self.leases.at(lease.at)
        if rival is None:
            # An operator has to release it here, and finds this host in the list.
            self.use.begin(lease if is_device(lease) else replace(lease, host=self.settings.name))
            return
        self.possession.add_conflict(*lease.span, (self.me,), self.me, (lease.id, rival.id))
        text = f"{lease.id} has lost {lease.address}, which {rival.id} has here: allocate another address"
        self.effects.log("error", text)
