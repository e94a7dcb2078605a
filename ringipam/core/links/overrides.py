"""Stores what an operator has said with `connect` and `forget`, so that it counts after a restart.

The electors of a new ring are always the PEERs that the daemon was launched with (safety.md S5).
"""

from collections.abc import Iterable

from ringipam.core import keys
from ringipam.core.durable import Stored
from ringipam.core.effects import Effects

WORDS_MAX = 100


class PeerOverrides:
    def __init__(self, stored: Stored, effects: Effects) -> None:
        self._effects = effects
        self.connected = dict.fromkeys(keys.CONNECTED.read(stored.meta))
        """Addresses to dial."""
        self.forgotten = dict.fromkeys(keys.FORGOTTEN.read(stored.meta))
        """Forgotten peers, and addresses not to dial."""

    def connect(self, address: str) -> None:
        self.forgotten.pop(address, None)
        self.connected.pop(address, None)  # the latest address comes last
        self.connected[address] = None
        self._store()

    def forget(self, words: Iterable[str]) -> None:
        for word in words:
            self.connected.pop(word, None)
            self.forgotten[word] = None
        self._store()

    def heard(self, *words: str) -> None:
        """A peer has connected, so it is no longer forgotten. `words` are its id and its addresses."""
        if known := self.forgotten.keys() & words:
            for word in known:
                del self.forgotten[word]
            self._store()

    def _store(self) -> None:
        self._effects.put(keys.CONNECTED, list(self.connected)[-WORDS_MAX:])
        self._effects.put(keys.FORGOTTEN, list(self.forgotten)[-WORDS_MAX:])
