"""Explains why this host cannot issue an address: for `status`, and for the errors of requests."""

from collections.abc import Sequence
from typing import NamedTuple

from ringipam.core.holders.earlier_boot import of_earlier_boot
from ringipam.core.members.election import Election
from ringipam.core.ownership.search import TEMPORARY, Searches, Waiter
from ringipam.core.ring.intervals import difference
from ringipam.core.state import State
from ringipam.core.wire.members import Standing
from ringipam.core.wire.space import Denial
from ringipam.model.address import Range

LEAVING = "this host is leaving the ring: allocate on another"
STARTING = "waiting for the hosts that own the addresses, which have just started"
OWNERS_MAX = 4
"""How many owners an error names, unless only one more would be left."""
STRANGERS = "other devices or the hosts use what is free: see `ringipam conflicts` and `ringipam why`"
REFUSALS = {
    Denial.NO_SPACE: "none free",
    Denial.IN_USE: "in use there",
    Denial.NOT_AVAILABLE: "cannot give it now",
    Denial.NO_WITNESS: "needs a second member to confirm this host: start one,"
    " or remove members that are switched off for good",
    Denial.NOT_YET: "is still learning what it owns",
    Denial.RESTING: "none free until addresses have rested: 30 s, or 10 min after `machine remove`",
    Denial.FENCED: "is fenced, or grants nothing to this host",
}


class Owner(NamedTuple):
    host: str
    owned: int
    obstacle: Denial | str | None
    """Why it gives nothing, in words if no denial says it. None if it has free addresses."""

    @property
    def is_full(self) -> bool:
        return self.obstacle is Denial.NO_SPACE

    @property
    def state(self) -> str:
        return REFUSALS[self.obstacle] if isinstance(self.obstacle, Denial) else self.obstacle or "has some free"


