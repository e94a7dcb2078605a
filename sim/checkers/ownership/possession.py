"""No two hosts ever possess the same address, not even if one of them crashes at any moment.

While a host is up, its memory counts. After a crash it possesses what is on its disk, with or without the pending
records. The checker compares all these states, which amounts to a trial crash at every event.
"""

from bisect import bisect_right
from collections import deque
from collections.abc import Iterator
from typing import override

from ringipam.core.durable import BeginAnew, Change, DropConflict, PutConflict, PutMeta, PutTokens, Stored, Suspensions
from ringipam.core.events import Effect, Event
from ringipam.core.ring.intervals import Intervals
from ringipam.core.wire.claims import Claim
from ringipam.model.address import ALL_ADDRESSES, Range, address_text
from sim.checkers.base import Checker
from sim.world.cluster import BareWorld
from sim.world.host import Host

Possession = tuple[str, list[Range]]
"""A cluster id and the sorted ranges that are possessed in it."""

NOTHING: Possession = ("", [])


class _Disk:
    """The ring on a host's disk, now or after all pending records."""

    def __init__(self, stored: Stored) -> None:
        self.cluster = stored.meta.get("cluster", "")
        self.tokens = dict(stored.tokens)
        self.conflicts = dict(stored.conflicts)
        self.suspended = dict(stored.suspended)
        self.fenced = bool(stored.meta.get("fenced"))

    def apply(self, changes: tuple[Change, ...]) -> bool:
        """Apply the changes. Returns whether they affect possession."""
        relevant = False
        for change in changes:
            if isinstance(change, PutTokens):
                for start in change.removed:
                    self.tokens.pop(start, None)
                self.tokens.update(change.put)
            elif isinstance(change, PutConflict):
                self.conflicts[change.conflict.start, change.conflict.end] = change.conflict
            elif isinstance(change, DropConflict):
                del self.conflicts[change.start, change.end]
            elif isinstance(change, Suspensions):
                for start in change.dropped:
                    self.suspended.pop(start, None)
                self.suspended.update(change.put)
            elif isinstance(change, PutMeta):
                if change.key not in ("cluster", "fenced"):
                    continue
                if change.key == "cluster":
                    self.cluster = change.value
                else:
                    self.fenced = bool(change.value)
            elif isinstance(change, BeginAnew):
                self.__init__(Stored())  # type: ignore[misc]
            else:
                continue
            relevant = True
        return relevant

    def possession(self, peer: str) -> Possession:
        if not self.cluster or self.fenced:
            return NOTHING
        doubtful = [*self.conflicts, *self.suspended.items()]
        return self.cluster, _owned(sorted(self.tokens.items()), peer, doubtful)


class NoAddressPossessedTwice(Checker):
    """Compares only newly possessed ranges with those of the other hosts, in all states after a possible crash."""

    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._memory: dict[str, Possession] = {}
        self._disk: dict[str, Possession] = {}
        self._ahead: dict[str, _Disk] = {}
        self._futures: dict[str, deque[tuple[int, Possession]]] = {}
        """The possible states after a crash, in the order of the pending records."""
        self._asked: dict[str, int] = {}
        self._done: dict[str, int] = {}

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        name = host.name
        self._asked[name] += len(changes)
        ahead = self._ahead[name]
        if not ahead.apply(changes):
            return
        assert host.peer is not None
        self._became(host, self._memory, (host.peer.cluster, host.peer.possessed()), "")
        future = ahead.possession(host.settings.peer)
        futures = self._futures[name]
        before = futures[-1][1] if futures else self._disk[name]
        futures.append((self._asked[name], future))
        if future != self._memory[name]:
            self._compare(name, _gained(future, before), f" if {name} restarts")

    @override
    def restarted(self, host: Host) -> None:
        assert host.peer is not None
        self._reload(host)
        self._became(host, self._memory, (host.peer.cluster, host.peer.possessed()), "")

    @override
    def committed(self, host: Host, changes: tuple[Change, ...]) -> None:
        name = host.name
        self._done[name] += len(changes)
        futures = self._futures[name]
        while futures and futures[0][0] <= self._done[name]:
            self._disk[name] = futures.popleft()[1]

    @override
    def crashed(self, host: Host) -> None:
        self._memory.pop(host.name, None)
        self._reload(host)

    def _reload(self, host: Host) -> None:
        name = host.name
        self._asked[name] = self._done[name] = 0
        self._futures[name] = deque()
        self._ahead[name] = _Disk(host.disk.durable)
        self._became(host, self._disk, durable_possession(host), f" if {name} restarts")

    def _became(self, host: Host, views: dict[str, Possession], now: Possession, when: str) -> None:
        before = views.get(host.name, NOTHING)
        if not host.up and not host.wanted:
            now = NOTHING  # it never comes back, as the operator who removes it confirms
        views[host.name] = now
        if now != before:
            self._compare(host.name, _gained(now, before), when)

    def _compare(self, name: str, gained: Possession, when: str) -> None:
        cluster, mine = gained
        if not cluster or not mine:
            return
        for other in self._disk:
            if other == name:
                continue
            self._compare_with(name, cluster, mine, when, other, self._memory.get(other, NOTHING), when)
            restarts = when or " if the latter restarts"
            self._compare_with(name, cluster, mine, when, other, self._disk[other], restarts)
            for _, future in self._futures[other]:
                self._compare_with(name, cluster, mine, when, other, future, restarts)

    def _compare_with(
        self, name: str, cluster: str, mine: list[Range], when: str, other: str, theirs: Possession, also: str
    ) -> None:
        if theirs[0] != cluster:
            return
        doubts = self.world.doubts
        for shared in overlaps(mine, theirs[1]):
            if doubts.possession.size and doubts.excuses(*shared):
                continue
            first, last = (address_text(a) for a in (shared.start, shared.end - 1))
            self.fail(f"{name} and {other} both possess {first} to {last}{also or when}")

    @override
    def settled(self) -> None:
        """No address is in doubt any more, so none may be possessed twice, whatever the mistake was."""
        for name, possession in self._memory.items():
            self._compare(name, possession, " still")


