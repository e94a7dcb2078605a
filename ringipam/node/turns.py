"""Lets a lone request skip the turns of the event loop.

A question to the node normally lets the other tasks run once, so that other callers can share its commit and no caller
starves the node. But a turn is slow in a process that has just woken up, and nobody else is waiting then.
Only a caller that returns to the loop after each request may skip turns, as the server does.
"""

from contextvars import ContextVar
from math import inf

import trio

LONE_S = 0.005
"""A request is lone if no other request has begun in this time. It skips turns only during its first `LONE_S`."""

_skips_until_s = ContextVar("skips_until_s", default=-inf)


class Arrivals:
    """Notices which of a server's requests are lone."""

    def __init__(self) -> None:
        self._quiet_from_s = -inf

    def begin_request(self, now_s: float) -> None:
        """Let the current task skip turns if its new request is lone. `now_s` is trio's time."""
        is_lone = now_s > self._quiet_from_s
        self._quiet_from_s = now_s + LONE_S
        _skips_until_s.set(self._quiet_from_s if is_lone else -inf)


def must_take_turn() -> bool:
    """Return whether the current task has to let the other tasks run."""
    until_s = _skips_until_s.get()
    return until_s == -inf or trio.current_time() >= until_s
