"""Keeps the strict rests of addresses that are not in `Space`: they are held, excluded, in conflict, or were granted.

A strict rest gives a host that still uses the address time to object (safety.md S20). `Space` forgets a rest together
with its address. So the rest is kept here until the address is back in `Space`, or the time is over.
"""

from ringipam.core import keys
from ringipam.core.durable import Stored
from ringipam.core.effects import Effects
from ringipam.core.ring.quarantine import Quarantine, Resting, Rows
from ringipam.core.settings import Settings


class StrictRests:
    def __init__(self, settings: Settings, stored: Stored, effects: Effects) -> None:
        self._effects = effects
        self._rests = Quarantine()
        for start, words in keys.STRICT_REST.read(stored.meta).items():
            end, until = map(int, words)
            until = effects.now + settings.rest_ms_after_start(until - effects.now, strict=True)
            self._rests.rest(int(start), end, until, strict=True)

    def within(self, start: int, end: int) -> list[Resting]:
        """The rests in `[start, end)` that have not ended, in order."""
        if not self._rests:
            return []
        return [rest for rest in self._rests.within(start, end) if rest.until > self._effects.now]

    def keep(self, rest: Resting) -> None:
        self._store(self._rests.rest(*rest))

    def take(self, start: int, end: int) -> list[Resting]:
        """Remove and return the rests in `[start, end)`."""
        found = self.within(start, end)
        self._store(self._rests.discard(start, end))
        return found

    def forget_old(self) -> None:
        self._store(Rows(tuple(rest.start for rest in self._rests.remove_expired(self._effects.now)), ()))

    def _store(self, rows: Rows) -> None:
        for start in rows.dropped:
            self._effects.drop(keys.STRICT_REST.of(start))
        for start, end, until, _ in rows.put:
            self._effects.put(keys.STRICT_REST.of(start), (str(end), str(until)))
