"""Stores the leases of addresses that are unique by routes. The ring does not decide about them."""

from __future__ import annotations

from functools import partial

from ringipam.api.leases import Allocate, Leased
from ringipam.core.durable import Stored
from ringipam.core.leases.allocator import Allocator
from ringipam.core.leases.explaining import Explaining
from ringipam.core.leases.finder import Vacancy, in_use, is_address
from ringipam.core.leases.repeated import relabelled
from ringipam.core.part import Part, Verbs
from ringipam.core.peer import Peer
from ringipam.core.space.routed import competing, contradicting
from ringipam.core.state import State
from ringipam.core.waiting import Waiting
from ringipam.core.wire.members import Standing
from ringipam.errors import NotFoundError, NotReadyError, OutOfRangeError, RequestError
from ringipam.features.by_routes.requests import ContestedError, LeaseChecked, RecordLease, is_on_container
from ringipam.model.address import enclosing, to_address
from ringipam.model.lease import ALSO_ON, STATIC, Lease, lasting_class

ASK_MS = 1_000
"""How long the members have to say whether they have an address."""


def parts(peer: Peer, stored: Stored) -> list[Part]:
    return [Records(peer.state, peer.allocator, peer.explaining)]


class Records(Part):
    def __init__(self, state: State, allocator: Allocator, explaining: Explaining) -> None:
        super().__init__(state)
        self._allocator = allocator
        self._explaining = explaining
        self._checks: Waiting[RecordLease] = Waiting(state)

    def verbs(self) -> Verbs:
        return {RecordLease: self.record}

    def record(self, request: int, verb: RecordLease) -> None:
        """Store a lease of an address that is unique by routes, or its new labels. The ring need not exist."""
        if lasting_class(verb.id) or (is_address(verb.id) and not verb.lease):  # a lease for `_` has such an id
            raise RequestError(f"{verb.id} can have no address that is unique by routes: only containers can")
        if self.ranges.of(verb.address) is not None:
            raise OutOfRangeError(f"{to_address(verb.address)} lies inside {self.ranges}, where the ring decides")
        holder = self.use.holder(verb.address)
        lease = holder.lease if holder is not None else None
        if holder is None and self.ranges.may_contain(verb.address):
            raise NotReadyError(f"{to_address(verb.address)} lies in a range that is being added: try again")
        if verb.lease and (lease is None or lease.lease != verb.lease):
            raise NotFoundError(f"{to_address(verb.address)} was released meanwhile")
        if holder is None:
            self._record_new(request, verb)
        elif not verb.lease or lease is None:
            raise in_use(verb.address, holder.id, holder.host)
        else:
            self._record_again(request, verb, lease)

    def _record_again(self, request: int, verb: RecordLease, lease: Lease) -> None:
        wanted = relabelled(lease, verb.class_, verb.labels).changed({ALSO_ON: lease.also_on})
        if not wanted.is_outrun:
            self.use.check_may_return(lease, was_off=verb.was_off)
        if verb.dry_run:
            self._check(request, verb, is_searching=False)
            return
        self.leases.asked[lease.lease] = self.effects.now  # it may be for a new container with the same id
        leased = self._allocator.save_labels(Leased(lease if wanted == lease else wanted, new=False))
        self.effects.reply(request, self._allocator.told(leased))

    def _record_new(self, request: int, verb: RecordLease) -> None:
        """Store the lease of an address that has no holder here, unless something else uses it or is about to."""
        if verb.is_new and self.members.me.standing is Standing.LEAVING:  # `leave` has found no holder here
            raise NotReadyError("nothing was issued: this host is leaving the ring")
        may_wait = verb.dry_run and verb.is_new  # for a search, or for the plan, which says how long routes take
        is_searching = may_wait and (self.use.must_search(verb.address, verb.address + 1) or self.use.is_learning)
        if verb.is_new and self.history.unconfirmed and not self.history.fenced:  # an old disk can lack a range
            if not (verb.dry_run or self.history.hold_passes):
                raise NotReadyError(f"nothing was issued: {self.history.on_hold}")
            is_searching = verb.dry_run
        if not is_on_container(verb):
            self.use.check_not_expected(verb.address, is_named=verb.is_named)
        if not is_searching:
            self.use.check_no_stranger(verb.address, is_named=verb.is_named, is_new=verb.is_new)
        if verb.dry_run:
            self._check(request, verb, is_searching=is_searching)
            return
        claim = Allocate(verb.id, None, 0, verb.class_, verb.labels)
        leased = self._allocator.issue(claim, Vacancy(verb.address, enclosing(verb.address, verb.prefix_len)))
        self.effects.reply(request, self._allocator.told(leased))

    def _check(self, request: int, verb: RecordLease, *, is_searching: bool) -> None:
        """End a dry run. A member can have the address although no route leads to it.

        It has no ticket if it is from a ring that was given up, and routing daemons can lose routes.
        """
        if is_searching:
            self.effects.reply(request, LeaseChecked(is_searching=True))
        else:
            self._checks.add(request, verb)
            self._explaining.find_with_hosts(verb.address, ASK_MS, partial(self._found, request, verb))

    def _found(self, request: int, verb: RecordLease, leases: list[Lease], theirs: set[str], silent: set[str]) -> None:
        """Answer a dry run, and let a claim remember who has contradicted it."""
        own = self.leases.by_number.get(verb.lease)
        others = competing(
            leases, theirs, verb.lease, was_off=verb.was_off, is_outrun=own is not None and own.is_outrun
        )
        refusal = in_use(verb.address, others[0].id, others[0].host) if others else None
        awaited: tuple[str, ...] = ()
        if own is not None and own.class_ == STATIC:
            awaited = tuple(host for host in own.also_on.split() if host in silent)
            hosts = contradicting(awaited, others)
            if own.also_on.split() != hosts:
                self.use.relabel(own.changed({ALSO_ON: " ".join(hosts)}))
            refusal = refusal and ContestedError(refusal.message, **refusal.details)
        self._checks.answer(request, refusal or LeaseChecked(is_searching=False, silent=awaited))
