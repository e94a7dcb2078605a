"""Finds lost pushes, at a cost that does not depend on the size of the cluster.

The hosts with DNS form a circle by their ids. Each asks the next one twice a minute, with a hash of the versions of all
its tables. If the hashes differ, the answer has the versions. A host that lacks a version asks the table's publisher,
which then announces that version to all members.

If some hosts have a version and others lack it, one of these others is next to a host that has it. So one round finds
every loss. The publisher sees to it that at least one host has the version (audience.py).
"""

from typing import override

from ringipam.core.part import Messages, Part
from ringipam.core.peer import Peer
from ringipam.features.dns.audience import Audience
from ringipam.features.dns.messages import NamesVersions, NamesWanted, TableVersion
from ringipam.features.dns.subscriber import Subscriber

COMPARE_MS = 30_000
UNDER_WAY_MS = 5_000
"""For so long a push that another host has got may still arrive here."""


class Comparison(Part):
    def __init__(self, peer: Peer, audience: Audience, subscriber: Subscriber) -> None:
        super().__init__(peer.state)
        self._router = peer.router
        self._audience = audience
        self._subscriber = subscriber
        self._lacking: list[TableVersion] = []
        self._comparing = self.timers.new(self._compare)
        self._checking = self.timers.new(self._check)

    @override
    def messages(self) -> Messages:
        return {NamesWanted: self._asked, NamesVersions: self._compared}

    def begin(self) -> None:
        self._comparing.at(self.timers.next_of(COMPARE_MS))

    def _compare(self) -> None:
        """The only host with DNS has nobody to compare with, and asks the members in turn."""
        self._comparing.at(self.timers.next_of(COMPARE_MS))
        if partner := self._audience.next_subscriber() or self._subscriber.least_recently_asked():
            self._subscriber.ask_with_hash(partner)

    def _asked(self, asker: str, question: NamesWanted) -> None:
        if not (question.versions_hash and self._subscriber.has_begun and asker in self.members):
            return
        if question.versions_hash != self._subscriber.versions_hash():
            self._router.send_cheaply(asker, NamesVersions(self._subscriber.versions()))

    def _compared(self, sender: str, message: NamesVersions) -> None:
        self._lacking = list(filter(self._subscriber.lacks, message.versions))
        if self._lacking:
            self._checking.after(UNDER_WAY_MS)

    def _check(self) -> None:
        for lost in filter(self._subscriber.lacks, self._lacking):
            self._subscriber.ask_after_loss(lost.peer)
        self._lacking = []
