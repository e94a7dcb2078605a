"""Stores the leases of addresses that are unique by routes. The ring does not decide about them."""

from functools import partial
from typing import override

from ringipam.api.leases import Allocate, Leased
from ringipam.core.durable import Stored
from ringipam.core.holders.admission import Admission
from ringipam.core.holders.holders import in_use
from ringipam.core.holders.kinds.routed import competing, contradicting
from ringipam.core.leases.explaining import Explaining
from ringipam.core.leases.finding.finder import is_address
from ringipam.core.leases.finding.item import Vacancy
from ringipam.core.leases.issuer import Issuer
from ringipam.core.leases.repeated import relabelled
from ringipam.core.part import Part, Verbs
from ringipam.core.peer import Peer
from ringipam.core.state import State
from ringipam.core.waiting import Waiting
from ringipam.errors import RequestError
from ringipam.features.by_routes.requests import ContestedError, LeaseChecked, RecordLease, is_on_container
from ringipam.model.address import enclosing
from ringipam.model.lease import ALSO_ON, STATIC, Lease, lasting_class

ASK_MS = 1_000
"""How long the members have to say whether they have an address."""


def add_parts(peer: Peer, stored: Stored) -> None:
    Records(peer.state, peer.issuer, peer.explaining)


class Records(Part):
    def __init__(self, state: State, issuer: Issuer, explaining: Explaining) -> None:
        super().__init__(state)
        self._rules = Admission(state)
        self._issuer = issuer
        self._explaining = explaining
        self._checks: Waiting[RecordLease] = Waiting(state)

    @override
    def verbs(self) -> Verbs:
        return {RecordLease: self.record}

    def record(self, request: int, verb: RecordLease) -> None:
        """Store a lease of an address that is unique by routes, or its new labels. The ring need not exist."""
        if lasting_class(verb.id) or (is_address(verb.id) and not verb.lease):  # a lease for `_` has such an id
            raise RequestError(f"{verb.id} can have no address that is unique by routes: only containers can")
        if (lease := self._rules.lease_by_routes(verb.address, verb.lease)) is None:
            self._record_new(request, verb)
        else:
            self._record_again(request, verb, lease)

    def _record_again(self, request: int, verb: RecordLease, lease: Lease) -> None:
        wanted = relabelled(lease, verb.class_, verb.labels).changed({ALSO_ON: lease.also_on})
        if not wanted.is_outrun:
            self.holders.check_may_return(lease, was_off=verb.was_off)
        if verb.dry_run:
            self._check(request, verb, is_searching=False)
            return
        # With another ticket, the daemon has taken the address again, and nobody is told of that.
        if wanted.ticket == lease.ticket:
            self._rules.check_verified()
        self.leases.asked[lease.lease] = self.effects.now  # it may be for a new container with the same id
        leased = self._issuer.save_labels(Leased(lease if wanted == lease else wanted, new=False))
        self.effects.reply(request, self._issuer.note_answer(leased))

    def _record_new(self, request: int, verb: RecordLease) -> None:
        may_begin = self._rules.may_begin_by_routes(
            verb.address,
            is_new=verb.is_new,
            is_named=verb.is_named,
            is_on_container=is_on_container(verb),
            can_wait=verb.dry_run,
        )
        if verb.dry_run:
            self._check(request, verb, is_searching=not may_begin)
            return
        claim = Allocate(verb.id, None, 0, verb.class_, verb.labels)
        leased = self._issuer.issue(claim, Vacancy(verb.address, enclosing(verb.address, verb.prefix_len)))
        self.effects.reply(request, self._issuer.note_answer(leased))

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
                self.table.relabel(own.changed({ALSO_ON: " ".join(hosts)}))
            refusal = refusal and ContestedError(refusal.message, **refusal.details)
        self._checks.answer(request, refusal or LeaseChecked(is_searching=False, silent=awaited))
