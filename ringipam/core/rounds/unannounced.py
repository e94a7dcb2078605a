"""Withholds a takeover whose coordinator may have stopped before anybody heard of it (safety.md S10).

The operator has seen the command fail, and may have switched the target on again. The members then let the target go
on. So after a restart, the coordinator issues none of the addresses that it took, until one of these happens:

* A member from the time of the takeover says whether the target has gone on.
* No member from that time is left.
* An operator removes another host here.
"""

from typing import override

from ringipam.core import keys
from ringipam.core.durable import Stored
from ringipam.core.part import Part
from ringipam.core.ring.intervals import difference
from ringipam.core.state import State
from ringipam.model.address import Range

ANSWERED_MS = 1_000
"""This long after a takeover, the operator has been told that the target is removed."""
CHECK_MS = 1_000
FENCED_MS = 5_000
"""A host that has heard a member for this long knows whether it was removed itself."""


class UnannouncedTakeover(Part):
    def __init__(self, state: State, stored: Stored) -> None:
        super().__init__(state)
        epoch, *earlier_members = keys.UNANNOUNCED.read(stored.meta) or ["0"]
        self._withheld = int(epoch)
        """The epoch of the takeover from before the start, or 0."""
        self._earlier_members = earlier_members
        """The members at the time of the takeover. A host that joined later may never have met the target."""
        self._forgetting = self.timers.new(self._forget)
        self._contested_ms: dict[str, int] = {}
        """Earlier member → when it last answered without confirming this host."""

    @override
    def start(self) -> None:
        for piece in self._taken():
            for unleased in difference([piece], self.table.leased(*piece)):
                self.possession.suspend(*unleased)
        if self._withheld:
            self.timers.every(CHECK_MS, self._check, slows=True)  # the suspension keeps the host awake

    def note(self, epoch: int) -> None:
        """Store a new takeover, and stop withholding the earlier one. Call this in the record of the takeover."""
        self._release()
        if others := self.members.others():
            self.effects.put(keys.UNANNOUNCED, (str(epoch), *others))
            self._forgetting.after(ANSWERED_MS)

    def hear(self, member: str, *, is_contested: bool) -> None:
        """Take a member's answer. A contested answer is not enough, as the member may have removed this host."""
        if member not in self._earlier_members or self.members.gone(member):
            return
        if is_contested:
            self._contested_ms[member] = self.effects.now
        else:
            self._release()

    def _check(self) -> None:
        heard = (self.members.heard_ms.get(peer, 0) >= since + FENCED_MS for peer, since in self._contested_ms.items())
        if any(heard) or all(map(self.members.gone, self._earlier_members)):
            self._release()

    def _release(self) -> None:
        if not self._withheld:
            return
        for piece in [part for taken in self._taken() for part in self.possession.suspended.within(*taken)]:
            self.possession.end_suspension(*piece)
            self.possession.return_after_rest(*piece)
        self._withheld = 0
        self._forget()
        self.effects.retry_requests = True

    def _taken(self) -> list[Range]:
        segments = self.possession.ring.segments() if self._withheld else ()
        mine = self.me, self.me, self._withheld
        return [Range(start, end) for start, end, claim in segments if (claim.owner, claim.writer, claim.epoch) == mine]

    def _forget(self) -> None:
        self.effects.drop(keys.UNANNOUNCED)
