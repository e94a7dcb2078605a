"""Decides which dead members this host dials again and again, and which it leaves to other hosts.

A dead member may come back with an empty disk. It must then be dialled within seconds, or it may form a second ring
(safety.md S25). In a large cluster, a few hosts are enough for that: its *keepers*.

Not every host can reach every other. So a host that was linked with a member until its death *volunteers*: it tells its
neighbours that it dials the member. A host leaves a dead member only to two volunteers with a better *rank* than its
own. A host that has dialled the last link ranks first, as the others may be unable to dial the member. Among equals,
the host that follows the member more closely on a circle ranks first.

So each side of a split has its own keepers. Without volunteers, all hosts dial the member.
"""

from collections.abc import Callable, Collection, Mapping
from enum import IntEnum
from typing import NamedTuple, override

from ringipam.core.gossip.roster import POSITIONS
from ringipam.core.part import Messages, Part
from ringipam.core.state import State
from ringipam.core.wire import limits
from ringipam.core.wire.members import LastLink, Member, Volunteer

KEEPERS = 2
TURN_MS = 1_000
WAIT_MS_MAX = 8_000
"""Hosts volunteer in turns, the closest first. Most hosts then know better volunteers, and send nothing."""


class Duties(NamedTuple):
    """The addresses of dead members. An address that is in neither collection is dialled like any other."""

    kept: tuple[str, ...] = ()
    left: frozenset[str] = frozenset()
    """Those that other hosts keep."""


class _Contact(IntEnum):
    """Who has dialled a host's last link with a dead member."""

    HOST = 0
    MEMBER = 1
    NO_LINK = 2


class _Rank(NamedTuple):
    """The lesser rank is the better keeper."""

    contact: _Contact
    distance: int


class _Loss(NamedTuple):
    """The end of a link of this host."""

    at_ms: int
    has_dialled: bool


class _Promise(NamedTuple):
    """What a volunteer has said. It counts while `link` holds, and until the member has a new incarnation."""

    link: int
    last: LastLink


