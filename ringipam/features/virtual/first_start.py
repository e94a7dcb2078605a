"""Asks the members who has an address outside the ranges, before a group brings it up for the first time (S37).

The address stays down until every reachable member has answered, and no answer names a holder. The answers expire after
some seconds, and the members are asked again.

`apply` has asked too. But its plan can arrive much later, if its host failed or was cut off just then. Only the host
that is to get the group asks, so that the messages do not grow with the square of the hosts.
"""

from collections.abc import Callable
from functools import partial
from typing import override

from ringipam.core.leases.explaining import Explaining
from ringipam.core.part import Part
from ringipam.core.plan.checks import why_not_plan
from ringipam.core.plan.planner import ASK_MS
from ringipam.core.settings import name_of
from ringipam.core.state import State
from ringipam.model.lease import Lease

VALID_MS = 10_000
"""How long the answers count. The address rests for longer on the hosts that gave them."""
MEETING_MS = 3_000
"""How long hosts need to hear of each other after a partition. Also the retry interval for silent members."""


class FirstStart(Part):
    def __init__(self, state: State, explaining: Explaining, is_next: Callable[[str], bool]) -> None:
        super().__init__(state)
        self._explaining = explaining
        self._is_next = is_next
        """Returns whether this host has a group, or is to get it."""
        self._heard: dict[int, set[str] | None] = {}
        """Each address that was asked about lately → the members that have answered, or None until then."""
        self._leases: dict[int, list[Lease]] = {}
        """Address → the leases that the members have named."""

    def is_free(self, group: str, address: int) -> bool:
        """Whether no member knows a holder of an address. Starts to ask the members if their answers are missing."""
        if not self.unleased.is_watched:
            return True  # without a daemon nothing notes a first start, so each takeover would wait for a dead host
        if address not in self._heard and self._is_next(group):
            self._heard[address] = None
            found = partial(self._found, address, set(self.members.others()))
            self._explaining.find_leases(address, ASK_MS, found, is_wanted=True)
        heard = self._heard.get(address)
        return heard is not None and self._are_all(heard) and not self.refusal(address)

    def _are_all(self, heard: set[str]) -> bool:
        """Whether all members that can answer have answered. After a partition, members come back one by one."""
        members = self.members
        missing = [peer for peer in members.others() if peer not in heard]
        if self.history.hold_passes or any(map(members.reachable, missing)):  # it may not know all members yet
            return False
        return not missing or not any(0 < members.alive_ms(peer, self.effects.now) < MEETING_MS for peer in heard)

    def _found(self, address: int, asked: set[str], leases: list[Lease], silent: set[str]) -> None:
        """Store the answers. A holder counts until its own host answers without it.

        Replica hosts answer only for a host that is known to be down.
        """
        hosts = {name_of(peer) for peer in silent if not self.former.successor_of(peer)}
        earlier = [lease for lease in self._leases.get(address, ()) if lease.host in hosts]
        self._leases[address] = list({lease.lease: lease for lease in (*leases, *earlier)}.values())
        self._heard[address] = asked - silent
        self.timers.new(partial(self._forget, address)).after(MEETING_MS if silent else VALID_MS)

    def _forget(self, address: int) -> None:
        del self._heard[address]
        if not self.refusal(address):
            del self._leases[address]

    def refusal(self, address: int) -> str:
        """Return which holder keeps an address of a group down, or ""."""
        group = self.planned.group_at.get(address)
        if group is None or self.unleased.is_groups(address) or self.ranges.of(address) is not None:
            return ""
        error = why_not_plan(address, self._leases.get(address, ()), f"an address of group {group}", is_virtual=True)
        return error.message if error is not None else ""

    @override
    def warnings(self) -> list[str]:
        refusals = filter(None, map(self.refusal, sorted(self._leases)))
        return [f"a virtual address stays down, as {refusal}" for refusal in refusals]
