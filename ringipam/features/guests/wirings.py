"""Follows the callers that may be making a link, as they can be cancelled or killed at any moment.

    first admission ──▶ wiring ── second admission, or a release has waited 2 s ──▶ watched
                           └────────────── the caller's mark vanishes ──▶ forgotten ◀──┘

A release waits for the wirings of its leases, and so finds their links. If a lease ends all the same, its link is
looked for until the mark has vanished, and once more. The kernel removes the mark however the call ends.
"""

from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

import trio

from ringipam.errors import NotReadyError
from ringipam.kernel.namespaces import has_mark
from ringipam.model.lease import Lease

WAIT_S = 2.0
"""A caller that is stopped must not hold up a release for ever."""
LOOK_S, FOLLOW_S = 0.005, 0.1
"""The times between two looks while a release waits, and after the end of a lease."""
KEPT_MAX = 32
"""With more callers than this, those that have gone are forgotten."""


@dataclass
class _Caller:
    numbers: Collection[str]
    """Those of its leases."""
    is_wiring: bool = True
    ended: list[Lease] = field(default_factory=list)


class Wirings:
    def __init__(self) -> None:
        self._callers: dict[str, _Caller] = {}
        """By mark."""
        self._has_ended = trio.Event()

    def note_return(self, mark: str) -> None:
        """Call this when an admission arrives. A caller that asks again has made its link."""
        if caller := self._callers.get(mark):
            caller.is_wiring = False

    def note_admission(self, mark: str, numbers: Collection[str]) -> None:
        """Call this before the leases are checked, so that no end goes unnoticed."""
        if len(self._callers) > KEPT_MAX:
            self._forget_gone(list(self._callers))
        self._callers.setdefault(mark, _Caller(numbers))

    def note_ended(self, lease: Lease) -> None:
        for caller in self._callers.values():
            if lease.number in caller.numbers:
                caller.ended.append(lease)
                self._has_ended.set()

    async def wait_for(self, leases: Sequence[Lease]) -> None:
        """Return once nobody is making a link for these leases, or after `WAIT_S`."""
        numbers = {lease.number for lease in leases}
        callers = {mark: caller for mark, caller in self._callers.items() if not numbers.isdisjoint(caller.numbers)}
        self._forget_gone(callers)
        with trio.move_on_after(WAIT_S):
            while any(caller.is_wiring and _may_be_there(mark) for mark, caller in callers.items()):
                await trio.sleep(LOOK_S)
        for caller in callers.values():
            caller.is_wiring = False

    def _forget_gone(self, marks: Collection[str]) -> None:
        for mark in marks:
            if not (self._callers[mark].ended or _may_be_there(mark)):
                del self._callers[mark]

    async def follow(self, disconnect: Callable[[Sequence[Lease]], Awaitable[None]]) -> None:
        """Remove the links that callers make for leases that have ended, until cancelled."""
        while True:
            await self._has_ended.wait()
            self._has_ended = trio.Event()
            while late := {mark: caller for mark, caller in self._callers.items() if caller.ended}:
                gone = [mark for mark in late if not _may_be_there(mark)]  # first, as a caller may link and then die
                with suppress(NotReadyError):
                    await disconnect([lease for caller in late.values() for lease in caller.ended])
                    for mark in gone:
                        del self._callers[mark]
                await trio.sleep(FOLLOW_S)


def _may_be_there(mark: str) -> bool:
    with suppress(OSError):  # a shortage
        return has_mark(mark)
    return True
