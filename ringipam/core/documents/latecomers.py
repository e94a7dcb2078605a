"""Knows the members that this host has heard of only after a note of unaware members (unaware.py, safety.md S50).

A host can join on the other side of a partition. It has missed the same networks as that side, but no note lists it. So
each host counts a new member as listed in all notes, and asks it until both have the same networks. Nothing is written,
as every host would write every note again for each newcomer.
"""

from collections.abc import Collection
from functools import partial

from ringipam.core.documents.kinds import NETWORKS
from ringipam.core.documents.receipts import Receipts, Unconfirmed
from ringipam.core.part import Part
from ringipam.core.state import State

FILTER_MS = 1_000
"""How long a member stays listed after it has the change. Its daemon writes the filter meanwhile."""
ASK_MS = 500


class Latecomers(Part):
    def __init__(self, state: State, receipts: Receipts) -> None:
        super().__init__(state)
        self._receipts = receipts
        self.missed: dict[str, frozenset[str]] = {}
        """Peer → the names of the notes that this host had when it heard of the peer."""
        self.admitted = 0
        """How many of them were let in. The daemon compares this counter to see changes."""
        self._is_asking = False
        self._asking = self.timers.new(self._ask, ASK_MS, slows=True)

    def add(self, peer: str, notes: Collection[str]) -> None:
        """To a host that is joining, all members are new. They do not count."""
        if notes and self.possession.complete():
            self.missed[peer] = frozenset(notes)
            self._asking.within(ASK_MS)

    def _ask(self) -> None:
        self.missed = {peer: names for peer, names in self.missed.items() if not self.members.gone(peer)}
        asked = set(filter(self.members.reachable, self.missed))
        if not self.missed:
            self._asking.stop()
        elif asked and not self._is_asking:
            self._is_asking = True
            others = set(self.members.others()) - asked
            self._receipts.collect(NETWORKS, (), partial(self._compared, asked), without=others)

    def _compared(self, asked: set[str], found: Unconfirmed) -> None:
        answered = asked.difference(found.unheard)
        equal = [peer for peer in answered if self.members.title(peer) not in found.different]
        self.timers.new(partial(self._admit, equal)).after(FILTER_MS)

    def _admit(self, peers: list[str]) -> None:
        self._is_asking = False
        for peer in peers:
            self.missed.pop(peer, None)
            self.admitted += 1
            self.effects.retry_requests = True
