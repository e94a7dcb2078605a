"""Holds back the answer to a claim until one replica has its lease (safety.md S45).

A removal adopts only the leases that replicas have. So a host that dies right after an answer would take the lease of a
printer with it. The same holds for every lease that `outlives_host`.

    stored here ── a replica host has stored it ──▶ answered
                └─ no member is in reach, or the time is over ──▶ answered without a copy

A host that is cut off must go on, and notices the cut only after some seconds. So all answers together wait at most
`COPY_WAIT_MS` for replica hosts that are silent. They wait again once a replica host has answered.
"""

from collections.abc import Iterable
from typing import NamedTuple

from ringipam.api.leases import AllLeased, Leased
from ringipam.core.part import Part
from ringipam.core.state import State
from ringipam.core.waiting import Waiting
from ringipam.errors import NotReadyError
from ringipam.model.lease import Lease, with_address

COPY_WAIT_MS = 1_000


class _Held(NamedTuple):
    answer: Leased | AllLeased
    uncopied: set[str]
    """The numbers of the leases that the answer waits for."""


class HeldAnswers(Part):
    def __init__(self, state: State) -> None:
        super().__init__(state)
        self._held: Waiting[_Held] = Waiting(state, self._outcome)
        self._unanswered_since_ms: int | None = None
        """When an answer began to wait, if no replica host has answered since."""

    def hold(self, request: int, answer: Leased | AllLeased, uncopied: set[str], due_ms: int) -> bool:
        """Answer once a replica has these leases, or at `due_ms`. Returns False if the caller must answer now."""
        now = self.effects.now
        if self._unanswered_since_ms is None:
            self._unanswered_since_ms = now
        wait_ms = min(self._unanswered_since_ms + COPY_WAIT_MS, due_ms) - now
        if wait_ms <= 0:
            return False
        self._held.add(request, _Held(answer, uncopied), wait_ms)
        return True

    def awaited(self) -> list[str]:
        """The numbers of the leases that answers wait for, in order."""
        return sorted({number for held in self._held.open.values() for number in held.uncopied})

    def note_answer(self, stored: Iterable[str]) -> None:
        """A replica host has answered, and has just stored the current state of the leases with these numbers."""
        numbers = set(stored)
        for request, held in self._held.items():
            held.uncopied.difference_update(numbers)
            if not held.uncopied:
                self._held.answer(request, self._outcome(held))
        self._unanswered_since_ms = self.effects.now if self._held.open else None

    def _outcome(self, held: _Held) -> Leased | AllLeased | NotReadyError:
        """A lease that has ended meanwhile is not told, as its address may have another holder already."""
        for lease in leases_of(held.answer):
            lasting = self.register.at(lease.at)
            if lease.lease not in self.leases.by_number and (lasting is None or lasting.lease != lease.lease):
                return NotReadyError(f"{with_address(lease)} was released meanwhile: repeat the request")
        return held.answer


def leases_of(answer: Leased | AllLeased) -> list[Lease]:
    return [part.lease for part in answer.leased] if isinstance(answer, AllLeased) else [answer.lease]
