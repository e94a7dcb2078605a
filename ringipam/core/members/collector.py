"""Brings small changes of the members' figures to all hosts, in batches.

Among many members, a rumour for each change would cost too much, and calm hosts compare their members only once a
minute. So a host sends its new record to the *collector*, the reachable member with the lowest id. The collector sends
what it has collected to its neighbours. A host without a link to the collector gets the batches from its lookout
(beats.py). So a batch costs each host one message. Anti-entropy delivers what gets lost.
"""

from collections.abc import Iterable
from typing import override

from ringipam.core.links.links import Links
from ringipam.core.members.beats import Beats
from ringipam.core.part import Messages, Part
from ringipam.core.settings import NEVER
from ringipam.core.state import State
from ringipam.core.wire.gossip import FIGURES_HOPS_MAX, NewFigures
from ringipam.core.wire.members import Member

PAUSE_PER_MEMBER_MS = 100
PAUSE_MAX_MS = 5_000
"""The pause between two batches grows with the cluster, as does the time that anti-entropy would take."""
BATCH_MAX = 100


class Collector(Part):
    def __init__(self, state: State, links: Links, beats: Beats) -> None:
        super().__init__(state)
        self._links = links
        self._beats = beats
        self._collected: dict[str, None] = {}
        self._sending = self.timers.new(self._send_batch)
        self._next_ms = 0
        """When the next batch may be sent."""

    @override
    def messages(self) -> Messages:
        return {NewFigures: self._received}

    def spread(self, record: Member) -> None:
        """Let all hosts know this host's new record."""
        collector = self._beats.collector
        if collector == self.me:
            self._collect([record])
        else:
            self.effects.send(collector, NewFigures((record,), hops=0))

    def _received(self, sender: str, message: NewFigures) -> None:
        self.members.learn(message.members, sender)
        if not message.hops:
            self._collect(message.members)
        elif message.hops > 1:  # also without news here, as anti-entropy may have been faster
            for peer in self._beats.wanting_figures:
                if peer != sender and self._links.has_link(peer):
                    self.effects.send(peer, NewFigures(message.members, message.hops - 1))

    def _collect(self, records: Iterable[Member]) -> None:
        self._collected.update((record.peer, None) for record in records if record.peer in self.members)
        if self._sending.due_ms == NEVER:
            self._sending.at(self._next_ms)

    def _send_batch(self) -> None:
        self._next_ms = self.effects.now + min(PAUSE_PER_MEMBER_MS * len(self.members.in_reach()), PAUSE_MAX_MS)
        peers = list(self._collected)
        self._collected = dict.fromkeys(peers[BATCH_MAX:])
        if self._collected:
            self._sending.within()
        batch = NewFigures(tuple(filter(None, map(self.members.get, peers[:BATCH_MAX]))), FIGURES_HOPS_MAX)
        for neighbour in self._links.neighbours():
            self.effects.send(neighbour, batch)
