"""Remembers the routers that CNI networks name: gateways that are not on a host, and `gw` of routes (safety.md S37).

Such a router gets no lease, so an ADD needs no other host, and an operator can still claim the address. The first ADD
writes the document `router/ADDRESS`. The document stays, as the router outlives the containers and their host.
"""

from collections.abc import Iterable
from contextlib import suppress
from typing import override

from ringipam.api.host import NoteRouter
from ringipam.core.documents.kinds import ROUTERS
from ringipam.core.part import Part, Verbs
from ringipam.core.settings import name_of
from ringipam.core.state import State
from ringipam.core.wire.gossip import DocumentVersion
from ringipam.errors import RequestError
from ringipam.model.address import address_text, parse_address


class Routers(Part):
    def __init__(self, state: State) -> None:
        super().__init__(state)
        self._read(versions[0] for versions in self.shared.documents.values())
        self.shared.on_news.append(self._read)

    @override
    def verbs(self) -> Verbs:
        return {NoteRouter: self._note}

    def _note(self, request: int, verb: NoteRouter) -> None:
        if verb.address not in self.unleased.routers:
            self.shared.of(ROUTERS).set(address_text(verb.address), "1")
        self.effects.reply(request, None)

    def _read(self, versions: Iterable[DocumentVersion]) -> None:
        routers = {}
        for version in versions:
            if address := ROUTERS.subject(version.name):
                with suppress(RequestError):  # no correct member writes such a name
                    routers[parse_address(address)] = name_of(version.writer)
        if routers:
            self.unleased.routers = routers | self.unleased.routers
