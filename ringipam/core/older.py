"""Keeps the documents of newer features few while a member runs release 0.3 or an earlier one.

Such a host drops every document beyond 5,000, also a pool. A deleted document keeps its name, so only a document with a
new name needs room. Only the neighbours of a host know its release, so they name it in a document.
"""

from __future__ import annotations

from contextlib import suppress

from ringipam.core.members.shared import STAYS, TOKEN
from ringipam.core.peer import Peer
from ringipam.core.settings import name_of
from ringipam.errors import RequestError

OLDER = "older/"
APART = STAYS, TOKEN
"""The kinds of documents that only older hosts count towards their 5,000."""
COUNTS_APART_FROM = 4
"""The first protocol whose hosts count the documents of newer features apart."""
NAMES_MAX = 2_700
"""The limit for all documents beside an older host. The rest up to 3,000 is for tables and simultaneous writers."""


def name_older_hosts(peer: Peer) -> None:
    """Name the neighbours that run an older release. Each deletes its document when it is upgraded."""
    shared, own = peer.shared, OLDER + peer.state.settings.peer
    changes = {
        OLDER + neighbour: "1" for neighbour in _older_neighbours(peer) if OLDER + neighbour not in shared.contents
    }
    if own in shared.contents:
        changes[own] = ""
    with suppress(RequestError):  # there are too many names
        shared.change(changes)


def without_room(peer: Peer) -> list[str]:
    """Return the names of the older hosts for whose sake no document with a new name is made."""
    shared = peer.shared
    if len(shared.documents) < NAMES_MAX:
        return []
    named = (member for member in peer.state.members.others() if OLDER + member in shared.contents)
    older = sorted(set(map(name_of, (*named, *_older_neighbours(peer)))))
    is_full = bool(older) and shared.counted + sum(name.startswith(APART) for name in shared.documents) >= NAMES_MAX
    return older if is_full else []


def _older_neighbours(peer: Peer) -> list[str]:
    linked = filter(peer.linked, peer.state.members.others())
    return [neighbour for neighbour in linked if peer.links.protocol(neighbour) < COUNTS_APART_FROM]
