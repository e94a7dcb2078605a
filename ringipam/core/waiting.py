"""Keeps users' requests that are answered later. Each request gets one answer, in time, unless its caller goes away."""

from collections.abc import Callable
from functools import partial

from ringipam.api.request import Answer
from ringipam.core.state import State
from ringipam.core.timers import Timer


class Waiting[T]:
    """`too_late` returns the answer to a request whose time is over. `ended` cleans up after any request."""

    def __init__(
        self,
        state: State,
        too_late: Callable[[T], Answer] | None = None,
        ended: Callable[[T], None] | None = None,
    ) -> None:
        self._effects = state.effects
        self._timers = state.timers
        self._too_late = too_late
        self._ended = ended
        self._due: dict[int, Timer] = {}
        self.open: dict[int, T] = {}
        """Request → what the part knows about the request. Do not change it from outside."""
        state.cancellers.append(self.cancel)

    def add(self, request: int, what: T, timeout_ms: int | None = None) -> None:
        self.open[request] = what
        if timeout_ms is not None:
            self._due[request] = self._timers.new(partial(self._expire, request)).after(timeout_ms)

    def items(self) -> list[tuple[int, T]]:
        """Return a copy of the open requests, so that they can be answered in a loop."""
        return list(self.open.items())

    def answer(self, request: int, answer: Answer) -> None:
        """Answer a request, unless it has ended."""
        if request in self.open:
            self.cancel(request)
            self._effects.reply(request, answer)

    def answer_all(self, answer: Answer) -> None:
        for request in list(self.open):
            self.answer(request, answer)

    def cancel(self, request: int) -> None:
        """End a request without an answer. A caller that has gone must get no lease (safety.md S18)."""
        if request in self._due:
            self._due.pop(request).stop()
        if request in self.open:
            what = self.open.pop(request)
            if self._ended is not None:
                self._ended(what)

    def _expire(self, request: int) -> None:
        assert self._too_late is not None
        self.answer(request, self._too_late(self.open[request]))
