"""Prepares an import: says what would be refused, and gets neighbouring addresses from their owners in one piece.

A claim of another host's address costs a grant, and up to two tokens of the ring. So this host first asks for whole
ranges. The owner grants one as it grants a block: if all of it is free, and it has enough left. If it refuses, each
claim asks for its own address.
"""

from functools import partial
from typing import override

from ringipam.core.durable import Stored
from ringipam.core.lasting.lasting import Lasting
from ringipam.core.ownership.search import Searches, Waiter
from ringipam.core.part import Part, Verbs
from ringipam.core.peer import Peer
from ringipam.core.ring.intervals import difference
from ringipam.core.state import State
from ringipam.core.waiting import Waiting
from ringipam.errors import NotReadyError
from ringipam.features.importing.ground import Gather, Keep, ObstaclesReport, ShowObstacles
from ringipam.model.address import ALL_ADDRESSES, Range, address_text
from ringipam.model.lease import ENDING, GROUP, is_device

GATHER_MS = 2_000
CHECK_MS = 5


def add_parts(peer: Peer, stored: Stored) -> None:
    Ground(peer.state, peer.searches, peer.lasting)


class Ground(Part):
    def __init__(self, state: State, searches: Searches, lasting: Lasting) -> None:
        super().__init__(state)
        self._searches = searches
        self._lasting = lasting
        self._gathering: Waiting[list[Waiter]] = Waiting(state, lambda _: None, self._stop)
        self._timer = self.timers.new(self._check)

    @override
    def verbs(self) -> Verbs:
        return {ShowObstacles: self._show, Gather: self._gather, Keep: self._keep}

    def _show(self, request: int, verb: ShowObstacles) -> None:
        own = {address_text(at): user for at in self.unleased.needed if (user := self.holders.own_of_another(at))}
        refusals = {name: self.pools.refusal_of_host(pool.subnet.start) for name, pool in self.pools.all.items()}
        pools = {name: refusal for name, refusal in refusals.items() if refusal}
        has_copies = self.settings.copies > 0
        has_others = bool(self.members.others())
        # A host that has met nobody, although others own addresses, cannot tell whether it had leases before.
        needs_ring = bool(self.possession.cluster or self.settings.ranges or self.settings.dial)
        recovering = self.holders.is_recovering() or (needs_ring and not (has_others or self.possession.complete()))
        held = self.register.held_within() if verb.devices_of else ()
        devices = [str(lease.address) for lease in held if is_device(lease) and lease.host == verb.devices_of]
        obstacle = self._lasting.obstacle()
        now = int(self.effects.date().timestamp())
        withheld = self._withheld()
        offered = [str(offer.lease.address) for offer in self.holders.still_offered(ALL_ADDRESSES)]
        report = ObstaclesReport(
            own, pools, obstacle, has_copies, has_others, recovering, devices, withheld, now, offered
        )
        self.effects.reply(request, report)

    def _withheld(self) -> list[list[str]]:
        used = difference([ALL_ADDRESSES], self.unleased.without([ALL_ADDRESSES]))
        spans = (*self.pools.foreign.excluded, *self.possession.in_conflict, *used)
        return [[address_text(start), address_text(end - 1)] for start, end in spans]

    def _keep(self, request: int, verb: Keep) -> None:
        """Only the leases of users, machines and devices need a confirmation."""
        known = self.register.changes.get(verb.address)
        lease = known.lease if known is not None and known.lease.lease == verb.lease else None
        holder = self.register.at(verb.address)
        if lease is None and holder is not None:
            self.effects.reply(request, NotReadyError(f"{holder.address} was released meanwhile: repeat the request"))
        elif lease is None or lease.class_ == GROUP:
            self.effects.reply(request, None)
        else:
            due_ms = self.effects.now + verb.timeout_ms
            self._lasting.note(lease, {ENDING: ""}, due_ms, partial(self.effects.reply, request))

    def _gather(self, request: int, verb: Gather) -> None:
        is_able = self.possession.complete() and not self.history.on_hold
        spans = verb.spans if is_able else ()
        waiters = [
            self._searches.add_waiter(Range(start, end), end - start, exact=True)
            for span in spans
            for start, end, claim in self.possession.ring.segments(*span)
            if claim.owner not in ("", self.me) and end - start > 1
        ]
        self._gathering.add(request, waiters, GATHER_MS)
        self._check()

    def _check(self) -> None:
        for request, waiters in self._gathering.items():
            if any(map(self._searches.open_donors, waiters)):
                self._timer.within(CHECK_MS)
            else:
                self._gathering.answer(request, None)

    def _stop(self, waiters: list[Waiter]) -> None:
        for waiter in waiters:
            self._searches.remove_waiter(waiter)
