"""Finds space on other hosts: which donor to ask, in what order, and when to stop.

Requests for the same range share a search. A search first asks one donor at a time, chosen at random by its free
space. A donor that is silent, or refuses only for now (`TEMPORARY`), is asked again later. A *prefetch* is a search
that no request waits for.

Once many donors have had no space, the search asks several at a time. In a large ring each question passes relays, so
asking all owners in turn would take many seconds. If two of them grant, the host keeps the surplus for later requests.

An error for lack of space must be true. So a donor counts as exhausted for a request only if it was asked after that
request came, and has gained no part of the range since (safety.md S17).
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple, override

from msgspec.structs import replace

from ringipam.core.exchange import Exchange, Exchanges
from ringipam.core.links.routing import Router
from ringipam.core.part import Messages, Part
from ringipam.core.ring.fingerprint import fingerprint
from ringipam.core.ring.ring import Ring
from ringipam.core.ring.rounding import divide_rounding_up
from ringipam.core.settings import name_of
from ringipam.core.state import State
from ringipam.core.wire.space import Denial, Denied, Grant, SpaceRequest
from ringipam.errors import PeerError
from ringipam.model.address import Range

PREFETCH_PAUSE_MS = 10_000
"""Pause after a prefetch that found no space."""
ASKED_AT_ONCE = 3
"""How many donors are asked for free addresses before a request gets a resting address. One donor may be down."""
SCARCE_AFTER = 16
"""Space is scarce once so many donors have had nothing to give."""
ASKED_IF_SCARCE = 8
"""How many donors are asked together then. So few have anything left that two of them seldom grant."""
BLOCKS_TRIED_MAX = 16
"""How many blocks of other hosts are asked for by address, before their owners are asked for any block."""
SHARE_MIN = 64
"""The smallest share. A request for a share goes to a donor that can give it in one piece, if there is such a donor."""
TEMPORARY = (Denial.NO_WITNESS, Denial.NOT_YET, Denial.RESTING)
"""Refusals after which the donor is asked again."""
NOTHING_TO_GIVE = (Denial.NO_SPACE, Denial.NOT_AVAILABLE, Denial.RESTING)
"""The other refusals say nothing about the donor's space."""


class Key(NamedTuple):
    """Requests with equal keys share a search."""

    wanted: Range
    exact: bool
    """Whether all of the range is wanted, instead of some space in it."""
    urgent: bool
    """Whether a user is waiting. Otherwise it is a prefetch."""
    is_named: bool = False
    """Whether no other block will do."""
    donor: str = ""
    """The only peer that is asked, if several are asked at once."""
    block: int = 0
    """The size of the block, if any free block in the range is wanted."""


@dataclass(slots=True, eq=False)
class Waiter:
    """A request that waits for a search."""

    key: Key
    joined: int
    """The number of the latest `SpaceRequest` when this waiter came. Only answers to later requests count for it."""
    refused: dict[str, Denied] = field(default_factory=dict)
    found: bool = False
    """An address is free here, but the request still waits for another address."""

    def finds_space_scarce(self) -> bool:
        return sum(denied.reason in NOTHING_TO_GIVE for denied in self.refused.values()) >= SCARCE_AFTER


@dataclass(slots=True)
class _Search:
    key: Key
    want: int
    """How many addresses to ask for."""
    waiters: list[Waiter] = field(default_factory=list)
    asked: dict[str, Exchange[Grant | Denied]] = field(default_factory=dict)
    """The open requests, by donor."""
    retry_ms: dict[str, int] = field(default_factory=dict)
    """When to ask a donor again that did not answer, or refused for now."""
    prefetch_ms: int = 0
    """When a prefetch may ask again."""
    paused_until_ms: int = 0
    """Set by a grant, and cleared once a request needs no more space."""
    granted: Callable[[], object] | None = None
    """Called if the open request of a prefetch is granted."""


class _Owners(NamedTuple):
    """The owners of a range."""

    others: dict[str, int]
    """How many addresses of the range each other peer owns."""
    complete: bool
    """Whether an owner is known for the whole range."""


def range_fingerprint(ring: Ring, wanted: Range, number: int) -> bytes:
    """What a peer knows of a range, to compare it with the donor's knowledge in request `number`."""
    return fingerprint(ring, *wanted, number.to_bytes(8, "big"))


