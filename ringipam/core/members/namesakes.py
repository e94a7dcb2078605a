"""Notices that two running hosts have one name, and tells all hosts by a shared document."""

from collections import Counter
from collections.abc import Iterator
from typing import override

from ringipam.core.part import Part
from ringipam.core.settings import name_of
from ringipam.core.state import State

TURN_MS, TURNS = 120_000, 6
"""Two hosts share a name if their peers take `TURNS` turns to speak, with less than `TURN_MS` between turns."""


class Namesakes(Part):
    def __init__(self, state: State) -> None:
        super().__init__(state)
        self._speakers: dict[str, tuple[str, int, int]] = {}
        """Host name → the peer of that name that was heard last, since when, and how often the speaker has changed."""

    def may_exist(self) -> bool:
        """Whether two reachable members have one name, and their turns to speak have yet to be counted."""
        names = Counter(map(name_of, (self.me, *self.members.in_reach())))
        return any(count > 1 and name not in self.former.namesakes for name, count in names.items())

    def note_speaker(self, sender: str) -> None:
        """Tell all hosts if two hosts share a name.

        Their peers speak in turns, which does not happen when a host comes back as another peer.
        """
        name = name_of(sender)
        now = self.effects.now
        if name == self.settings.name:
            self.former.account_for(sender)
            if self.former.was_restored_by(sender) and sender not in self.former.peers:
                self.former.seek(sender, None)  # the sender is a clone, not a peer in between
        speaker, since_ms, turns = self._speakers.get(name, (sender, now, 0))
        if speaker != sender or name == self.settings.name:  # this host speaks all the time, too
            turns = turns + 1 if sender in self.members.heard_ms and now < since_ms + TURN_MS else 1
            self._speakers[name] = sender, now, turns
            if turns >= TURNS and name not in self.former.namesakes:
                self.former.namesakes.set(name, "1")
        elif name not in self._speakers:
            self._speakers[name] = sender, now, 0

    def forget_departed(self) -> None:
        """Withdraw the note about a shared name once one of the two hosts has left or was removed."""
        for name in sorted(self.former.namesakes):
            if not self._is_shared(name):
                self.former.namesakes.set(name, "")

    def _is_shared(self, name: str) -> bool:
        return sum(name_of(peer) == name for peer in (self.me, *self.members.others())) > 1

    @override
    def warnings(self) -> Iterator[str]:
        for name in filter(self._is_shared, sorted(self.former.namesakes)):
            yield (
                f"two hosts are called {name}: on one of them run `ringipam leave`, then start it with an empty data"
                " directory and another --name"
            )