class Keepers(Part):
    def __init__(self, state: State, linked: Mapping[str, int], neighbours: Callable[[], Collection[str]]) -> None:
        super().__init__(state)
        self._linked = linked
        self._neighbours = neighbours
        self._losses: dict[str, _Loss] = {}
        self._promises: dict[str, dict[str, _Promise]] = {}
        """Dead member → volunteer → its promise."""
        self._turns_ms: dict[LastLink, int] = {}
        """When this host volunteers for each member that it keeps."""
        self._own_promises: dict[LastLink, None] = {}
        self._informed_links: set[int] = set()
        """The links over which all of `_own_promises` was sent."""
        self._duties: Duties | None = None
        self._duties_at = 0
        """`Members.route_changes`, when `_duties` was computed."""
        self._kept_links: list[LastLink] = []
        """This host's last links with the members that it keeps."""

    @override
    def messages(self) -> Messages:
        return {Volunteer: self._volunteered}

    def link_ended(self, peer: str, *, has_dialled: bool) -> None:
        self._duties = None
        if peer in self.members:
            self._losses[peer] = _Loss(self.effects.now, has_dialled)

    def link_replaced(self) -> None:
        self._duties = None

    def _volunteered(self, sender: str, message: Volunteer) -> None:
        if (link := self._linked.get(sender)) is not None:
            self._duties = None
            for last in message.links:
                if last.peer in self.members:
                    self._promises.setdefault(last.peer, {})[sender] = _Promise(link, last)

    # ── who keeps whom ───────────────────────────────────────────────────────────────────────────

    def duties(self) -> Duties:
        if self._duties is None or self._duties_at != self.members.route_changes:
            self._duties_at = self.members.route_changes
            self._drop_outdated()
            self._duties = self._decide()
        return self._duties

    def _decide(self) -> Duties:
        members = self.members
        self._kept_links = []
        if not members.are_many or len(members.in_reach()) + 1 >= members.size:
            return Duties()
        alive = {member.address for member in members.present() if members.reachable(member.peer)}
        dead = [member for member in members.present() if member.address not in alive]
        kept: dict[str, LastLink] = {}
        left: set[str] = set()
        not_left: set[str] = set()
        for member in sorted(dead, key=lambda member: self._distance(self.me, member.peer)):
            last = self._last_link(member)
            if self._better_volunteers(member, last) >= KEEPERS:
                left.add(member.address)
                continue
            not_left.add(member.address)
            if last is not None and len(kept) < self.settings.links_dialled_max:
                kept[member.address] = last
        self._kept_links = list(kept.values())
        return Duties(tuple(kept), frozenset(left - not_left))

    def _drop_outdated(self) -> None:
        for peer in list(filter(self.members.gone, self._losses)):
            del self._losses[peer]
        for peer, promises in list(self._promises.items()):
            for volunteer, promise in list(promises.items()):
                if self._linked.get(volunteer) != promise.link or self._is_outdated(promise.last):
                    del promises[volunteer]
            if not promises:
                del self._promises[peer]

    def _is_outdated(self, last: LastLink) -> bool:
        member = self.members.get(last.peer)
        return member is None or member.standing.gone or member.incarnation > last.incarnation

    def _last_link(self, member: Member) -> LastLink | None:
        """None if the member was heard after its link ended, as this host may then be unable to reach it."""
        loss = self._losses.get(member.peer)
        if loss is None or self.members.heard_ms.get(member.peer, 0) > loss.at_ms:
            return None
        return LastLink(member.peer, member.incarnation, loss.has_dialled)

    def _better_volunteers(self, member: Member, last: LastLink | None) -> int:
        own = self._rank(self.me, member, last)
        promises = self._promises.get(member.peer, {})
        alive = filter(self.members.reachable, promises)
        return sum(self._rank(volunteer, member, promises[volunteer].last) < own for volunteer in alive)

    def _rank(self, host: str, member: Member, last: LastLink | None) -> _Rank:
        distance = self._distance(host, member.peer)
        if last is None:
            return _Rank(_Contact.NO_LINK, distance)
        return _Rank(_Contact.HOST if last.has_dialled else _Contact.MEMBER, distance)

    def _distance(self, host: str, peer: str) -> int:
        """How far a host is behind a member. The circle is ordered by a hash, so the hosts of a rack are spread."""
        roster = self.members.roster
        return (roster.place_of(host) - roster.place_of(peer)) % POSITIONS.end

    # ── this host volunteers ─────────────────────────────────────────────────────────────────────

    def volunteer(self) -> None:
        """Tell the neighbours which members this host keeps, once it is this host's turn."""
        self.duties()
        if not (self._kept_links or self._turns_ms or self._own_promises):
            return
        self._turns_ms = {last: self._turns_ms.get(last) or self._turn_ms(last.peer) for last in self._kept_links}
        due = [last for last, turn_ms in self._turns_ms.items() if turn_ms <= self.effects.now]
        news = [last for last in due if last not in self._own_promises]
        self._own_promises = {last: None for last in (*self._own_promises, *news) if not self._is_outdated(last)}
        links = {self._linked[neighbour]: neighbour for neighbour in self._neighbours()}
        for link, neighbour in links.items():
            unknown = news if link in self._informed_links else list(self._own_promises)
            if unknown:
                self.effects.send(neighbour, Volunteer(tuple(unknown[: limits.MEMBERS_MAX])))
        self._informed_links = set(links)

    def _turn_ms(self, peer: str) -> int:
        own = self._distance(self.me, peer)
        alive = filter(self.members.reachable, self._neighbours())
        closer = sum(self._distance(neighbour, peer) < own for neighbour in alive)
        return self.effects.now + min(closer // KEEPERS * TURN_MS, WAIT_MS_MAX)
