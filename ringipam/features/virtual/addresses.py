"""Knows which virtual addresses are configured here, and confirms that they are down (core/space/virtual.py)."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

from ringipam.core.durable import PutMeta, Stored
from ringipam.core.leases.users import Users
from ringipam.core.settings import name_of
from ringipam.core.space.strangers import SEARCHED
from ringipam.core.space.virtual import CHANGING, GroupUse
from ringipam.core.state import State
from ringipam.core.timers import Timer
from ringipam.model.address import address_text
from ringipam.model.lease import Lease, group_id
from ringipam.model.plan import AVAILABLE, Group

INTRODUCED = "introduced"
"""The key in `meta` that says whether the members know this host. It is "" for a newcomer."""
UNKNOWN_MS = 5_000
"""Addresses of an earlier process end within this time. Until then, this host may have some that it does not know."""
LEASE_MS = 20_000
"""An address that is up inside the ranges is leased by then, unless somebody else has it."""
WAIT_MS = 3_000
"""How long another host waits until an address is down here. Then it asks again."""


@dataclass(slots=True, eq=False)
class _Wait:
    """Somebody waits until these addresses are down."""

    addresses: frozenset[int]
    on_result: Callable[[str], None]
    timer: Timer = field(init=False)


def was_introduced(stored: Stored) -> bool:
    """A ring without the key is that of an earlier release. Its host is a member, and keeps its groups."""
    return bool(stored.meta.get(INTRODUCED, "cluster" in stored.meta))


class VirtualAddresses(Users):
    def __init__(self, state: State, *, is_introduced: bool = True) -> None:
        super().__init__(state)
        self.rules = GroupUse(state, is_introduced=is_introduced)
        self._known_ms = self.effects.now + UNKNOWN_MS
        self._waits: list[_Wait] = []
        self._unleased_ms: dict[int, int] = {}
        """Address that is up inside the ranges without a lease → since when."""

    # ── groups ───────────────────────────────────────────────────────────────────────────────────

    def usable(self, name: str, group: Group) -> list[tuple[int, int]]:
        """The addresses that a group may use here, with their prefix lengths, if it may be up on this host."""
        return [(address, length) for address, length, _ in group.placed if self.rules.may_use(name, group, address)]

    def barred(self) -> dict[str, str]:
        """Group → why this host cannot have it yet. The others must know that, or they would hand it over."""
        return {
            name: "it is new, and has reached no member that owns addresses"
            for name, group in (() if self.rules.is_introduced else self.shared.plan.group.items())
            if group.mode == AVAILABLE and any(self.ranges.of(at) is not None for at, *_ in group.placed)
        }

    def search_anew(self, group: Group) -> None:
        """The host of a group has changed. The former one may have answered: release 65d34e1 notes no first start."""
        for address, *_ in group.placed:
            if address in self.strangers.taken and self.ranges.of(address) is None:
                self.strangers.want([address], urgent=True)

    def _note_searched(self, configured: frozenset[int]) -> None:
        """Tell all hosts which addresses outside the ranges a group had, so that they take them over at once."""
        for name, group in self.shared.plan.group.items():
            up = sorted(address_text(at) for at, *_ in group.placed if at in configured and self.ranges.of(at) is None)
            if up and not {group.mode, *up} <= {*self.strangers.searched(name)}:
                self.shared.change({f"{SEARCHED}{name}": " ".join([group.mode, *up])})

    def unleased(self, name: str, group: Group) -> list[tuple[int, int]]:
        """The addresses inside the cluster's ranges whose lease is missing, or does not fit the group any more."""
        found = []
        for address, length, _ in group.placed:
            lease = self.register.at(address)
            fits = lease is not None and lease.id == group_id(name) and not self.labels(lease)
            if self.ranges.of(address) is not None and not fits:
                found.append((address, length))
        return found

    def labels(self, lease: Lease) -> dict[str, str]:
        return self.rules.labels(lease)

    def first_labels(self, lease: Lease) -> dict[str, str]:
        return self.rules.first_labels(lease)

    def is_second_step(self, lease: Lease, labels: Mapping[str, str]) -> bool:
        return self.rules.is_second_step(lease, labels)

    def is_changing(self, group: Group) -> bool:
        """Whether some member may still take a group for one in mode `available`."""
        leases = filter(None, (self.register.at(address) for address, *_ in group.placed))
        return group.mode != AVAILABLE and any(one.mode in (AVAILABLE, CHANGING) for one in leases)

    def must_stop(self, lease: Lease) -> list[str]:
        return self.rules.must_stop(lease)

    # ── what is configured ───────────────────────────────────────────────────────────────────────

    def report(self, configured: frozenset[int]) -> None:
        """The daemon says which virtual addresses are configured here."""
        self._note_introduced()
        self.use.configured = configured
        self._known_ms = now = self.effects.now
        unleased = (at for at in configured if self.register.at(at) is None and self.ranges.of(at) is not None)
        self._unleased_ms = {at: self._unleased_ms.get(at, now) for at in unleased}
        self.use.contested = frozenset(at for at, since in self._unleased_ms.items() if now >= since + LEASE_MS)

    def _note_introduced(self) -> None:
        """A newcomer may have learned everything from a host that has left, which nobody asks for its members.

        All members know the owners of addresses. So this host has to be one, or to have heard one.
        """
        if self.rules.is_introduced or not self.shared.plan.group:
            return
        heard = {self.me, *self.history.heard, *self.members.heard_ms}
        if any(owner in heard and not self.members.gone(owner) for owner in self.possession.ring.owners()):
            self.rules.is_introduced = True
            self.effects.change(PutMeta(INTRODUCED, "1"))

    def enter(self) -> None:
        if not self.rules.is_introduced:
            self.effects.change(PutMeta(INTRODUCED, ""))  # in the record in which it gets its ring

    def start(self) -> None:
        self.timers.new(partial(self.answer, frozenset())).at(self._known_ms)

    def when_done(self, leases: Sequence[Lease], on_result: Callable[[str], None]) -> None:
        """Call `on_result` with "" once no group of this host uses these addresses against their leases.

        A clone would speak for its twin, too. It does not hear the members that are linked with that one.
        """
        if (silent := self.history.not_heard()) and any(map(self.must_stop, leases)):
            on_result(f"has not heard from {name_of(silent[0])} since it has started or was cut off")
            return
        self._waits.append(wait := _Wait(frozenset(lease.at for lease in leases), on_result))
        wait.timer = self.timers.new(partial(self._end, wait, "still has it up")).after(WAIT_MS)
        self.answer(frozenset())

    def _end(self, wait: _Wait, problem: str) -> None:
        if wait in self._waits:  # the end of another one can have ended it
            self._waits.remove(wait)
            wait.timer.stop()
            wait.on_result(problem)

    def answer(self, up: frozenset[int]) -> None:
        """Answer those who wait for addresses that are down, or are `up` as their leases allow."""
        self.use.configured |= up  # the daemon will configure them
        if self.strangers.is_watched and self.possession.cluster and not self.history.on_hold:
            self._note_searched(self.use.configured)  # before they are up, as this host could die then
        if self.effects.now < self._known_ms:
            return
        wrong = self.use.configured - up
        for wait in [wait for wait in self._waits if wait.addresses.isdisjoint(wrong)]:
            self._end(wait, "")
