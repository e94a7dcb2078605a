"""Keeps the hosts that get the changes of this host's names.

    a question ──▶ subscribed ── unreachable for a while, or ignores reminders ──▶ lapsed ── a question ──▶ subscribed

A subscription also ends when its host is removed, or has restarted. A subscriber sends nothing at rest, and may not
know that it has missed a push or has lapsed. So it gets *reminders*, until it asks again.

Subscribers find a lost push by comparing with each other (comparison.py). That fails if all have lost it. So one
subscriber, the *witness*, is reminded until it has confirmed the latest version. A host with DNS is its own witness.

A question without a subscription is a *poll*. Its host gets the changes for a while after each question.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import override

from ringipam.core.gossip.circle import next_after
from ringipam.core.part import Messages, Part
from ringipam.core.peer import Peer
from ringipam.core.settings import NEVER
from ringipam.core.timers import TICK_MS
from ringipam.features.dns.messages import NamesUnwanted

WANTED_MS = 15_000
"""For so long a host stays in the audience after it has polled, has restarted, or has become unreachable."""
REMIND_MS = 10_000
"""The pause before each reminder. Most subscribers ask by themselves meanwhile."""
SILENT_REMINDERS = 3
"""After so many reminders without an answer, a subscription lapses."""
REMINDERS_MAX = 60
"""After so many it is forgotten. A host without the feature never answers."""


@dataclass(slots=True)
class _Subscription:
    start: int
    """The number of the subscriber's start."""
    link: int | None
    """The link to the subscriber at its last question."""
    is_current: bool
    """Whether its last question had the latest version."""
    is_doubted: bool = False
    """Whether it was left out of a push, or may have restarted."""
    has_lapsed: bool = False
    remind_ms: int = NEVER
    reminders: int = 0


class Audience(Part):
    def __init__(self, peer: Peer, remind: Callable[[str], None], on_empty: Callable[[], None]) -> None:
        super().__init__(peer.state)
        self._links = peer.links
        self._remind = remind
        self._on_empty = on_empty
        self._subscriptions: dict[str, _Subscription] = {}
        self._polling_until_ms: dict[str, int] = {}
        self._ticking = self.timers.new(self._review, TICK_MS, slows=True)
        """Notices changes of links and members, which wake a calm host."""
        self._following_up = self.timers.new(self._review)

    @override
    def messages(self) -> Messages:
        return {NamesUnwanted: self._unwanted}

    def subscription_of(self, peer: str) -> int:
        """Return 0 if the peer has none."""
        subscription = self._subscriptions.get(peer)
        return subscription.start if subscription is not None else 0

    def has_lapsed(self, peer: str) -> bool:
        return peer in self._subscriptions and self._subscriptions[peer].has_lapsed

    def next_subscriber(self) -> str:
        """Return the reachable subscriber that follows this host in the circle of ids, or "" if there is none."""
        subscribers = (peer for peer in self.members.in_reach() if peer in self._subscriptions)
        others = (peer for peer in subscribers if not self.has_lapsed(peer) and peer not in self._polling_until_ms)
        return next_after(self.me, others)

    def asked(self, asker: str, start: int, *, is_current: bool) -> None:
        """A question has arrived. `start` is 0 for a poll."""
        if not start:
            self._polling_until_ms[asker] = self.effects.now + WANTED_MS
            self._following_up.within(WANTED_MS)
        if start := max(start, self.subscription_of(asker)):
            self._subscriptions[asker] = _Subscription(start, self._links.link_to(asker), is_current)
        if self._ticking.due_ms == NEVER:
            self._ticking.at(self.timers.end_of(TICK_MS))
        if not is_current:
            self._await_witness()

    def begin_push(self) -> list[str]:
        """Note that there is a new version, and return the hosts that get it."""
        receivers = dict.fromkeys(filter(self.members.reachable, self._polling_until_ms))
        for peer, subscription in self._subscriptions.items():
            subscription.is_current = False
            if peer == self.me or (self.members.reachable(peer) and not subscription.has_lapsed):
                receivers[peer] = None
            else:
                subscription.is_doubted = True
        self._await_witness()
        return list(receivers)

    def _await_witness(self) -> None:
        if self.me not in self._subscriptions:
            self._following_up.within(TICK_MS)

    def _unwanted(self, sender: str, message: NamesUnwanted) -> None:
        if self.subscription_of(sender) == message.subscription:
            self._subscriptions.pop(sender, None)
            self._following_up.within(TICK_MS)

    def may_have_restarted(self, peer: str) -> None:
        """The new process may serve no DNS."""
        if peer in self._subscriptions:
            self._subscriptions[peer].is_doubted = True
            self._following_up.within(TICK_MS)

    def _review(self) -> None:
        now = self.effects.now
        self._polling_until_ms = {peer: ms for peer, ms in self._polling_until_ms.items() if ms > now}
        due_ms = NEVER
        witness = self.me if self.me in self._subscriptions else self.next_subscriber()
        for peer, subscription in list(self._subscriptions.items()):
            if peer == self.me:
                continue
            if self.members.gone(peer) or subscription.reminders >= REMINDERS_MAX:
                del self._subscriptions[peer]
            elif self._links.has_link(peer) and self._links.hello(peer).boot > subscription.start:
                del self._subscriptions[peer]
                self._polling_until_ms[peer] = now + WANTED_MS  # the new process should not wait for a new table
            elif not self.members.reachable(peer):
                due_ms = min(due_ms, self._wait_for_return(peer, subscription))
            elif subscription.is_doubted or (peer == witness and not subscription.is_current):
                due_ms = min(due_ms, self._remind_if_due(peer, subscription))
        self._following_up.at(min((due_ms, *self._polling_until_ms.values())))
        if self._polling_until_ms:
            return
        if not self._subscriptions:
            self._ticking.stop()
        if all(subscription.has_lapsed for subscription in self._subscriptions.values()):
            self._on_empty()

    def _wait_for_return(self, peer: str, subscription: _Subscription) -> int:
        """Let the subscription of an unreachable host lapse. Returns when to look again."""
        subscription.remind_ms = NEVER
        left_ms = WANTED_MS - 1_000 * self.members.unreachable_s(peer, self.effects.now)
        if left_ms > 0:
            return self.effects.now + left_ms
        subscription.has_lapsed = True
        subscription.is_doubted = True
        return NEVER

    def _remind_if_due(self, peer: str, subscription: _Subscription) -> int:
        """Returns when the next reminder is due."""
        now = self.effects.now
        if subscription.remind_ms == NEVER:
            # A host that has only stood still gets no new link, so it will not ask by itself.
            has_same_link = self._links.has_link(peer) and self._links.link_to(peer) == subscription.link
            subscription.remind_ms = now if subscription.is_doubted and has_same_link else now + REMIND_MS
        if now >= subscription.remind_ms:
            if subscription.reminders >= SILENT_REMINDERS:
                subscription.has_lapsed = True
                subscription.is_doubted = True
            subscription.reminders += 1
            subscription.remind_ms = now + REMIND_MS
            self._remind(peer)
        return subscription.remind_ms