class NoAddressPossessedTwiceAmongMany(NoAddressPossessedTwice):
    """The same for large worlds: a host is checked only if a record names it or touches a range that it possesses.

    Other records cannot change what the host possesses.
    """

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        if self._concern(host, changes):
            super().changed(host, event, effects, changes)
        else:
            self._asked[host.name] += len(changes)
            self._ahead[host.name].apply(changes)

    def _concern(self, host: Host, changes: tuple[Change, ...]) -> bool:
        me = host.settings.peer
        futures = self._futures[host.name]
        views = (self._memory[host.name][1], (futures[-1][1] if futures else self._disk[host.name])[1])
        for change in changes:
            if isinstance(change, PutConflict | DropConflict | Suspensions | PutMeta | BeginAnew):
                return True
            if isinstance(change, PutTokens):
                if any(claim.owner == me for _, claim in change.put):
                    return True
                starts = (*change.removed, *(start for start, _ in change.put))
                if any(_borders(start, view) for start in starts for view in views):
                    return True
        return False


def _borders(start: int, possessed: list[Range]) -> bool:
    """Whether a token at this address lies in one of these ranges or ends it."""
    at = bisect_right(possessed, (start, start)) - 1
    return any(near.start <= start <= near.end for near in possessed[max(0, at) : at + 2])


def durable_possession(host: Host) -> Possession:
    """The cluster and ranges that this host would possess after a restart."""
    return _Disk(host.disk.durable).possession(host.settings.peer)


def _owned(tokens: list[tuple[int, Claim]], peer: str, doubtful: list[tuple[int, int]]) -> list[Range]:
    """The ranges of `peer` without the doubtful ones. It does not use the core's ring, which may be wrong."""
    found: list[Range] = []
    for index, (start, claim) in enumerate(tokens):
        if claim.owner == peer:
            end = tokens[index + 1][0] if index + 1 < len(tokens) else ALL_ADDRESSES.end
            if found and found[-1].end == start:
                start = found.pop().start
            found.append(Range(start, end))
    if not doubtful:
        return found
    clear = Intervals()
    for start, end in found:
        clear.add(start, end)
    for start, end in sorted(doubtful):
        clear.discard(start, end)
    return list(clear)


def _gained(now: Possession, before: Possession) -> Possession:
    """The ranges that are not in `before` as a whole: at least all that is new, perhaps more."""
    if now[0] != before[0] or not before[1]:
        return now
    starts = [found.start for found in before[1]]
    gained = []
    for found in now[1]:
        at = bisect_right(starts, found.start) - 1
        if at < 0 or before[1][at].end < found.end:
            gained.append(found)
    return now[0], gained


def overlap(first: list[Range], second: list[Range]) -> Range | None:
    """The first overlap of two sorted lists of ranges. It is fast if the first list is short."""
    return next(overlaps(first, second), None)


def overlaps(first: list[Range], second: list[Range]) -> Iterator[Range]:
    """The overlaps of two sorted lists of ranges."""
    if not second:
        return
    for start, end in first:
        at = max(0, bisect_right(second, (start, start)) - 1)
        while at < len(second) and second[at].start < end:
            lo, hi = max(start, second[at].start), min(end, second[at].end)
            if lo < hi:
                yield Range(lo, hi)
            at += 1
