"""Decides which dead members this host dials again and again, and which it leaves to other hosts.

A dead member may come back with an empty disk. It must then be dialled within seconds, or it may form a second ring
(safety.md S25). In a large cluster, a few hosts are enough for that: its *keepers*.

All members have a place on a circle. A host keeps a dead member unless two of its own neighbours follow that member
more closely. So each member has two keepers where all hosts are linked, and each side of a split has its own two. Where
links are missing, more hosts are keepers, as a host never relies on a host that it has no link to.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

from ringipam.core.gossip.roster import POSITIONS
from ringipam.core.members.members import Members
from ringipam.core.wire.members import Member

KEEPERS = 2
KEEPERS_PROTOCOL = 7
"""A host with an older protocol may stop dialling a dead member, in favour of other members."""


class Duties(NamedTuple):
    """The addresses of dead members. An address that is in neither collection is dialled like any other."""

    kept: tuple[str, ...] = ()
    left: frozenset[str] = frozenset()
    """Those that other hosts keep."""


def duties_of(members: Members, helpers: Collection[str], kept_max: int) -> Duties:
    """`helpers` are the neighbours that follow the same rule."""
    if not members.are_many or len(members.in_reach()) + 1 >= members.size:
        return Duties()
    kept: dict[str, None] = {}
    left: set[str] = set()
    alive = {members.me.address}
    closer = 0
    for member in _backwards_from_here(members):
        if members.reachable(member.peer):
            alive.add(member.address)
            if member.peer in helpers:
                closer += 1
        elif closer < KEEPERS:
            kept[member.address] = None
        else:
            left.add(member.address)
    nearest = [address for address in kept if address not in alive][:kept_max]
    return Duties(tuple(nearest), frozenset(left.difference(alive, kept)))


def _backwards_from_here(members: Members) -> list[Member]:
    """The other members on the circle. Its order is a hash of the ids, so the hosts of one rack are spread over it."""
    own = members.roster.place_of(members.me.peer)
    others = [member for member in members.present() if member.peer != members.me.peer]
    return sorted(others, key=lambda member: (own - members.roster.place_of(member.peer)) % POSITIONS.end)