class Obstacles:
    """Puts the obstacles into words. It changes nothing."""

    def __init__(self, state: State, election: Election, searches: Searches) -> None:
        self._state = state
        self._election = election
        self._searches = searches

    def of_host(self) -> str:
        """Why this host issues no new leases, at the moment or for good; "" if it does."""
        is_leaving = self._state.members.me.standing is not Standing.MEMBER
        return self._state.history.on_hold or (LEAVING if is_leaving else "")

    def of_default(self) -> str:
        """Why an allocation without a subnet would fail now; "" if it would not."""
        ranges, possession = self._state.ranges, self._state.possession
        if text := self.of_host():
            return text
        if not possession.cluster:
            return self._election.explain()
        if ranges.all and not ranges.default:
            return self.wrong_default()
        reasons = []
        for source in ranges.default:
            issuable = ranges.issuable(source)
            pieces = self._state.pools.available(source.subnet.range, issuable)
            if not pieces:
                reasons.append(self._state.pools.refusal(source.subnet))
                continue
            allowed = difference(pieces, self._state.leases.unavailable(source))
            if self._state.table.space.pick_from(allowed) is not None:
                return ""
            owners = self.owners(issuable, None)
            if any(owner.obstacle is None for owner in owners):
                return ""
            if self._all_owners_learn(issuable):
                return STARTING
            text = self.why_full([issuable], owners) or "its owners are not known yet"
            reasons.append(f"no free address in {source.subnet}: {text}")
        return "; ".join(reasons) or "the ranges are not known yet"

    def _all_owners_learn(self, wanted: Range) -> bool:
        """Whether only other hosts own a range, and none of them knows its addresses yet. Then it only seems full."""
        owners = self._state.possession.ring.owners(*wanted)
        return bool(owners) and all(self._learns(peer, wanted) for peer in owners)

    def _learns(self, peer: str, wanted: Range) -> bool:
        member = self._state.members.get(peer)
        if member is None or peer == self._state.me or not self._state.members.reachable(peer):
            return False
        if self._searches.refusals.get((peer, wanted)) is Denial.NOT_YET:
            return True
        has_free = any(free for _, free in member.free)
        has_used = any(area.leased or area.resting for area in member.usage)
        return not has_free and not has_used

    def wrong_default(self) -> str:
        """The error for a --subnet outside the ranges. A host without --iprange notices only when it joins."""
        subnet, ranges = self._state.settings.subnet, self._state.ranges
        return f"--subnet {subnet} does not lie inside {ranges}: restart this daemon without it"

    def owners(self, wanted: Range, waiter: Waiter | None) -> list[Owner]:
        """The owners of a range, with how much each owns and why it gives nothing."""
        shares = self._state.possession.ring.owners(*wanted).items()
        title = self._state.members.title
        return [Owner(title(peer), owned, self._of_owner(peer, wanted, waiter)) for peer, owned in shares]

    def _of_owner(self, peer: str, wanted: Range, waiter: Waiter | None) -> Denial | str | None:
        members = self._state.members
        if peer == self._state.me:
            return self._own_refusal(wanted)
        if not members.reachable(peer):
            return f"unreachable for {members.unreachable_s(peer, self._state.effects.now)} s"
        if waiter is None:
            return self._expected_answer(peer, wanted)
        return waiter.refused[peer].reason if peer in waiter.refused else "has not answered"

    def why_full(self, wanted: Sequence[Range], owners: list[Owner]) -> str:
        """Why no address is free. The owners come last, as CNI cuts a long message."""
        foreign = self._state.pools.foreign.explain(wanted)
        return "; ".join(filter(None, (foreign, of_earlier_boot(self._state, wanted), owners_text(owners))))

    def _own_refusal(self, wanted: Range) -> Denial | str:
        possession = self._state.possession
        block = self._state.leases.block_over(wanted.start)
        if block is not None and block.returned_by and block.span.covers(wanted):
            return f"a container engine issues them, in the block of {block.id}: choose another subnet"
        if possession.count_withheld(*wanted):
            return "waits until another host knows the new range or the takeover"
        if possession.awaits_round(*wanted):
            return "waits for the outcome of a removal"
        if possession.in_conflict.first(*wanted) is not None:
            return "some are in doubt: see `ringipam conflicts`"
        if self._state.table.space.has_strict_rest(*wanted):
            return Denial.RESTING
        has_strangers = sum(piece.size for piece in self._state.table.without_strangers([wanted])) < wanted.size
        return STRANGERS if has_strangers and self._state.table.space.count_free(*wanted) else Denial.NO_SPACE

    def _expected_answer(self, peer: str, wanted: Range) -> Denial | None:
        """What a reachable owner would answer, judging by its last refusal and the free space that it reported."""
        refusal = self._searches.refusals.get((peer, wanted))
        if refusal is Denial.NO_WITNESS and self._state.me in self._state.possession.ring.owners():
            refusal = None  # an owner needs no witness
        within = self._state.ranges.of(wanted.start)
        # A report covers the whole range, not a part of it. A refused prefetch does not mean that nothing is free.
        is_part_only = within is None or not wanted.covers(within.issuable)
        if refusal is not None and (is_part_only or refusal in TEMPORARY):
            return refusal
        member = self._state.members.get(peer)
        free = member.free_in(within) if member is not None else 0
        pools = self._state.pools
        if free and member is not None and (pools.all or pools.foreign.avoided) and within is not None:
            free = sum(area.free for area in member.usage if area.cidr == within)  # the rest belongs to pools
        return None if free else Denial.NO_SPACE


def owner_details(owners: list[Owner]) -> list[dict[str, object]]:
    return [{"host": owner.host, "owned": owner.owned, "state": owner.state} for owner in owners]


def owners_text(owners: list[Owner]) -> str:
    """Of many owners, name those that may have free addresses, the largest first. The error's details have all."""
    if len(owners) <= OWNERS_MAX + 1:
        return ", ".join(f"{owner.host} owns {owner.owned} ({owner.state})" for owner in owners)
    owners = sorted(owners, key=lambda owner: (owner.is_full, -owner.owned))
    named, others = owners[:OWNERS_MAX], owners[OWNERS_MAX:]
    text = f"{owners_text(named)}, and {len(others)} more hosts own {sum(owner.owned for owner in others)}"
    full = [owner for owner in others if owner.is_full]
    if not full:
        return text
    on_some = "" if len(full) == len(others) else f" on {len(full)} of them"
    return f"{text} ({full[0].state}{on_some})"
