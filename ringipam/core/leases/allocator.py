"""Issues leases, and keeps the requests that have to wait for a ring or for more space.

    asked ──▶ waiting ── finder.py has an address for every item ──▶ stored ──▶ answered

A waiting request is tried again after each change that may help, until it succeeds, fails or times out. The leases of
one request are stored in one record, all or none. A caller that has gone gets no lease (safety.md S18). A lasting lease
is not answered before other hosts have confirmed it (S29).
"""

from __future__ import annotations

from functools import partial

from msgspec import Struct

from ringipam.api.cluster import Prime
from ringipam.api.leases import AllLeased, Allocate, AllocateAll, AllocateBlock, ClaimAddress, Leased
from ringipam.api.views import PendingReport
from ringipam.core.holders.obstacles import Obstacles
from ringipam.core.holders.silence import about_absent_owner
from ringipam.core.lasting.dhcp_servers import Servers
from ringipam.core.lasting.lasting import Lasting, after_all
from ringipam.core.leases.finder import Finder, Item, SingleRequest, Vacancy, claimed_by
from ringipam.core.leases.repeated import new_description
from ringipam.core.members.election import Election
from ringipam.core.ownership.demand import Demand
from ringipam.core.ownership.search import Searches, Waiter
from ringipam.core.part import Part, Verbs
from ringipam.core.state import State
from ringipam.core.waiting import Waiting
from ringipam.errors import (
    NotReadyError,
    RequestError,
    RequestTimeoutError,
    RingIpamError,
)
from ringipam.model.address import to_address
from ringipam.model.lease import (
    ANONYMOUS,
    DEVICE,
    ENDING,
    FIRST_MAC,
    FOREIGN,
    LAST_USE,
    LASTING,
    MAC_LABEL,
    NAMED,
    STATIC,
    USED_BY,
    WITHHELD,
    Lease,
    as_claimed,
    fitted,
    lasting_class,
    network,
)
from ringipam.model.public import NO_LABELS

RETRY_MS = 250
"""How often a request that waits for space is tried again, in case time alone has changed something."""
OURS_ONLY = (MAC_LABEL, WITHHELD, FIRST_MAC, LAST_USE, ENDING)
"""Labels of lasting leases that users cannot set."""

Request = Allocate | AllocateBlock | ClaimAddress | AllocateAll | Prime


