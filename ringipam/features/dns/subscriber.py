"""Subscribes to the names of all members, on a host that serves DNS.

    due ── a question ──▶ asked ── an answer that confirms the subscription ──▶ subscribed ── a doubt ──▶ due

A member pushes its changes to its subscribers. A table is changed only from one version to the next, or replaced as a
whole. The table of a silent member stays until the member is removed. If an answer confirms no subscription, this host
polls: the next question is due after a few seconds.

A doubt is a gap in the versions, a reminder (audience.py), a loss that another host has shown (comparison.py), or a
sign that the member has restarted or was cut off: its link changes, it returns from the dead, or
restarts.py reports it.

A member often stays silent because it is overloaded. So each further question waits longer, and none goes through all
neighbours of a dense mesh.
"""

from dataclasses import dataclass, field
from typing import override

from ringipam.core.links.routing import LINKED_WANTED
from ringipam.core.part import Messages, Part
from ringipam.core.peer import Peer
from ringipam.core.ring.rounding import round_up
from ringipam.core.settings import NEVER, name_of
from ringipam.core.timers import TICK_MS
from ringipam.core.wire.limits import RANDOM_MAX
from ringipam.features.dns.index import Index
from ringipam.features.dns.messages import (
    RECORDS_MAX,
    NamesChanged,
    NamesPage,
    NamesUnwanted,
    NamesWanted,
    TableVersion,
)
from ringipam.features.dns.publisher import Publisher

POLL_MS = 5_000
COMPLETE_MS = 6_000
UNREACHED_MS = 2_000
"""For so long after a start, the names of members that are out of reach count as missing, too."""
HURRY_MS = 100
PAUSES_MS = (1_000, 2_000, 4_000, 5_000)
"""The pause after the first question without an answer, after the second, and so on. The last pause repeats."""
PAUSES_AMONG_MANY_MS = (4_000, 8_000, 10_000)
WAY_AMONG_MANY_MS = 4_000
"""The longest wait for a link or a known relay. Without them, a question costs some twenty messages."""
WAY_AFTER_START_MS = 2_000
"""The same while the questions of containers wait for the names."""
UNLINKED_AMONG_MANY_MS = 12_000
"""The wait after the end of a link. By then the member is usually linked again or dead, and no relay is needed."""
REPEAT_RELAYS = 2
"""A repeated question takes fewer relays, as the first question has most likely arrived."""
SILENT_TRIES = 4
"""After more questions without an answer, `status` names the member."""


@dataclass(slots=True)
class _Table:
    """What is known about the table of a member. Its records are in the index."""

    nonce: int = 0
    version: int = 0
    pages: dict[int, NamesPage] = field(default_factory=dict)
    """Those that have arrived of a whole table."""
    ahead: NamesChanged | None = None
    """The last change that did not fit. By another relay, it can overtake an answer."""
    due_ms: int = NEVER
    """When to ask next."""
    asked_ms: int = 0
    unanswered: int = 0
    wants_versions: bool = False
    """Whether questions carry the hash of all versions. This and the next mark last until an answer."""
    suspects_loss: bool = False
    is_in_reach: bool = False
    awaits_way: bool = False
    """Whether the question is due earlier if a relay becomes known."""
    link: int | None = None


