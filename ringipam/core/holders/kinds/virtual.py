"""Says when a group may use an address, and when the address passes on or is free again (safety.md V6).

Inside the cluster's ranges, a group uses an address only while it has a lasting lease of the address:

    nobody ── claim ──▶ leased ── the plan changes ──▶ ending ── every host has it down ──▶ nobody

* An address that joins a group comes up once it is leased. The group's other addresses stay up.
* An address that leaves a group is marked as *ending*. Each host that hears of the mark takes the address down, and
  then confirms to the owner. The lease must not end before every member has confirmed or was removed.
* In mode `available`, a group can be up on several hosts that cannot reach each other. A label of the lease says so.
  Every member must also confirm a change to `majority`, as the group may still be up somewhere without the voters.

Outside the ranges nobody leases addresses. There, the network and the members are asked before the first start
(features/virtual/first_start.py).
"""

from collections.abc import Callable, Iterable, Mapping

from ringipam.core import keys
from ringipam.core.durable import Stored
from ringipam.core.part import Part
from ringipam.core.settings import name_of
from ringipam.core.state import State
from ringipam.core.wire.members import Standing
from ringipam.model.lease import ENDING, GROUP, MODE, Lease, group_id
from ringipam.model.plan import AVAILABLE, MAJORITY, Group

CHANGING = "changing to majority"
"""The mode of a lease until every member has confirmed that the group is not up there without the voters."""
UNUSED_MS = 60_000
"""A group that was just created may not be known here yet, although another host has leased its addresses."""
UNKNOWN_MS = 5_000
"""The addresses of an earlier process expire within this time. Until then, this host may have addresses unknowingly."""
LEASE_MS = 20_000
"""An address that is up inside the ranges is leased by then, unless somebody else has it."""


def _nobody_was_asked(_group: str, _address: int) -> bool:
    return True


def was_introduced(stored: Stored) -> bool:
    """Whether the members know this host.

    A ring without the key was stored by an earlier release. Its host is a member, and keeps its groups.
    """
    return keys.INTRODUCED.read(stored.meta) if keys.INTRODUCED.is_in(stored.meta) else keys.CLUSTER.is_in(stored.meta)


def may_have_left_group(voter: Part, address: int, peer: str) -> bool:
    """Whether a peer with another plan may wrongly believe that a group has this address, and ask nobody (S40)."""
    if voter.ranges.of(address) is not None:
        return False  # its lease decides
    if not voter.unleased.is_groups(address):
        return True
    name = voter.planned.group_at[address]
    member = voter.members.get(peer)
    has_it = member is not None and member.serving is not None and name in member.serving.holds
    return voter.planned.plan.group[name].mode == AVAILABLE and not has_it


