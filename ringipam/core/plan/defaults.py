"""Shows the default subnets, and warns if a pool has moved the default away from running containers.

A range is *passed over* if a pool covers it, so that a higher range becomes the default. An operator who adds a second
network wants this. But it is a surprise if the range was in use. So this host stores the number of its latest lease
when it first passes over a range. It warns until the containers up to that lease have left the range.
"""

from collections.abc import Iterator
from typing import override

from ringipam.api.defaults import Preferred, ShowPreferred
from ringipam.core import keys
from ringipam.core.durable import Stored
from ringipam.core.part import Part, Verbs
from ringipam.core.settings import NEVER
from ringipam.core.state import State
from ringipam.model.address import Cidr
from ringipam.model.lease import CONTAINER
from ringipam.model.preference import passed_over

PLAN_MS = 2_000
"""How long runtimes wait for the plan of other members after this host has started or joined."""


class Defaults(Part):
    def __init__(self, state: State, stored: Stored) -> None:
        super().__init__(state)
        self._passed = keys.PASSED_OVER.read(stored.meta)
        self._earlier: dict[Cidr, list[str]] = {}
        """Range → the numbers of the containers' leases from before it was passed over. Some may have ended."""
        self._settled_ms = NEVER

    @override
    def verbs(self) -> Verbs:
        return {ShowPreferred: self._show}

    @override
    def enter(self) -> None:
        self._settled_ms = self.effects.now + PLAN_MS
        self.note_changes()

    def _show(self, request: int, verb: ShowPreferred) -> None:
        is_settled = self.knows_documents() or len(self.ranges.all) < 2 or self.effects.now >= self._settled_ms
        closed = self.pools.closed
        ranges = tuple(cidr for cidr in self.ranges.preferred if cidr not in closed and cidr not in self.ranges.lans)
        answer = Preferred(self.subnets(), ranges or self.ranges.preferred, is_settled, tuple(closed), self.ranges.all)
        self.effects.reply(request, answer)

    def subnets(self) -> tuple[Cidr, ...]:
        """The default subnets, without networks of devices and leased blocks if other subnets remain.

        Clients name these subnets in their requests, or only the first.
        """
        subnets = tuple(dict.fromkeys(source.subnet for source in self.ranges.default))
        if len(subnets) < 2:
            return subnets
        taken = {pool.subnet for pool in self.pools.special.values() if not pool.managed}
        taken.update(lease.block for subnet in subnets if (lease := self.leases.block_over(subnet.start)) is not None)
        return tuple(subnet for subnet in subnets if subnet not in taken) or subnets

    def note_changes(self) -> None:
        """Call this after the ranges or the pools may have changed."""
        for cidr in self.ranges.last:
            if cidr.start < self.ranges.preferred[0].start and (key := str(cidr)) not in self._passed:
                self._passed[key] = self.leases.last
                self.effects.put(keys.PASSED_OVER.of(key), self.leases.last)

    @override
    def warnings(self) -> Iterator[str]:
        subnets = self.subnets()
        if (former := passed_over(subnets)) is not None and self._has_earlier_containers(former):
            yield (
                f"the default subnet has moved to {subnets[0]}, as a pool covers {former}. Earlier containers still"
                f" run in {former}. If that is your network for ordinary containers, keep it with"
                f" `launch --subnet {former}`"
            )

    def _has_earlier_containers(self, former: Cidr) -> bool:
        leases = self.leases.by_number
        if former not in self._earlier:
            earlier = map(leases.get, leases.irange(maximum=self._passed.get(str(former), "")))
            self._earlier[former] = [
                lease.lease for lease in earlier if lease.class_ == CONTAINER and lease.at in former.range
            ]
        numbers = self._earlier[former]
        while numbers and numbers[-1] not in leases:
            numbers.pop()
        return bool(numbers)
