"""Holds an operator's change back while this host learns the ring.

A host learns the ring for a moment after each start, and after the ring has formed. Scripts make their changes just
then, and should not have to repeat them. The wait is only a courtesy: each handler still refuses what it cannot do.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

from ringipam.core.part import Part
from ringipam.core.state import State
from ringipam.core.waiting import Waiting
from ringipam.errors import NotReadyError, RingIpamError

WAIT_MS, LOOK_MS = 10_000, 100
LEARNING = "this host is still learning the ring from its members: see `ringipam status`"
Handler = Callable[[int, Any], None]


def check_has_ring(part: Part) -> None:
    if not part.possession.cluster:
        raise NotReadyError("there is no ring yet: `ringipam prime` or the method `prime` forms it", needs_ring=True)


def is_known(part: Part) -> bool:
    """Whether the members know this host, so that they cannot forget what it writes (safety.md S48).

    A newcomer has the id of its ring from a greeting. It learns an owner only from a member that has stored it.
    """
    return any(part.possession.ring.owners())


def check_is_known(part: Part) -> None:
    if not is_known(part):
        raise NotReadyError(LEARNING)


def check_has_learned(part: Part) -> None:
    if not part.possession.complete() or part.history.on_hold:
        raise NotReadyError(LEARNING)


class OnceLearned:
    """Wraps the handler of a verb."""

    def __init__(self, state: State, handler: Handler) -> None:
        self._state, self._handler = state, handler
        self._waiting: Waiting[None] = Waiting(state)

    def __call__(self, request: int, verb: object) -> None:
        self._waiting.add(request, None)
        self._look(request, verb, self._state.effects.now + WAIT_MS)

    def _look(self, request: int, verb: object, due_ms: int) -> None:
        state = self._state
        if request not in self._waiting.open:
            return
        if self._is_learning() and state.effects.now < due_ms:
            state.timers.new(partial(self._look, request, verb, due_ms)).after(LOOK_MS)
            return
        self._waiting.cancel(request)
        try:
            self._handler(request, verb)
        except RingIpamError as error:
            state.effects.reply(request, error)

    def _is_learning(self) -> bool:
        state = self._state
        if not state.possession.cluster or state.history.fenced:
            return False
        return bool(state.history.on_hold) or not state.possession.complete() or state.holders.is_learning
