"""Shares which neighbours the hosts know on their networks, so that a new holder of an address can tell all of them."""

from typing import override

from ringipam.core.part import Messages, Part, Verbs
from ringipam.core.state import State
from ringipam.features.virtual.messages import Neighbours
from ringipam.features.virtual.requests import KnownNeighbours, Neighbour, ShareNeighbours

FORGET_MS = 600_000
KNOWN_MAX = 4_096


class NeighbourExchange(Part):
    """Nothing of this is stored, and no decision depends on it."""

    def __init__(self, state: State) -> None:
        super().__init__(state)
        self._known: dict[int, tuple[Neighbour, int]] = {}
        """Address → what another host told last, and when."""

    @override
    def messages(self) -> Messages:
        return {Neighbours: self._received}

    @override
    def verbs(self) -> Verbs:
        return {ShareNeighbours: self._share}

    def _received(self, _: str, message: Neighbours) -> None:
        for neighbour in message.known[: KNOWN_MAX - len(self._known)]:
            self._known[neighbour.address] = neighbour, self.effects.now

    def _share(self, request: int, verb: ShareNeighbours) -> None:
        if verb.news:
            for peer in self.members.others():
                member = self.members.get(peer)
                if member is not None and member.serving is not None and self.members.reachable(peer):
                    self.effects.send(peer, Neighbours(verb.news))
        recent = self.effects.now - FORGET_MS
        self._known = {at: known for at, known in self._known.items() if known[1] > recent}
        self.effects.reply(request, KnownNeighbours([neighbour for neighbour, _ in self._known.values()]))
