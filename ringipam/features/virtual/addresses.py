"""Knows which virtual addresses are configured here, and confirms that they are down
(core/holders/kinds/virtual.py)."""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import override

from ringipam.core import keys
from ringipam.core.documents.kinds import SEARCHED
from ringipam.core.holders.kinds.virtual import UNKNOWN_MS, GroupUse
from ringipam.core.lasting.hooks import LastingHooks, Wait
from ringipam.core.state import State
from ringipam.model.address import address_text
from ringipam.model.lease import Lease, group_id
from ringipam.model.plan import AVAILABLE, Group

WAIT_MS = 3_000
"""How long another host waits until an address is down here. Then it asks again."""


class VirtualAddresses(LastingHooks):
    def __init__(self, state: State, *, is_introduced: bool = True) -> None:
        super().__init__(state)
        self.rules = GroupUse(state, is_introduced=is_introduced)
        self._barred_from_ms = self.effects.now + UNKNOWN_MS
        """Until then, the wait of `verify` moves no group: the addresses of an earlier process may still be up."""
        self._waits: list[Wait] = []

    # ── groups ───────────────────────────────────────────────────────────────────────────────────

    def usable(self, name: str, group: Group) -> list[tuple[int, int]]:
        """The addresses that a group may use here, with their prefix lengths, if it may be up on this host."""
        return [(address, length) for address, length, _ in group.placed if self.rules.may_use(name, group, address)]

    def barred(self) -> dict[str, str]:
        """Group → why this host cannot have it yet. The others must know that, or they would hand it over."""
        if self.effects.now >= self._barred_from_ms and self.rules.verifies:
            return dict.fromkeys(self.planned.plan.group, "it has heard no member with confirmed data")
        if self.rules.is_introduced:
            return {}
        return {
            name: "it is new, and has reached no member that owns addresses"
            for name, group in self.planned.plan.group.items()
            if group.mode == AVAILABLE and any(self.ranges.of(at) is not None for at, *_ in group.placed)
        }

    def search_anew(self, group: Group) -> None:
        """The host of a group has changed. The answer to an earlier search may have come from the former host."""
        for address, *_ in group.placed:
            if address in self.unleased.taken and self.ranges.of(address) is None:
                self.unleased.want([address], urgent=True)

    def _note_searched(self, configured: frozenset[int]) -> None:
        """Tell all hosts which addresses outside the ranges a group had, so that they take them over at once."""
        for name, group in self.planned.plan.group.items():
            up = sorted(address_text(at) for at, *_ in group.placed if at in configured and self.ranges.of(at) is None)
            if up and not {group.mode, *up} <= {*self.unleased.searched(name)}:
                self.shared.of(SEARCHED).set(name, " ".join([group.mode, *up]))

    def without_lease(self, name: str, group: Group) -> list[tuple[int, int]]:
        """The addresses inside the cluster's ranges whose lease is missing, or does not fit the group any more."""
        unleased = []
        for address, length, _ in group.placed:
            lease = self.register.at(address)
            is_leased = lease is not None and lease.id == group_id(name) and not self.labels(lease)
            if self.ranges.of(address) is not None and not is_leased:
                unleased.append((address, length))
        return unleased

    @override
    def labels(self, lease: Lease) -> dict[str, str]:
        return self.rules.labels(lease)

    @override
    def first_labels(self, lease: Lease) -> dict[str, str]:
        return self.rules.first_labels(lease)

    @override
    def is_second_step(self, lease: Lease, labels: Mapping[str, str]) -> bool:
        return self.rules.is_second_step(lease, labels)

    @override
    def must_stop(self, lease: Lease) -> list[str]:
        return self.rules.must_stop(lease)

    # ── what is configured ───────────────────────────────────────────────────────────────────────

    @override
    def enter(self) -> None:
        if not self.rules.is_introduced:
            self.effects.put(keys.INTRODUCED, value=False)  # in the record in which it gets its ring

    @override
    def start(self) -> None:
        self.timers.new(partial(self.answer, frozenset())).at(self.rules.known_ms)

    @override
    def when_done(self, leases: Sequence[Lease], on_result: Callable[[str], None]) -> None:
        """Call `on_result` with "" once no group of this host uses these addresses against their leases."""
        if reason := self.rules.why_not_confirming(leases):
            on_result(reason)
            return
        wait = Wait(frozenset(lease.at for lease in leases), on_result)
        self._waits.append(wait)
        wait.timer = self.timers.new(partial(wait.end, self._waits, "still has it up")).after(WAIT_MS)
        self.answer(frozenset())

    def answer(self, up: frozenset[int]) -> None:
        """Answer those who wait for addresses that are down, or are `up` as their leases allow."""
        self.holders.configured |= up  # the daemon will configure them
        if self.unleased.is_watched and self.possession.cluster and not self.history.on_hold:
            self._note_searched(self.holders.configured)  # before they are up, as this host could die then
        for wait in [wait for wait in self._waits if self.rules.may_confirm(wait.addresses, up)]:
            wait.end(self._waits, "")