class Subscriber(Part):
    def __init__(self, peer: Peer, publisher: Publisher, index: Index) -> None:
        super().__init__(peer.state)
        self._links = peer.links
        self._router = peer.router
        self._publisher = publisher
        self._index = index
        self._tables: dict[str, _Table] = {}
        self.has_begun = False
        self.is_complete = False
        """False in the first seconds, until the members have sent their names."""
        self._began_ms = 0
        self._hurrying = self.timers.new(self._hurry, HURRY_MS)
        self._ticking = self.timers.new(self._review, TICK_MS, slows=True)
        """Notices changes of links and members, which wake a calm host."""
        self._following_up = self.timers.new(self._review)

    @override
    def messages(self) -> Messages:
        return {NamesChanged: self._received, NamesPage: self._received}

    @override
    def warnings(self) -> list[str]:
        silent = (peer for peer, table in self._tables.items() if table.unanswered > SILENT_TRIES)
        hosts = ", ".join(sorted(map(name_of, filter(self.members.reachable, silent))))
        text = f"DNS lacks the names of {hosts}, as no answer comes: look at the load and the log there"
        return [text] if hosts else []

    def begin(self) -> None:
        self.has_begun = True
        self._began_ms = self.effects.now
        self._publisher.to_this_host = self._received_from_this_host
        self._ticking.within()
        self._hurrying.after(HURRY_MS)

    # ── for the comparison ───────────────────────────────────────────────────────────────────────

    def versions(self) -> tuple[TableVersion, ...]:
        """Those of silent members are left out, as nobody can repair them."""
        tables = ((peer, table) for peer, table in self._tables.items() if table.nonce and table.is_in_reach)
        return tuple(TableVersion(peer, table.nonce, table.version) for peer, table in tables)

    def versions_hash(self) -> int:
        """Never 0. A sum is enough, as each nonce is random."""
        return sum(nonce * (version + 1) for _, nonce, version in self.versions()) % RANDOM_MAX + 1

    def lacks(self, other: TableVersion) -> bool:
        """Whether another host's version may be newer. Of two nonces, only the publisher knows the newer one."""
        table = self._tables.get(other.peer)
        return table is not None and (table.nonce != other.nonce or table.version < other.version)

    def least_recently_asked(self) -> str:
        members = filter(self._tables.__contains__, self.members.in_reach())
        return min(members, key=lambda peer: self._tables[peer].asked_ms, default="")

    def ask_with_hash(self, peer: str) -> None:
        if (table := self._tables.get(peer)) is not None:
            table.wants_versions = True
            self._ask_unless_asked(peer, table)

    def ask_after_loss(self, peer: str) -> None:
        """If a question is due anyway, the push was not lost unnoticed."""
        table = self._tables[peer]
        if table.due_ms == NEVER and self.members.reachable(peer):
            table.suspects_loss = True
            self._ask(peer, table)

    # ── asking ───────────────────────────────────────────────────────────────────────────────────

    def _review(self) -> None:
        for peer in list(filter(self.members.gone, self._tables)):
            self._index.replace(peer, set())
            del self._tables[peer]
        self._following_up.stop()
        for peer in (self.me, *self.members.others()):
            if self.members.reachable(peer):
                self._look_after(peer)
            elif peer in self._tables:
                self._tables[peer].is_in_reach = False
        self._note_complete()

    def _hurry(self) -> None:
        """Questions wait for the names after a start, so each member is asked as soon as a way is known."""
        for peer in filter(self._router.knows_way, self.members.in_reach()):
            self._look_after(peer)
        self._note_complete()

    def _look_after(self, peer: str) -> None:
        """Ask a reachable member if a question is due."""
        if peer not in self._tables:
            self._tables[peer] = _Table()
        table = self._tables[peer]
        if not table.is_in_reach:
            table.is_in_reach = True
            table.awaits_way = peer != self.me and self.members.are_many
            wait_ms = WAY_AMONG_MANY_MS if self.is_complete else WAY_AFTER_START_MS
            self._doubt(table, wait_ms if table.awaits_way else 0)
        self._follow_link(peer, table)
        if self.effects.now >= table.due_ms - TICK_MS // 2 or (table.awaits_way and self._has_its_way(peer)):
            self._ask(peer, table)
        elif table.due_ms < NEVER:
            self._set_due(table, table.due_ms)

    def _has_its_way(self, peer: str) -> bool:
        """A starting host asks all members about its history, so relays are usually known soon."""
        is_link_near = not self._links.has_link(peer) and self._links.dialler.is_about_to_link(peer)
        return self._router.knows_way(peer) and not is_link_near

    def _follow_link(self, peer: str, table: _Table) -> None:
        link = self._links.link_to(peer)
        if link == table.link:
            return
        table.link = link
        if link is not None:
            self._doubt(table, 0)
        elif table.due_ms == NEVER:
            self._doubt(table, UNLINKED_AMONG_MANY_MS if self.members.are_many else TICK_MS)

    def may_have_restarted(self, peer: str) -> None:
        """Ask in the next tick, as a new process pushes nothing until it is asked."""
        table = self._tables.get(peer)
        if table is not None and table.nonce:
            self._doubt(table, 0)

    def _doubt(self, table: _Table, wait_ms: int) -> None:
        table.unanswered = 0
        self._set_due(table, self.effects.now + wait_ms)

    def _set_due(self, table: _Table, due_ms: int) -> None:
        """Questions go out on the nearest tick, so that they share a wake-up."""
        table.due_ms = due_ms
        tick_ms = self.timers.end_of(TICK_MS)
        tick_ms += round_up(max(0, due_ms - TICK_MS // 2 - tick_ms), TICK_MS)
        self._following_up.within(tick_ms - self.effects.now)

    def _note_complete(self) -> None:
        if self.is_complete:
            return
        waited_ms = self.effects.now - self._began_ms
        awaited = self.members.others() if waited_ms < UNREACHED_MS else self.members.in_reach()
        has_all = all(peer in self._tables and self._tables[peer].nonce for peer in (self.me, *awaited))
        if has_all or waited_ms >= COMPLETE_MS:
            self.is_complete = True
            self._hurrying.stop()

    def _ask_unless_asked(self, peer: str, table: _Table) -> None:
        if not table.unanswered:
            self._ask(peer, table)

    def _ask(self, peer: str, table: _Table) -> None:
        relays = LINKED_WANTED
        if table.unanswered:
            self._router.unanswered(peer)
            relays = REPEAT_RELAYS
        pauses_ms = PAUSES_AMONG_MANY_MS if self.members.are_many else PAUSES_MS
        self._set_due(table, self.effects.now + pauses_ms[min(table.unanswered, len(pauses_ms) - 1)])
        table.asked_ms = self.effects.now
        table.awaits_way = False
        table.unanswered += 1
        versions_hash = self.versions_hash() if table.wants_versions else 0
        question = NamesWanted(table.nonce, table.version, self.history.boot, versions_hash, table.suspects_loss)
        if peer == self.me:
            self._publisher.wanted(peer, question)
        else:
            self._router.send_cheaply(peer, question, relays)

    # ── answers and pushes ───────────────────────────────────────────────────────────────────────

    def _received_from_this_host(self, message: NamesChanged | NamesPage) -> None:
        self._received(self.me, message)

    def _received(self, peer: str, message: NamesChanged | NamesPage) -> None:
        if not self.has_begun and message.subscription:
            self._router.send_cheaply(peer, NamesUnwanted(message.subscription))
        table = self._tables.get(peer)
        if table is None or (message.nonce == table.nonce and message.version < table.version):
            return
        if isinstance(message, NamesPage):
            self._take_page(peer, table, message)
        else:
            self._take_change(peer, table, message)

    def _take_change(self, peer: str, table: _Table, change: NamesChanged) -> None:
        is_next = change.nonce == table.nonce and change.version == table.version + 1
        if is_next and (change.added or change.removed):
            table.version = change.version
            room = max(0, 2 * RECORDS_MAX - self._index.count(peer))
            self._index.change(peer, change.added[:room], change.removed)
        is_current = (change.nonce, change.version) == (table.nonce, table.version)
        if is_current and not change.wants_question:
            self._answered(table, change.subscription)
        else:
            table.ahead = change
            self._ask_unless_asked(peer, table)

    def _take_page(self, peer: str, table: _Table, page: NamesPage) -> None:
        """Pages may come in any order, and from several answers, as long as they are of one version."""
        same = page.nonce, page.version
        if same == (table.nonce, table.version):
            return
        if not table.unanswered:  # it may be a late page of an earlier process
            self._ask(peer, table)
            return
        table.pages = {number: kept for number, kept in table.pages.items() if (kept.nonce, kept.version) == same}
        table.pages[page.page] = page
        if len(table.pages) >= page.pages:
            self._index.replace(peer, {record for arrived in table.pages.values() for record in arrived.records})
            table.nonce = page.nonce
            table.version = page.version
            table.pages = {}
            self._answered(table, page.subscription)
            self._note_complete()

    def _answered(self, table: _Table, subscription: int) -> None:
        table.unanswered = 0
        table.wants_versions = False
        table.suspects_loss = False
        ahead, table.ahead = table.ahead, None
        if ahead is not None and ahead.nonce == table.nonce and ahead.version > table.version:
            self._doubt(table, 0)
        elif subscription < self.history.boot:
            self._set_due(table, table.asked_ms + POLL_MS)
        elif table.due_ms < NEVER:
            table.due_ms = NEVER
            if not any(other.due_ms < NEVER and other.is_in_reach for other in self._tables.values()):
                self._following_up.stop()
