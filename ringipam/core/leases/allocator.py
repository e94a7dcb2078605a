"""Takes the requests for addresses and blocks, and keeps each request until it has an answer.

    ask ──▶ attempt ── every item is found ──▶ stored ──▶ answered
             ▲   │
             │   ├── an item cannot be found ──▶ refused
       retry │   ▼
            waiting ── the time is over ──▶ refused
                 └── the caller has gone ──▶ forgotten

finding/ looks for the items, and names the states in which they wait (finding/item.py). issuer.py stores the leases,
and delays.py words the time-outs. A waiting request is tried again after each change that may help.

The leases of one request are stored in one record, all or none. A caller that has gone gets no lease (safety.md S18). A
lasting lease is not answered before other hosts have confirmed it (lasting/answers.py, S29). A claim waits for one
copy (recovery/answers.py, S45).
"""

from collections.abc import Callable, Sequence
from typing import override

from msgspec import Struct

from ringipam.api.cluster import Prime
from ringipam.api.leases import AllLeased, Allocate, AllocateAll, AllocateBlock, ClaimAddress, Leased
from ringipam.api.views import PendingReport
from ringipam.core.holders.obstacles import Obstacles
from ringipam.core.lasting.answers import LastingAnswers
from ringipam.core.lasting.lasting import Lasting
from ringipam.core.leases.delays import Delays
from ringipam.core.leases.finding.finder import Finder
from ringipam.core.leases.finding.item import Found, Item, Vacancy, Wait
from ringipam.core.leases.finding.sources import SingleRequest
from ringipam.core.leases.issuer import Issuer
from ringipam.core.leases.repeated import new_description
from ringipam.core.members.election import Election
from ringipam.core.ownership.demand import Demand
from ringipam.core.ownership.search import Searches
from ringipam.core.part import Part, Verbs
from ringipam.core.state import State
from ringipam.core.unwired import never
from ringipam.core.waiting import Waiting
from ringipam.errors import RequestError, RingIpamError
from ringipam.model.lease import LASTING, lasting_class

RETRY_MS = 250
"""How often a request that waits for space is tried again, in case time alone has changed something."""

Request = Allocate | AllocateBlock | ClaimAddress | AllocateAll | Prime


class _Pending(Struct):
    """A request without an answer."""

    verb: Request
    items: Sequence[Item]
    due_ms: int
    claimed: Sequence[int] = ()
    """The addresses that some items claim. The other items must not get them."""


class Allocator(Part):
    """Answers every request in time, with a lease or with an error that says why there is none."""

    def __init__(
        self,
        state: State,
        election: Election,
        searches: Searches,
        demand: Demand,
        obstacles: Obstacles,
        lasting: Lasting,
        issuer: Issuer,
    ) -> None:
        super().__init__(state)
        self._election = election
        self._searches = searches
        self._demand = demand
        self.finder = Finder(state, searches, demand, obstacles, lasting)
        self._issuer = issuer
        self._lasting_answers = LastingAnswers(state, lasting)
        self._delays = Delays(state, election, searches, obstacles, lasting)
        self.requests: Waiting[_Pending] = Waiting(state, self._timeout, self._stop_searches)
        self._retrying = self.timers.new(self._retry_searches)
        self.hold_until_copied: Callable[[int, Leased | AllLeased, int], bool] = never
        """Takes a request, its answer and its deadline. Returns True if it answers the request later."""

    @override
    def verbs(self) -> Verbs:
        return {
            Allocate: self.ask,
            AllocateAll: self.ask,
            AllocateBlock: self.ask,
            ClaimAddress: self.ask,
            Prime: self.ask,
        }

    def ask(self, request: int, verb: Request) -> None:
        due_ms = self.effects.now + verb.timeout_ms
        if isinstance(verb, SingleRequest):
            pending = _Pending(verb, (self.finder.begin(verb, verb.timeout_ms),), due_ms)
        else:
            singles = verb.requests if isinstance(verb, AllocateAll) else ()
            claimed = []
            for single in singles:
                if lasting_class(single.id):
                    raise RequestError("a user or machine gets one address per request: send one request per subnet")
                if isinstance(single, ClaimAddress):
                    claimed.append(single.address)
            items = [self.finder.begin(single, verb.timeout_ms) for single in singles]
            pending = _Pending(verb, items, due_ms, claimed)
        if not self._attempt(request, pending):
            self.requests.add(request, pending, verb.timeout_ms)
        if not self.possession.cluster:
            self._election.need()

    @override
    def is_busy(self) -> bool:
        return bool(self.requests.open)

    def retry(self) -> None:
        """Try all waiting requests again, after a change that may let them succeed."""
        self._demand.prefetch_empty_ranges()
        for request, pending in self.requests.items():
            self._attempt(request, pending)

    def _retry_searches(self) -> None:
        for request, pending in self.requests.items():
            if any(item.waiter for item in pending.items):
                self._attempt(request, pending)

    def _attempt(self, request: int, pending: _Pending) -> bool:
        """Answer with leases for all items, made in one record, or with the first error. False means wait."""
        if not pending.items:
            # A newcomer has a ring before it has learned it.
            return self.possession.complete() and self._finish(request, pending, None)
        found: list[tuple[SingleRequest, Found]] = []
        taken = [*pending.claimed]
        for item in pending.items:
            try:
                outcome = self.finder.find(item, taken, len(self.requests.open) + 1)
            except RingIpamError as error:
                return self._finish(request, pending, error)
            if item.waiter is not None:
                item.waiter.found = not isinstance(outcome, Wait)
                self._retrying.within(RETRY_MS)
            if isinstance(outcome, Wait):
                item.waits_for = outcome
            else:
                item.waits_for = Wait.OTHER_ITEMS
                found.append((item.verb, outcome))
                taken.append(outcome.address if isinstance(outcome, Vacancy) else outcome.lease.at)
        if len(found) < len(pending.items):
            return False
        if isinstance(pending.verb, AllocateAll):
            leased = tuple(self._issuer.store(verb, outcome, alone=False) for verb, outcome in found)
            return self._finish(request, pending, AllLeased(leased))
        return self._finish(request, pending, self._issuer.store(*found[0]))

    def _finish(self, request: int, pending: _Pending, answer: Leased | AllLeased | RingIpamError | None) -> bool:
        self.requests.cancel(request)
        self._stop_searches(pending)
        if isinstance(answer, Leased) and answer.lease.class_ in LASTING:
            verb = pending.items[0].verb
            notes = new_description(answer.lease, verb.labels)
            is_claim = isinstance(verb, ClaimAddress)
            self._lasting_answers.answer(request, answer, pending.due_ms, notes, is_claim=is_claim)
        elif isinstance(answer, AllLeased) and any(leased.lease.class_ in LASTING for leased in answer.leased):
            self._lasting_answers.answer_all(request, answer, pending.due_ms)
        elif not (isinstance(answer, Leased | AllLeased) and self.hold_until_copied(request, answer, pending.due_ms)):
            self.effects.reply(request, answer)
        return True

    def _stop_searches(self, pending: _Pending) -> None:
        for item in pending.items:
            item.stop_search(self._searches)

    def _timeout(self, pending: _Pending) -> RingIpamError:
        return self._delays.timeout(pending.items, pending.verb.timeout_ms)

    def describe_requests(self) -> list[PendingReport]:
        """The requests for addresses without an answer, and what they wait for, as `status` shows them."""
        return [self._delays.describe(item) for pending in self.requests.open.values() for item in pending.items]
