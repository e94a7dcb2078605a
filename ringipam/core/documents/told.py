"""Lists of words that each host tells all others, in the shared documents `told/KIND/PEER/PAGE`.

The documents are stored, so a list is known while its host is down. But each change is a disk write on every host:
nothing that changes with each container belongs here.
"""

from collections.abc import Iterable
from textwrap import wrap
from typing import override

from ringipam.api.request import Request
from ringipam.core.documents.kinds import TOLD
from ringipam.core.part import Part, Verbs
from ringipam.core.state import State
from ringipam.errors import NotReadyError
from ringipam.model.plan import DOCUMENT_LENGTH_MAX


class Tell(Request[None], frozen=True):
    """Replace this host's list of a kind. It changes nothing if the list is the same.

    Repeat it after a failure, and now and then: a host with an old disk can get a later list of its own back.
    """

    kind: str
    words: tuple[str, ...]
    """ASCII, without white space."""

    is_routine = True


class Telling(Part):
    def __init__(self, state: State) -> None:
        super().__init__(state)
        self._state = state

    @override
    def verbs(self) -> Verbs:
        return {Tell: self._tell}

    def _tell(self, request: int, verb: Tell) -> None:
        if not may_tell(self._state):
            raise NotReadyError("this host is no working member of a ring, so it tells the others nothing")
        tell(self._state, verb.kind, verb.words)
        self.effects.reply(request, None)


def may_tell(state: State) -> bool:
    return bool(state.possession.cluster) and not (state.history.fenced or state.members.gone(state.me))


def tell(state: State, kind: str, words: Iterable[str]) -> None:
    """Replace this host's list of a kind. Raises RequestError if there are too many documents."""
    own = f"{kind}/{state.me}/"
    lists = state.shared.of(TOLD)
    pages = wrap(" ".join(words), DOCUMENT_LENGTH_MAX, break_on_hyphens=False)
    wanted = {page: "" for page in lists if page.startswith(own)}
    wanted |= {f"{own}{number}": text for number, text in enumerate(pages)}
    lists.update(wanted)


def told(state: State, kind: str) -> dict[str, list[str]]:
    """Return the words of each peer that is still a member, this peer included. The reader must check them."""
    lists = state.shared.of(TOLD)
    found: dict[str, list[str]] = {}
    for page in sorted(page for page in lists if page.startswith(f"{kind}/")):
        peer = page.removeprefix(f"{kind}/").rpartition("/")[0]
        if not state.members.gone(peer):
            found.setdefault(peer, []).extend(lists.get(page) or ())
    return found


def told_version(state: State, kind: str) -> tuple[bytes, int]:
    """Return a value that changes whenever the result of `told` does. It is cheap enough for every step."""
    return state.shared.hash_of((f"{TOLD.prefix}{kind}/",)), state.members.departures