class GroupUse(Part):
    def __init__(self, state: State, *, is_introduced: bool = True) -> None:
        super().__init__(state)
        self.is_introduced = is_introduced
        """Whether the members know this host."""
        self.has_no_holder: Callable[[str, int], bool] = _nobody_was_asked
        """Returns whether the members know no holder of a group's address outside the ranges."""
        self._unused_ms: dict[int, int] = {}
        """Leased address that its group does not have any more → since when this host knows that."""
        self._unleased_ms: dict[int, int] = {}
        """Address that is up inside the ranges without a lease → since when."""
        self.known_ms = self.effects.now + UNKNOWN_MS
        """From when this host knows all addresses that are up here."""

    @property
    def may_host(self) -> bool:
        """Whether any group may be up on this host."""
        return not self.history.fenced and self.members.me.standing is Standing.MEMBER

    @property
    def verifies(self) -> bool:
        """Whether this host waits for `--on-restart verify`, and has heard no host whose data is confirmed.

        All hosts that it reaches may have been removed, and the group deleted. A newcomer has no data to confirm, but
        may have learned everything from an old disk. A newcomer counts as confirmed once it owns addresses, as a
        waiting host grants none.
        """
        if (self.settings.verify and not self.is_introduced) or self.effects.now < self.history.listens_until_ms:
            return True
        known = self.history.known_before
        heard = self.members.heard_ms.keys()
        return known is not None and heard.isdisjoint(known) and heard.isdisjoint(self.possession.ring.owners())

    def may_use(self, name: str, group: Group, address: int) -> bool:
        if self.ranges.of(address) is None:
            if address in self.holders.configured:
                return self.leases.at(address) is None
            return not self.ranges.may_contain(address) and self._is_free_outside(name, address)
        lease = self.register.at(address)
        if lease is None:  # a range was added here while the address was up: it stays up, and is leased soon
            return address in self.holders.configured and self.leases.at(address) is None
        if lease.id != group_id(name) or lease.is_ending:
            return False
        if group.mode == AVAILABLE and not self.is_introduced:
            return False  # nobody would wait for this host before the lease ends
        mode = lease.mode  # "" if an earlier release has made the lease
        if (not mode and group.mode == AVAILABLE) or (mode in (AVAILABLE, CHANGING) and group.mode != AVAILABLE):
            return address in self.holders.configured
        return mode in ("", group.mode or MAJORITY)

    def _is_free_outside(self, name: str, address: int) -> bool:
        """Whether nobody else uses an address outside the ranges. Nobody is asked again once a group has had it."""
        if self.holders.held(address, address + 1):
            return False
        if self.unleased.is_groups(address):
            return True
        has_no_holder = self.has_no_holder(name, address)
        return not (self.table.must_search(address, address + 1) or self.holders.stranger(address)) and has_no_holder

    def is_changing(self, group: Group) -> bool:
        """Whether some member may still believe that the group is in mode `available`."""
        leases = filter(None, (self.register.at(address) for address, *_ in group.placed))
        own = (lease for lease in leases if lease.id == group_id(self.planned.group_at.get(lease.at, "")))
        return group.mode != AVAILABLE and any(lease.mode in (AVAILABLE, CHANGING) for lease in own)

    def must_stop(self, lease: Lease) -> list[str]:
        """The members that have to confirm that the address is down there."""
        stops = lease.is_ending or lease.mode == CHANGING
        return [self.me, *self.members.others()] if stops else []

    def left_by_groups(self) -> dict[int, Lease]:
        """The leases that this host has to end or pass on, by address: the plan has taken them from their groups."""
        return {
            lease.at: lease
            for lease in self.register.held_within()
            if lease.class_ == GROUP
            and group_id(self.planned.group_at.get(lease.at, "")) != lease.id
            and group_id(self.planned.left_out_at.get(lease.at, "")) != lease.id
            and self.possession.may_end_leases(lease.at)
        }

    def heir_of(self, lease: Lease) -> str:
        """The group that gets a lease of `left_by_groups` at once, or "".

        Only in mode `majority`, where the voters decide on which host the address is up.
        """
        heir = self.planned.group_at.get(lease.at, "")
        can_pass_on = heir and self.possession.possesses(lease.at, lease.at + 1)
        return (
            heir if can_pass_on and self.planned.plan.group[heir].mode != AVAILABLE and lease.mode == MAJORITY else ""
        )

    def due_to_end(self, unused: Iterable[int]) -> list[int]:
        """Return the addresses whose leases may end by now. `unused` are all of `left_by_groups` that have no heir."""
        is_known = self.shared.compared or not self.members.others()
        now = self.effects.now
        self._unused_ms = {at: self._unused_ms.get(at, now) for at in unused} if is_known else {}
        return [address for address, since_ms in self._unused_ms.items() if now >= since_ms + UNUSED_MS]

    def labels(self, lease: Lease) -> dict[str, str]:
        """The changes of labels that the lease of a group needs; an empty value deletes one."""
        group = self.planned.plan.group.get(lease.id.partition(":")[2])
        if lease.class_ != GROUP or group is None:
            return {}
        wanted = {ENDING: "", MODE: group.mode or MAJORITY}
        return {key: value for key, value in wanted.items() if lease.labels.get(key, "") != value}

    def first_labels(self, lease: Lease) -> dict[str, str]:
        """Like `labels`, but announces a change first if other hosts may have the address up under the old mode."""
        labels = self.labels(lease)
        return {**labels, MODE: CHANGING} if self.is_second_step(lease, labels) else labels

    def is_second_step(self, lease: Lease, labels: Mapping[str, str]) -> bool:
        if labels.get(MODE) == MAJORITY:
            return lease.mode in (AVAILABLE, CHANGING)
        # Only voters keep the former group away.
        return labels.get(MODE) == AVAILABLE and lease.mode != AVAILABLE and lease.is_passed

    # ── what is up here ────────────────────────────────────────────────────────────────────────────

    def report(self, configured: frozenset[int]) -> None:
        """The daemon says which virtual addresses are configured here."""
        self._note_introduced()
        self.holders.configured = configured
        self.known_ms = now = self.effects.now
        unleased = (at for at in configured if self.register.at(at) is None and self.ranges.of(at) is not None)
        self._unleased_ms = {at: self._unleased_ms.get(at, now) for at in unleased}
        self.holders.contested = frozenset(at for at, since in self._unleased_ms.items() if now >= since + LEASE_MS)

    def _note_introduced(self) -> None:
        """Note when the members know this host.

        A newcomer may have learned everything from a host that has left, and nobody asks that host for its members. All
        members know the owners of addresses. So this host has to be an owner, or to have heard an owner.
        """
        if self.is_introduced or not self.planned.plan.group or self.possession.awaits_confirmed_owner():
            return
        heard = {self.me, *self.history.heard, *self.members.heard_ms}
        if any(owner in heard and not self.members.gone(owner) for owner in self.possession.ring.owners()):
            self.is_introduced = True
            self.effects.put(keys.INTRODUCED, True)

    def why_not_confirming(self, leases: Iterable[Lease]) -> str:
        """Why a confirmation by this host does not count, or "".

        A clone would speak for its twin, too. But a clone does not hear the members that are linked with its twin.
        """
        if (silent := self.history.not_heard()) and any(map(self.must_stop, leases)):
            return f"has not heard from {name_of(silent[0])} since it has started or was cut off"
        return ""

    def may_confirm(self, addresses: frozenset[int], up: frozenset[int]) -> bool:
        """Whether these addresses are down here, or `up` as their leases allow."""
        return self.effects.now >= self.known_ms and addresses & self.holders.configured <= up