class _Pending(Struct):
    """A request without an answer."""

    verb: Request
    items: tuple[Item, ...]
    due_ms: int
    claimed: tuple[int, ...] = ()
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
    ) -> None:
        super().__init__(state)
        self._servers = Servers(state)
        self._lasting = lasting
        self._unconfirmed: Waiting[Leased | AllLeased] = Waiting(state)
        """Requests for lasting leases that wait for other hosts to confirm them."""
        self._election = election
        self._searches = searches
        self._demand = demand
        self._obstacles = obstacles
        self._finder = Finder(state, searches, demand, obstacles, lasting)
        self.requests: Waiting[_Pending] = Waiting(state, self._timeout, self._stop_searches)
        self._retrying = self.timers.new(self._retry_searches)

    def verbs(self) -> Verbs:
        return {
            Allocate: self.ask,
            AllocateAll: self.ask,
            AllocateBlock: self.ask,
            ClaimAddress: self.ask,
            Prime: self.ask,
        }

    # ── requests ─────────────────────────────────────────────────────────────────────────────────

    def ask(self, request: int, verb: Request) -> None:
        now = self.effects.now
        if isinstance(verb, SingleRequest):
            pending = _Pending(verb, (Item(verb, now, lasting_class(verb.id), verb.timeout_ms),), now + verb.timeout_ms)
        else:
            singles = verb.requests if isinstance(verb, AllocateAll) else ()
            if any(lasting_class(one.id) for one in singles):
                raise RequestError("a user or machine gets one address per request: send one request per subnet")
            claimed = tuple(one.address for one in singles if isinstance(one, ClaimAddress))
            items = tuple(Item(one, now, "", verb.timeout_ms) for one in singles)
            pending = _Pending(verb, items, now + verb.timeout_ms, claimed)
        for item in pending.items:
            self._finder.set_sources(item)
        if not self._attempt(request, pending):
            self.requests.add(request, pending, verb.timeout_ms)
        if not self.possession.cluster:
            self._election.need()

    def retry(self) -> None:
        """Try all waiting requests again, after a change that may let them succeed."""
        self._demand.prefetch_empty_ranges()
        for request, pending in self.requests.items():
            self._attempt(request, pending)

    def _attempt(self, request: int, pending: _Pending) -> bool:
        """Answer with leases for all items, made in one record, or with the first error. False means wait."""
        if not pending.items:
            # A newcomer has a ring before it has learned it.
            return self.possession.complete() and self._finish(request, pending, None)
        found: list[tuple[SingleRequest, Leased | Vacancy]] = []
        taken = [*pending.claimed]
        for item in pending.items:
            try:
                one = self._finder.find(item, taken, len(self.requests.open) + 1)
            except RingIpamError as error:
                return self._finish(request, pending, error)
            if item.waiter is not None:
                item.waiter.found = one is not None
                self._retrying.within(RETRY_MS)
            if one is not None:
                found.append((item.verb, one))
                taken.append(one.address if isinstance(one, Vacancy) else one.lease.at)
        if len(found) < len(pending.items):
            return False
        if isinstance(pending.verb, AllocateAll):
            return self._finish(request, pending, AllLeased(tuple(self._store(*each, alone=False) for each in found)))
        return self._finish(request, pending, self._store(*found[0]))

    def _store(self, verb: SingleRequest, found: Leased | Vacancy, *, alone: bool = True) -> Leased:
        leased = self.save_labels(found) if isinstance(found, Leased) else self.issue(verb, found, alone=alone)
        if alone and not leased.new and isinstance(verb, ClaimAddress):
            leased = Leased(self._lasting.share_claimed(leased.lease), new=False)
        return self.told(leased)

    def told(self, leased: Leased) -> Leased:
        """Note that a holder is told its lease, which lost data may have ended (S27)."""
        if leased.lease.lease <= self.history.issued_after and self.settings.copies:
            self.history.note_answer(leased.lease)
        return leased

    def _finish(self, request: int, pending: _Pending, answer: Leased | AllLeased | RingIpamError | None) -> bool:
        self.requests.cancel(request)
        self._stop_searches(pending)
        if isinstance(answer, Leased) and answer.lease.class_ in LASTING:
            self._unconfirmed.add(request, answer)
            verb = pending.items[0].verb
            note = new_description(answer.lease, verb.labels)
            if isinstance(verb, ClaimAddress) and (
                answer.lease.is_renamed or self.holders.is_pool_gateway(verb.address)
            ):
                note = {**note, NAMED: "1"}  # for `may_be_router` and `former_machine`
            self._lasting.confirm(answer.lease, pending.due_ms, partial(self._confirmed, request, answer), note)
        elif isinstance(answer, AllLeased) and (
            devices := [one.lease for one in answer.leased if one.lease.class_ in LASTING]
        ):  # their owners may have released them (S29)
            self._unconfirmed.add(request, answer)
            after = after_all(len(devices), lambda error: self._unconfirmed.answer(request, error or answer))
            for lease in devices:
                self._lasting.confirm(lease, pending.due_ms, after)
        else:
            self.effects.reply(request, answer)
        return True

    def _confirmed(self, request: int, answer: Leased, error: RingIpamError | None) -> None:
        if request not in self._unconfirmed.open:
            return
        lease = self.register.at(answer.lease.at) or answer.lease
        if error is None and lease.class_ == "machine" and self._servers.is_contested(lease, answer.lease):
            text = f"{lease.hardware} has got {lease.address} of {lease.id} meanwhile: see `ringipam machine list`"
            self._unconfirmed.answer(request, NotReadyError(text))
        elif error is None:
            unreached = tuple(map(self.members.title, self._servers.unreached(lease)))
            self._unconfirmed.answer(request, Leased(as_claimed(lease), answer.new, unreached))
        elif answer.new and self._servers.is_served(lease) and not self._lasting.was_told(lease):
            # The machine cannot get the address.
            undone = partial(self._undone, request, lease, error)
            self._lasting.end([lease], undone, is_wanted=lambda: not self._lasting.was_told(lease))
        else:
            self._unconfirmed.answer(request, error)

    def _undone(self, request: int, lease: Lease, why: RingIpamError, failed: RingIpamError | None) -> None:
        """Refuse a request for a machine's address, after the attempt to release the address again."""
        left = f"; {lease.address} stays reserved for it: repeat the request to get it, or release it" if failed else ""
        self._unconfirmed.answer(request, NotReadyError(f"{why.message}{left}"))

    def save_labels(self, leased: Leased) -> Leased:
        """Store an existing lease if the finder has changed its labels."""
        if leased.lease.class_ not in LASTING and leased.lease is not self.leases.by_number[leased.lease.lease]:
            self.table.relabel(leased.lease)
        return leased

    def issue(self, verb: SingleRequest, found: Vacancy, *, alone: bool = True) -> Leased:
        address, subnet, issuable = found.address, found.subnet, found.issuable
        shown = to_address(address)
        labels, class_ = verb.labels or NO_LABELS, found.class_ or self._finder.class_of(verb)
        if class_ == DEVICE and not alone:  # all leases or none are stored here, and other hosts learn of them soon
            class_ = STATIC
        if class_ in LASTING:  # these labels are ours
            labels = {
                key: value for key, value in labels.items() if key not in OURS_ONLY and not key.startswith(USED_BY)
            }
            if mac := self.shared.mac_of(verb.id):
                labels = {**labels, MAC_LABEL: mac}
        # An allocation never picks an address that something already uses, but a claim can name that address.
        if issuable is None and (answer := self.holders.stranger(address)):
            labels = {**labels, FOREIGN: answer}
        lease = Lease(
            lease=self.rng.number(self.effects.now),
            id=str(shown) if verb.id == ANONYMOUS else verb.id,
            address=shown,
            prefix_len=subnet.prefix_len,
            subnet=network(subnet),
            class_=class_,
            host=self.settings.name,
            since=self.effects.date(),
            labels=fitted(labels),
        )
        if lease.class_ in LASTING:
            self._lasting.issue(lease)
        else:
            self.table.begin(lease)
        if issuable is not None:
            self._demand.note_use(issuable)
        return Leased(lease, new=True)

    # ── time ─────────────────────────────────────────────────────────────────────────────────────

    def _retry_searches(self) -> None:
        for request, pending in self.requests.items():
            if any(item.waiter for item in pending.items):
                self._attempt(request, pending)

    def _timeout(self, pending: _Pending) -> RingIpamError:
        seconds = f"{pending.verb.timeout_ms / 1000:g} s"
        if not self.possession.cluster:
            return NotReadyError(f"no ring yet after {seconds}: {self._election.explain()}")
        if self.history.on_hold:
            return NotReadyError(f"nothing was issued within {seconds}: {self.history.on_hold}")
        for item in pending.items:
            claimed = claimed_by(item.verb)
            if (
                claimed is not None
                and self.gateways.awaits_gateway(claimed.start)
                and self.possession.possesses(*claimed)
            ):
                text = f"CNI has just asked for {to_address(claimed.start)} as a gateway"
                return RequestTimeoutError(f"{text}: choose another address, or try again later (waited {seconds})")
            if item.awaits_check:
                text = "this host still checks that no other device uses its free addresses"
                return RequestTimeoutError(f"no address within {seconds}: {text}. Try again, or wait longer")
            if item.waiter is not None:
                return self._search_timeout(item, item.waiter, seconds)
            if self._finder.class_of(item.verb) in LASTING and (obstacle := self._lasting.obstacle()):
                return NotReadyError(f"{item.verb.id} got no address within {seconds}: {obstacle}")
            if claimed is not None and self.table.must_rest(*claimed):
                return _still_rests(item.verb, claimed.start, seconds)
        return RequestTimeoutError(f"not answered within {seconds}")

    def _search_timeout(self, item: Item, waiter: Waiter, seconds: str) -> RequestTimeoutError:
        if isinstance(item.verb, AllocateBlock):
            return RequestTimeoutError(f"no free block of /{item.verb.prefix_len} within {seconds}")
        holders = self._obstacles.owners(waiter.key.wanted, waiter)
        if isinstance(item.verb, Allocate):
            why = self._obstacles.why_full([waiter.key.wanted], holders)
            text = f"no free address in {_asked_subnet_text(item)} within {seconds}: {why}"
        else:
            owner = ", ".join(f"{h['host']} owns it ({h['state']})" for h in holders) or "its owner is not known yet"
            text = f"{to_address(item.verb.address)} could not be claimed within {seconds}: {owner}"
            if step := about_absent_owner(self, self.possession.ring.at(item.verb.address).owner):
                text += f". {step}"
        return RequestTimeoutError(text, holders=holders)

    def _stop_searches(self, pending: _Pending) -> None:
        for item in pending.items:
            self._finder.stop_search(item)

    def describe_requests(self) -> list[PendingReport]:
        """The requests for addresses without an answer, and what they wait for, as `status` shows them."""
        shown = []
        for pending in self.requests.open.values():
            for item in pending.items:
                if item.waiter is not None:
                    subnet, reason = _asked_subnet_text(item), self._searches.waiting_for(item.waiter)
                else:
                    subnet = str(getattr(item.verb, "subnet", None) or self.ranges)
                    reason = self._explain_wait()
                shown.append(PendingReport(item.verb.id, subnet, reason))
        return shown

    def _explain_wait(self) -> str:
        """What a request waits for if it is not asking other hosts for space."""
        if not self.possession.cluster:
            return self._election.explain()
        return "this host to be ready" if self.history.on_hold else "its address to be checked or confirmed"


def _still_rests(verb: SingleRequest, address: int, seconds: str) -> RequestTimeoutError:
    what, step = str(to_address(address)), "try again later"
    if isinstance(verb, AllocateBlock):
        what, step = f"an address of {verb.subnet}", "ask again at once, with --timeout 3600"
    return RequestTimeoutError(f"{what} had another user, who may not have stopped yet: {step} (waited {seconds})")


def _asked_subnet_text(item: Item) -> str:
    """The subnet that other hosts are asked for, or the claimed address with its prefix length."""
    if isinstance(item.verb, ClaimAddress):
        return f"{to_address(item.verb.address)}/{item.verb.prefix_len}"
    return str(item.sources[item.source_index].subnet)
