"""No conflict is ever recorded between correct peers, as only the owner of a range writes its next version.

A mistake (sim/world/doubts.py) excuses conflicts over the addresses that it put in doubt.
"""

from typing import override

from ringipam.core.durable import Change, DropConflict, PutConflict
from ringipam.core.events import Effect, Event
from ringipam.core.ring.intervals import Intervals
from ringipam.model.address import address_text
from sim.checkers.base import Checker
from sim.world.host import Host


class NobodyIsContested(Checker):
    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        ended = Intervals((change.start, change.end) for change in changes if isinstance(change, DropConflict))
        for change in changes:
            if isinstance(change, PutConflict):
                start, end, peers, _, source = change.conflict
                if ended.count(start, end) == end - start:
                    continue  # a claim split a conflict that was judged as a whole
                if self.world.doubts.excuses_conflict(start, end) or self._widened(host, start, end):
                    continue
                first, last = address_text(start), address_text(end - 1)
                self.fail(
                    f"{host.name} records a conflict over {first} to {last} of {', '.join(peers)}, shown by {source}"
                )

    def _widened(self, host: Host, start: int, end: int) -> bool:
        """Whether the conflict is wider than the addresses in doubt because they did not fit into one message.

        The owner cannot tell them apart later: what nobody claims of it stays in doubt until an operator resolves it.
        """
        if not self.world.small_limits or host.peer is None or host.peer.ring is None:
            return False
        first, last = next(cidr.range for cidr in self.world.ranges if start in cidr.range)
        ever = self.world.doubts.ever
        between = ever.first(first, start + 1) is not None and ever.first(end - 1, last) is not None
        return between or ever.first(*host.peer.ring.contiguous_range(start)) is not None
