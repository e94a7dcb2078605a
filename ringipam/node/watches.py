"""Wakes the tasks of the daemon when something changes in the core, so that they need not ask again and again.

A watch reads a few counters of the peer after each message, timer and request. The peer's memory may be ahead of the
disk, so a change is only a reason to send a request.
"""

from collections.abc import Callable
from math import inf

import trio

from ringipam.core.peer import Peer
from ringipam.node.clock import SLOW_S, next_round_s


def _nothing(_peer: Peer) -> None:
    """For a watch that only `wake` changes."""


def version_of_leases(peer: Peer) -> object:
    """Return a value that changes when this host gets or loses a lease."""
    leases = peer.state.leases
    return len(leases), leases.last, peer.state.register.puts


class Watch:
    """Notices when `read` returns something else. It is called often, so it must be cheap."""

    def __init__(self, read: Callable[[Peer], object] = _nothing) -> None:
        self._read = read
        self._seen: object = None
        self._has_changed = True
        self._is_settling = False
        self._waiting = trio.CancelScope()

    def look(self, peer: Peer) -> None:
        before = self._seen
        self._seen = self._read(peer)
        if before is not self._seen and before != self._seen:
            self.wake()

    def wake(self) -> None:
        """Count as changed."""
        self._has_changed = True
        self._waiting.cancel()

    def take(self) -> bool:
        """Return whether there was a change since the last call. The first call returns True."""
        has_changed, self._has_changed = self._has_changed, False
        return has_changed

    def until_changed(self, deadline_s: float = inf) -> trio.CancelScope:
        """Return a scope that ends at the deadline, or when there is a change to `take`. It is for one task."""
        self._waiting = trio.CancelScope(deadline=deadline_s)
        if self._has_changed:
            self._waiting.cancel()
        return self._waiting

    async def wait(self, deadline_s: float = inf) -> None:
        """Wait until there is a change to `take`, or until the deadline."""
        with self.until_changed(deadline_s):
            await trio.sleep_forever()

    async def next_round(self, period_s: float) -> None:
        """Wait for the next round of a periodic check that only a change makes necessary.

        Two rounds follow each change, as the first may see only a part of it. Otherwise there is one in a minute.
        """
        if not self._is_settling:
            await self.wait(next_round_s(SLOW_S))
        if self._is_settling or self._has_changed:
            await trio.sleep_until(next_round_s(period_s))
        self._is_settling = self.take()