class Searches(Part):
    """All searches. A prefetch asks one donor at a time, so `prefetch_at_once` starts a search for each donor."""

    def __init__(self, state: State, router: Router) -> None:
        super().__init__(state)
        self._router = router
        self._searches: dict[Key, _Search] = {}
        self.refusals: dict[tuple[str, Range], Denial] = {}
        """Each donor's last refusal, by the range that was prefetched."""
        self._exchanges: Exchanges[Grant | Denied] = Exchanges(state, repeats=False)
        self._timer = self.timers.new(self.advance)
        self._owners: dict[Range, _Owners] = {}
        self._owners_at = -1
        """`ring_changes` when `_owners` was computed."""

    @override
    def messages(self) -> Messages:
        return {Grant: self.granted, Denied: self.denied}

    def add_waiter(self, wanted: Range, want: int, *, exact: bool, is_named: bool = False) -> Waiter:
        """Search for space on behalf of a request, until `remove_waiter`."""
        return self._add_waiter(Key(wanted, exact, urgent=True, is_named=is_named), want)

    def add_block_waiter(self, within: Range, size: int) -> Waiter:
        """Like `add_waiter`, for any free block. Its donor chooses the block, and gives even its last."""
        return self._add_waiter(Key(within, exact=False, urgent=True, block=size), size)

    def _add_waiter(self, key: Key, want: int) -> Waiter:
        search = self._searches.setdefault(key, _Search(key, want))
        search.want = max(search.want, want)
        waiter = Waiter(key, self._exchanges.last)
        search.waiters.append(waiter)
        self._advance(search)
        return waiter

    def remove_waiter(self, waiter: Waiter) -> None:
        search = self._searches[waiter.key]
        search.waiters.remove(waiter)
        search.paused_until_ms = 0
        if not search.waiters:
            del self._searches[waiter.key]
            for exchange in search.asked.values():
                self._exchanges.cancel(exchange)

    def prefetch(self, wanted: Range, want: int, granted: Callable[[], object] | None = None) -> None:
        """Ask one donor for space that no user waits for yet, unless a donor has just refused."""
        if not self.owners(wanted).others:
            return
        key = Key(wanted, exact=False, urgent=False)
        search = self._searches.setdefault(key, _Search(key, want))
        search.want = want
        if not search.asked and self.effects.now >= search.prefetch_ms:
            donor = self._choose(wanted, self._reachable_owners(wanted), want)
            if donor is None:
                search.prefetch_ms = self.effects.now + PREFETCH_PAUSE_MS
            else:
                search.granted = granted
                self._ask(search, donor)

    def prefetch_at_once(self, wanted: Range, want: int) -> None:
        """Prefetch from several donors, apart from those that have just refused."""
        keys = {peer: Key(wanted, exact=False, urgent=False, donor=peer) for peer in self.owners(wanted).others}
        donors = [peer for peer, key in keys.items() if key not in self._searches and self.members.reachable(peer)]
        for _ in range(ASKED_AT_ONCE - self.awaited_at_once(wanted)):
            if (donor := self._choose(wanted, donors, want)) is None:
                return
            donors.remove(donor)
            search = self._searches[keys[donor]] = _Search(keys[donor], want)
            self._ask(search, donor)

    def awaited_at_once(self, wanted: Range) -> int:
        """How many donors of `prefetch_at_once` have not answered yet."""
        return sum(bool(key.donor and key.wanted == wanted and search.asked) for key, search in self._searches.items())

    @property
    def under_way(self) -> int:
        return len(self._searches)

    @property
    def waiting(self) -> int:
        """How many addresses and blocks users wait for."""
        return sum(len(search.waiters) for search in self._searches.values())

    def waiting_for(self, waiter: Waiter) -> str:
        """What a request waits for, as `status` shows it."""
        asked = self._searches[waiter.key].asked
        return f"an answer of {name_of(next(iter(asked)))}" if asked else "a donor to become reachable"

    # ── donors ───────────────────────────────────────────────────────────────────────────────────

    def owners(self, wanted: Range) -> _Owners:
        """The owners of a range. Cached, as every event asks for them, and few events change the ring."""
        if self._owners_at != self.possession.ring_changes:
            self._owners_at = self.possession.ring_changes
            self._owners.clear()
        found = self._owners.get(wanted)
        if found is None:
            owners = self.possession.ring.owners(*wanted)
            owned = sum(owners.values())
            owners.pop(self.me, None)
            found = self._owners[wanted] = _Owners(owners, complete=owned == wanted.size)
        return found

    def open_donors(self, waiter: Waiter) -> list[str]:
        """The reachable owners that may still give something to this request."""
        return [
            peer
            for peer, owned in self.owners(waiter.key.wanted).others.items()
            if owned >= waiter.key.block
            and self.members.reachable(peer)
            and (peer not in waiter.refused or waiter.refused[peer].reason in TEMPORARY)
        ]

    def blocks_elsewhere(self, within: Range, size: int) -> list[Range]:
        """Some aligned blocks of `size` that reachable peers own, in random order; they may be in use.

        Each owned range gives two blocks. One is its last block, as hosts issue the lowest addresses first. The other
        is random, so that two hosts that search at the same time seldom ask for the same block.
        """
        found: dict[Range, None] = {}
        for owner in self.possession.ring.owners(*within):
            if owner == self.me or not self.members.reachable(owner):
                continue
            for start, end in self.possession.ring.ranges_of(owner, *within):
                first = divide_rounding_up(start, size)
                count = end // size - first
                if count > 0:
                    for number in (count - 1, self.rng.below(count)):
                        found[Range((first + number) * size, (first + number + 1) * size)] = None
        return self.rng.shuffled(list(found))[:BLOCKS_TRIED_MAX]

    def most_free(self, wanted: Range) -> int:
        """The most free addresses that one reachable owner may have."""
        return max((self._free_at(peer, wanted) for peer in self._reachable_owners(wanted)), default=0)

    def _reachable_owners(self, wanted: Range) -> list[str]:
        return list(filter(self.members.reachable, self.owners(wanted).others))

    def _free_at(self, peer: str, wanted: Range) -> int:
        """The free space that a peer reported, as far as it can lie in `wanted`. Without a report, all that it owns."""
        owned = self.owners(wanted).others.get(peer, 0)
        member = self.members.get(peer)
        return min(member.free_in(self.ranges.of(wanted.start), owned), owned) if member else owned

    def _choose(self, wanted: Range, candidates: list[str], want: int) -> str | None:
        """A random donor, weighted by its free space.

        A share is asked of a donor that can spare it. A linked donor is preferred: others may not know a newcomer yet.
        """
        if want >= SHARE_MIN:
            # What a peer reports as free can lie in pools and blocks, so its refusal counts more.
            willing = (peer for peer in candidates if self.refusals.get((peer, wanted)) is not Denial.NO_SPACE)
            rich = [peer for peer in willing if self._free_at(peer, wanted) >= 2 * want]
            candidates = list(filter(self.members.is_linked, rich)) or rich or candidates
        weights = [1 + self._free_at(peer, wanted) for peer in candidates]
        drawn = self.rng.below(sum(weights)) if weights else 0
        for peer, weight in zip(candidates, weights, strict=True):
            if drawn < weight:
                return peer
            drawn -= weight
        return None

    def _advance(self, search: _Search) -> None:
        """Ask the next donors that may give something to a waiter."""
        if search.asked or self.effects.now < search.paused_until_ms:
            return
        unmet = [waiter for waiter in search.waiters if not waiter.found]
        donors = {peer: None for waiter in unmet for peer in self.open_donors(waiter)}
        due = [peer for peer in donors if search.retry_ms.get(peer, 0) <= self.effects.now]
        is_scarce = any(waiter.finds_space_scarce() for waiter in unmet)
        for _ in range(ASKED_IF_SCARCE if is_scarce else 1):
            if (donor := self._choose(search.key.wanted, due, search.want)) is None:
                return
            self._ask(search, donor)
            # Donors that are asked again take turns, so that these repeated requests stay rare.
            due = [peer for peer in due if peer not in search.asked and peer not in search.retry_ms]

    def _ask(self, search: _Search, donor: str) -> None:
        (start, end), exact, urgent, is_named, _, block = search.key
        timeout_ms = self.settings.donor_ms
        if exact:
            self.possession.note_asked(search.key.wanted)
        is_claim = exact and end - start == 1
        knows_no_host_there = is_claim and not self.unleased.hosts_with(start)
        lasting = self.register.at(start) if is_claim else None
        adopted = lasting.lease if lasting and lasting.adopted_from else ""
        any_block = block > 0
        exact = exact or any_block
        knows_no_pool = not (self.pools.within(search.key.wanted) if exact else self.pools.of(start))

        def request(number: int) -> SpaceRequest:
            known = range_fingerprint(self.possession.ring, search.key.wanted, number)
            added = is_named, knows_no_host_there, adopted, knows_no_pool, any_block
            return SpaceRequest(number, start, end, search.want, exact, urgent, timeout_ms, known, *added)

        search.asked[donor] = self._exchanges.ask([donor], request, timeout_ms, partial(self._answered, search, donor))

    # ── answers ──────────────────────────────────────────────────────────────────────────────────

    def granted(self, donor: str, grant: Grant) -> None:
        self.possession.check_segments(grant.segments)
        if any(segment.claim.owner != self.me or segment.claim.writer != donor for segment in grant.segments):
            raise PeerError(f"{donor} sent a grant that is not its own to make")
        self.possession.join(grant.segments, donor, grant.rests)
        self.effects.retry_requests = True
        self._exchanges.answered(donor, grant)

    def denied(self, sender: str, denied: Denied) -> None:
        self.possession.check_segments(denied.segments)
        self.possession.join(denied.segments, sender)
        self.effects.retry_requests = True
        self._exchanges.answered(sender, denied)

    def _answered(self, search: _Search, donor: str, exchange: Exchange[Grant | Denied]) -> None:
        del search.asked[donor]
        match exchange.answers.get(donor):
            case None:
                search.retry_ms[donor] = search.prefetch_ms = self.effects.now + self.settings.donor_ms
                self._router.unanswered(donor)
                self.effects.retry_requests |= bool(search.key.donor)
            case Denied() as denied:
                self._refused(search, donor, denied)
            case Grant():
                # Without a pause, hosts whose requests also wait for something else would take the last addresses from
                # each other as fast as the network allows.
                search.paused_until_ms = self.effects.now + self.settings.donor_ms // 4
                self.refusals.clear()
                if not search.key.urgent:
                    del self._searches[search.key]
                if search.granted is not None:
                    search.granted()

    def _refused(self, search: _Search, donor: str, denied: Denied) -> None:
        wanted = search.key.wanted
        is_temporary = denied.reason in TEMPORARY
        search.prefetch_ms = self.effects.now + (self.settings.donor_ms if is_temporary else PREFETCH_PAUSE_MS)
        if wanted in self.ranges.prefetched and (is_temporary or not search.key.urgent):
            self.refusals[donor, wanted] = denied.reason
        if (
            denied.reason in (Denial.NO_SPACE, Denial.NOT_AVAILABLE)
            and self.owners(wanted).others.get(donor, 0) > denied.owned
        ):
            # The donor owns more than it knows: a grant to it is still on its way.
            denied = replace(denied, reason=Denial.NOT_YET)
        for waiter in search.waiters:
            if waiter.joined < denied.number:
                waiter.refused[donor] = denied
        if denied.reason in TEMPORARY:
            search.retry_ms[donor] = self.effects.now + self.settings.donor_ms // 4

    def moved(self, pieces: Iterable[tuple[Range, str]]) -> None:
        """Ask the peers again that gained a part of a wanted range (S17)."""
        for piece, owner in pieces:
            for search in self._searches.values():
                if piece.intersect(search.key.wanted):
                    search.retry_ms.pop(owner, None)
                    for waiter in search.waiters:
                        waiter.refused.pop(owner, None)

    def advance(self) -> None:
        """Ask the next donors. Any step can make a donor worth asking, and so can the end of a pause."""
        for key, search in list(self._searches.items()):
            if key.urgent:
                self._advance(search)
                if search.asked:
                    continue
                for until_ms in (search.paused_until_ms, *search.retry_ms.values()):
                    if until_ms > self.effects.now:
                        self._timer.within(until_ms - self.effects.now)
            elif not search.asked and search.prefetch_ms <= self.effects.now:
                del self._searches[key]
