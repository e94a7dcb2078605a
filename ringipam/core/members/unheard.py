"""Withholds a takeover whose coordinator may have stopped before anybody heard of it (safety.md S10).

Its operator has seen the command fail, and may have switched the target on again. The members then let that go on. So
after its restart, the coordinator issues nothing that it took until a member has said whether that has happened.
"""

from __future__ import annotations

from ringipam.core.durable import DropMeta, PutMeta, Stored
from ringipam.core.part import Part
from ringipam.core.ring.intervals import difference
from ringipam.core.state import State
from ringipam.model.address import Range

UNHEARD = "unheard takeover"
"""The key in `meta` of its epoch."""
ANNOUNCED_MS = 1_000
"""By then, the members and the operator have been told."""


class Unheard(Part):
    def __init__(self, state: State, stored: Stored) -> None:
        super().__init__(state)
        self._withheld = int(stored.meta.get(UNHEARD, "0"))
        """The epoch of the takeover from before the start, or 0."""
        self._timer = self.timers.new(self._forget)

    def start(self) -> None:
        for piece in self._taken():
            for unleased in difference([piece], self.use.leased(*piece)):
                self.possession.suspend(*unleased)

    def note(self, epoch: int) -> None:
        """Call it in the record of a takeover. Members have answered for that, or the operator has passed over them."""
        self.release()
        if self.members.others():
            self.effects.change(PutMeta(UNHEARD, str(epoch)))
            self._timer.after(ANNOUNCED_MS)

    def release(self) -> None:
        """A member has been heard. If the target has run, the takeover is in conflict by now."""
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
        self.effects.change(DropMeta(UNHEARD))
