"""Deletes the documents of peers that have left or were removed, so that they can be forgotten (forgetting.py).

Some of them count for a week longer, as the host may come back with its addresses. On machines that come and go, no
host may run that long. So such a document is first written again, with the date as its number, and is deleted once that
date is a week old. A wrong clock only changes for how long the addresses of a departed host are avoided.
"""

from collections.abc import Iterator

from ringipam.core.documents.kinds import OF_PEERS, OUTLAST_PEERS, peer_of
from ringipam.core.state import State
from ringipam.core.wire.gossip import DocumentVersion

DEPARTED_MS = 7 * 86_400_000
"""For this long after a departure, the documents of `OUTLAST_PEERS` stay."""


class DocumentsOfDeparted:
    def __init__(self, state: State) -> None:
        self._shared = state.shared
        self._members = state.members
        self._effects = state.effects
        self._departures = 0
        self.due = 0
        """How many documents did not have to wait any longer, at the last count."""

    @property
    def is_behind(self) -> bool:
        return self._departures != self._members.departures

    def follow_members(self) -> None:
        """After a departure, the floor applies to further documents."""
        if self.is_behind:
            self._departures = self._members.departures
            self._shared.forget(OF_PEERS)
            self.count()

    def count(self) -> None:
        self.due = sum(1 for _ in self._due())

    def sweep(self) -> None:
        """Delete or date the documents that are due."""
        live = [version for version in self._due() if version.content]
        undated = {version.name: version.content for version in live if _is_undated(version)}
        self._shared.change(undated, is_dated=True)
        self._shared.change({version.name: "" for version in live if version.name not in undated})

    def _due(self) -> Iterator[DocumentVersion]:
        oldest_ms = self._effects.now + self._effects.behind_ms - DEPARTED_MS
        for version, *_ in self._shared.forgettable(OF_PEERS):
            outlasts = bool(version.content) and version.name.startswith(OUTLAST_PEERS)
            if not outlasts or _is_undated(version) or version.number < oldest_ms:
                yield version


def _is_undated(version: DocumentVersion) -> bool:
    return version.name.startswith(OUTLAST_PEERS) and version.writer == peer_of(version.name)
