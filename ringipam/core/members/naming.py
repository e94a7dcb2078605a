"""Find the peer that an operator names: by peer id, by a unique host name, or by `name.uid-prefix`."""

from __future__ import annotations

from collections.abc import Iterable

from ringipam.core.gossip.membership import Membership
from ringipam.core.settings import name_of
from ringipam.errors import NotFoundError


def matching(peers: Iterable[str], text: str) -> list[str]:
    """The one peer with this id or name, or else all peers that `text` may stand for."""
    matches = sorted(peer for peer in peers if peer.startswith(text) and len(text) >= len(name_of(peer)))
    exact = [peer for peer in matches if text in (peer, name_of(peer))]
    return exact if len(exact) == 1 else matches


def only(matches: list[str], text: str) -> str:
    """The only match for what an operator named, or "" if there is none. Raises NotFoundError if there are several."""
    if len(matches) > 1:
        raise NotFoundError(f"{text} may be {', '.join(matches)}: name one of them", peers=matches)
    return matches[0] if matches else ""


def shown(members: Membership, peer: str) -> str:
    """The host name of a peer, or its whole id if another member has the same name, as after a rejoin."""
    name = name_of(peer)
    same = [member.peer for member in members.all() if name_of(member.peer) == name and not members.gone(member.peer)]
    return name if len({*same, peer}) == 1 else peer


def resolved(members: Membership, text: str) -> str:
    """The member that an operator names. Departed members are considered only if no other matches."""
    everybody = [member.peer for member in members.all()]
    present = [peer for peer in everybody if not members.gone(peer)]
    if not (found := only(matching(present, text) or matching(everybody, text), text)):
        raise NotFoundError(f"no peer {text} is known")
    return found
