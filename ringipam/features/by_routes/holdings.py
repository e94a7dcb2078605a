"""Keeps the leases and routes of this host in agreement, over restarts and lost data (docs/edge.md).

Other hosts take an address as soon as no route leads to it. The kernel keeps the routes while this process or its data
is gone, and forgets them when the host restarts. So a route is removed only if one of these is known:

- The lease was released. One that a recovery drops may only be missing in a replica.
- The lease is gone, and so were its routes before this process published them again.
- The ticket is that of a candidate: the request was never answered.

Any other route without a lease is *unexplained*, and stays. Other hosts may still know the lease. When it is back, its
ticket is the one that was published before, so this host is still the first one.

A claim whose address was taken while this host was off is *outrun*. Its holder may use the address without asking, and
only the lease shows that. So it stays, marked and without routes, and each comparison tries to take the address again.
So does any lease whose routes were gone without a reboot, as its container may be running.
A claim that has its routes back is *refused* while a member has the address too. Its lease names such members.
"""

from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from functools import partial

import trio
from msgspec.structs import replace

from ringipam.api.leases import Leases, Release
from ringipam.core.holders.kinds.routed import (
    Resumption,
    WayBack,
    came_later,
    check_first,
    check_may_end,
    ends_if_outrun,
    leftovers,
    may_keep,
    may_take_back,
    must_ask_members,
    resumption,
    was_outrun,
    was_refused,
    way_back,
    why_not_repeat,
)
from ringipam.errors import InUseError, NotFoundError, RequestTimeoutError, RingIpamError
from ringipam.features.by_routes.choices import replaced_tickets
from ringipam.features.by_routes.publisher import CHECK_S, Publisher, record_of, recorded_again
from ringipam.features.by_routes.requests import ContestedError, LeaseChecked
from ringipam.features.by_routes.table import Table, route_to
from ringipam.features.by_routes.wording import has_not_answered, without_lease
from ringipam.host.upkeep import answer_to, going_on, logger
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import PROTOCOL, ROUTE_TABLE, RouteChanges, routes
from ringipam.model.address import Cidr
from ringipam.model.attachment import CALL
from ringipam.model.lease import OUTRUN, TICKET, Lease
from ringipam.model.plan import SETTLE_S, TRIES_PER_REQUEST
from ringipam.model.tickets import Record, Ticket, encoded, read_ticket
from ringipam.node.clock import next_round_s
from ringipam.server.questions import ranges
from ringipam.server.routes import Asker

COMPARE_S = 10.0
"""How often leases and routes are compared."""
RECOVERY_S = 10.0
"""How long requests wait after a start until this host knows its leases, if the routes show that some are missing."""

KnownLeases = dict[int, tuple[Lease, Record]]
"""Address → its lease, and what the lease has recorded of its ticket."""


class Holdings(Publisher):
    def __init__(self, asker: Asker, boot: str, *, is_able: bool) -> None:
        super().__init__(asker, boot)
        self.is_able = is_able
        """Whether the daemon may change routes."""
        self._needed = trio.Event()
        self._ready = trio.Event()
        self._returning: set[int] = set()
        """Addresses that this host is taking again, as their routes were gone."""
        self._undecided: set[str] = set()
        """Leases for which that has neither succeeded nor lost, for example as the disk fails."""
        self.unexplained: list[int] = []
        """Addresses whose routes are published here, although no lease is known."""
        self._claimed: set[int] = set()
        """Those among them that have a lease of the ring by now, as a range was added there."""
        self._unleased: list[int] = []
        """Addresses whose routes and tickets were here without a lease, also while leases may still become known."""
        self.on_unexplained: Callable[[list[int]], None] = lambda _: None
        """Is told of them after each comparison. The ring looks at no routes, and may get a range there (S37)."""
        self.is_alone: Callable[[], bool] = lambda: True
        """Whether no other daemon runs on this host. Otherwise an unknown ticket may be that of a candidate there."""
        self.recoveries: Callable[[], object] = object
        """Its result changes when leases may have come from a replica. That is cheaper than listing all."""
        self._outrun: dict[int, str] = {}
        """Address → the holder of a lease that is outrun."""

    async def wait_until_known(self, due_s: float) -> None:
        """Wait until this host knows its addresses. Raises RequestTimeoutError."""
        self._needed.set()
        with trio.move_on_at(due_s):
            await self._ready.wait()
        if not self._ready.is_set():
            raise RequestTimeoutError(
                "this host does not know yet which addresses it has: repeat the request, or see its log"
            )

    async def kept(self, lease: Lease) -> Lease | None:
        """Return the present lease of the address of a stored one, or None if this host has lost the address.

        Raises InUseError if another host had it first, or got it while this one was off. Raises NotReadyError if one
        took it later: this lease may have been released, and come back from a replica.
        """
        while lease.at in self._returning:
            await trio.sleep(CHECK_S / 10)
        if (before := self.leased.get(lease.at)) and must_ask_members(lease, self._unchecked):
            try:
                await self._ask_members(lease)
            except InUseError:  # the routes stay, as the other lease may be the one that was outrun
                self.compare_soon()
                raise
            if not self.has(before):
                return None  # it was released meanwhile
            self._unchecked.discard(lease.lease)
        record = record_of(lease)
        if lease.at not in self.leased and self._has_stayed(record) and record.ticket not in self._ended:
            # It was restored a moment ago. The routes may be those of a later decision of this host.
            self._check_alone(lease, record.ticket)
            await self._resume(lease, record)
        if lease.at not in self.leased:
            if lease.lease in self._undecided and lease.at not in self._outrun:
                self.compare_soon()
            check_may_end(lease, self._outrun, self._undecided)
            return None
        check_first(lease, self._conflicts)
        self._check_alone(lease, self.held[encoded(lease.at)])
        return self.leased[lease.at]

    def note_granted_again(self, lease: Lease) -> None:
        """A holder has got its address again. From now on, the routes stay even if a recovery drops the lease."""
        self.leased[lease.at] = lease
        self._may_end.discard(lease.at)

    async def _resume(self, lease: Lease, record: Record) -> None:
        """Go on with a lease ahead of the next comparison. No other ticket names its address."""
        if record.ticket.address in self.table.numbers():
            self._keep(lease, record)
            self._restore_routes([lease.at])
        else:
            self._returning.add(lease.at)
            await self._take_again(lease, record)

    async def _ask_members(self, lease: Lease) -> None:
        """Raise InUseError if a member has the address of a lease too, or had it and is silent."""
        with suppress(NotFoundError):
            answer = await answer_to(self._asker, replace(recorded_again(lease), dry_run=True, was_off=True))
            if isinstance(answer, LeaseChecked) and answer.silent:
                raise ContestedError(has_not_answered(lease, answer.silent))
        self._refused.pop(lease.at, None)

    async def _ask_again(self, claim: Lease) -> None:
        """End a refusal as soon as the other hosts have released the address."""
        with suppress(RingIpamError):
            await self._ask_members(claim)

    def _check_alone(self, lease: Lease, own: Ticket) -> None:
        if refusal := why_not_repeat(lease, own, self.table.numbers().get(own.address, ())):
            self.table.forget()  # in case that ticket is gone
            raise refusal

    async def run(self) -> None:
        """Keep leases and routes in agreement until cancelled. The routes stay while the daemon is down."""
        if not self.is_able:
            return
        with Netlink() as netlink, RouteChanges() as changes:
            self.table = Table(netlink, changes, self._note_deleted)
            await self._until_needed()
            learn_until_s = trio.current_time() + RECOVERY_S
            async with trio.open_nursery() as nursery:
                while True:
                    with going_on():
                        self.table.numbers()  # notices deleted routes
                        now = trio.current_time()
                        for address in [at for at, (_, until_s) in self._replaced.items() if until_s <= now]:
                            self._delete_replaced(address)
                        if now >= self._compare_s:
                            await self._compare(nursery, learn_until_s)
                        self._look_for_conflicts()
                    await trio.sleep(CHECK_S)

    async def _until_needed(self) -> None:
        """Wait until this host has such addresses, or somebody asks for one. Most hosts never do."""
        looked_at = object()
        while not self._needed.is_set():
            with going_on():
                if (recoveries := self.recoveries()) != looked_at:
                    leases, _ = await self._known_leases()
                    if leases or any(read_ticket(route.destination.start) for route in routes(self.table.netlink)):
                        return
                    looked_at = recoveries
            with trio.move_on_at(next_round_s(COMPARE_S)):
                await self._needed.wait()

    async def _known_leases(self) -> tuple[KnownLeases, bool]:
        """Return the leases with a ticket by address, and whether further ones may become known."""
        answer = await answer_to(self._asker, Leases())
        self._claimed = {lease.at for lease in answer.leases if not lease.ticket}.intersection(self.unexplained)
        return {lease.at: (lease, record_of(lease)) for lease in answer.leases if lease.ticket}, answer.recovering

    async def _compare(self, nursery: trio.Nursery, learn_until_s: float) -> None:
        """Restore lost routes, and remove those that nobody uses."""
        before = list(self.leased.values())
        unanswered = set(self._unanswered)
        leases, is_recovering = await self._known_leases()
        self._unanswered -= unanswered & leases.keys()
        there = self._read_routes()
        now = trio.current_time()
        if not self._ready.is_set():
            self._note_replaced(leases, there, now)
        there -= {ticket.route for ticket, _ in self._replaced.values()}
        tickets = set(filter(None, map(read_ticket, there)))
        worths = _resumptions(leases, tickets)
        self._unleased = self._without_lease(there, tickets, worths)
        may_learn = is_recovering and now < learn_until_s
        if may_learn and not self._ready.is_set() and self._disagree(leases, tickets):
            self.on_unexplained(self._unleased)
            return  # soon this host knows whether the leases or the routes are right
        self._compare_s = now + (CHECK_S if may_learn else COMPARE_S)
        if not is_recovering:
            self._note_missing(lease for lease in before if lease.at not in leases)
        self._resume_all(nursery, leases, worths)
        self._note_unpublished(leases)
        self._ready.set()
        self._restore_routes(self.leased, there)
        self._remove_leftovers(there, may_learn=may_learn)
        await self._note_refusals(nursery, [lease for lease, _ in leases.values()])

    def _read_routes(self) -> set[int]:
        """Return the addresses and tickets that are published here, after restoring those of lost leases."""
        singles = (route for route in routes(self.table.netlink) if route.destination.size == 1)
        there = {route.destination.start for route in singles if not route.device}
        if self._lost and self.is_alone():
            with going_on():
                self._restore_lost(there)
        return there

    def _note_replaced(self, leases: KnownLeases, there: set[int], now: float) -> None:
        """Let the tickets of candidates stay for a while, as the process before may have decided a moment ago."""
        for address, ticket in replaced_tickets(there).items():
            settle_s = leases[address][1].settle_s if address in leases else SETTLE_S
            self._replaced[address] = ticket, now + settle_s

    def _without_lease(self, there: set[int], tickets: set[Ticket], worths: dict[int, Resumption]) -> list[int]:
        """Return the addresses that have a route and a ticket here, but no current lease."""
        others = {ticket.address for ticket in tickets} - self.held.keys()
        current = {at for at, worth in worths.items() if worth is not Resumption.SUPERSEDED}
        return [at for at in there - current if encoded(at) in others and not read_ticket(at)]

    def _disagree(self, leases: KnownLeases, tickets: set[Ticket]) -> bool:
        """Whether a lease of this boot lacks its ticket, or a ticket that has won lacks its lease."""
        published = {ticket.held for ticket in tickets}
        recorded = {record.ticket for _, record in leases.values()}
        expected = {record.ticket for _, record in leases.values() if record.boot == self._boot}
        return bool(expected - published or (tickets & published) - recorded)

    def _resume_all(self, nursery: trio.Nursery, leases: KnownLeases, worths: dict[int, Resumption]) -> None:
        """Go on with the leases that are new to this process, or begin to take their addresses again."""
        for address, (lease, record) in leases.items():
            known = self.leased.get(address)
            is_taking = address in self._returning or encoded(address) in self.held
            if record.ticket in self._ended or (known is None and is_taking):
                continue  # it was released meanwhile, or is being stored
            if known is None and worths[address] is Resumption.SUPERSEDED:
                self._failed.add(record.ticket)
            elif known is None and worths[address] is Resumption.DOUBTED:
                self._returning.add(address)
                nursery.start_soon(self._take_again, lease, record)
            elif known is None or known.lease != lease.lease:
                self._keep(lease, record)

    def _note_unpublished(self, leases: KnownLeases) -> None:
        """Only a lease without routes can be outrun or undecided."""
        outrun = (lease for at, (lease, _) in leases.items() if lease.is_outrun or at in self._outrun)
        self._outrun = {lease.at: lease.id for lease in outrun if lease.at not in self.leased}
        self._undecided &= {lease.lease for at, (lease, _) in leases.items() if at not in self.leased}

    def _note_missing(self, leases: Iterable[Lease]) -> None:
        for lease in leases:
            if self.leased.get(lease.at) is not lease:
                continue
            if lease.at in self._may_end or lease.at in self._unanswered:
                self._withdraw(lease.at)
            else:
                self._forget(lease.at)
                self._unleased.append(lease.at)

    async def _note_refusals(self, nursery: trio.Nursery, leases: Iterable[Lease]) -> None:
        refused = {lease.at: lease for lease in leases if lease.also_on and lease.at in self.leased}
        managed = await ranges(self._asker) if refused else ()  # there, `conflicts` shows both holders
        self._refused = {at: lease for at, lease in refused.items() if not any(at in cidr.range for cidr in managed)}
        for claim in self._refused.values():
            nursery.start_soon(self._ask_again, claim)

    def _remove_leftovers(self, there: Collection[int], *, may_learn: bool) -> None:
        unused, self.unexplained = leftovers(there, self.held, self._returning, self._ended, may_learn=may_learn)
        if unused and not self.is_alone():
            unused, _ = leftovers(there, self.held, self._returning, self._ended, may_learn=True)
        self.on_unexplained(self._unleased if may_learn else self.unexplained)
        won = {ticket.address: ticket for ticket in filter(None, map(read_ticket, there)) if ticket == ticket.held}
        if self.unexplained and self.is_alone():
            self._lost = {at: won[encoded(at)] for at in self.unexplained}
        else:
            self._lost = {}
        self.table.delete(*unused)
        self._ended.clear()

    async def _take_again(self, lease: Lease, record: Record) -> None:
        """Take an address again whose routes were gone. If another host has it now, the lease ends or is outrun."""
        self._undecided.add(lease.lease)
        try:
            with going_on():
                way = way_back(
                    is_in_range=any(lease.at in cidr.range for cidr in await ranges(self._asker)),
                    is_outrun=lease.at in self._outrun,
                    stayed=self._has_stayed(record),
                )
                if way is WayBack.NEVER:
                    return
                if way is WayBack.AT_ONCE:
                    self._keep(lease, record)
                    self._may_end.add(lease.at)
                    self.compare_soon()  # which publishes its routes, unless it was released meanwhile
                    return
                with suppress(InUseError):
                    if way is WayBack.WITH_OLD_TICKET:
                        is_back = await self._go_on(lease, record)
                    else:
                        is_back = await self._win_back(lease, record.settle_s, way)
                    if is_back:
                        self._outrun.pop(lease.at, None)
                        self._unchecked.add(lease.lease)
                        self._may_end.add(lease.at)
                        return
                self._undecided.discard(lease.lease)
                if ends_if_outrun(lease, stayed=self._has_stayed(record)):
                    await self._asker.ask(Release(lease.id, lease=lease.lease))
                    logger.warning("%s of %s was taken by another host while this one was off", lease.address, lease.id)
                elif not lease.is_outrun:
                    await self._mark_outrun(lease)
        finally:
            self._returning.discard(lease.at)

    async def _mark_outrun(self, lease: Lease) -> None:
        if lease.at not in self._outrun:  # first, as the disk may be full
            self._outrun[lease.at] = lease.id
            logger.warning("%s", was_outrun(lease.at, lease.id))
            if encoded(lease.at) not in self.held:  # perhaps only the ticket was gone
                self.table.delete(lease.at)
        marked = {**lease.labels, TICKET: str(record_of(lease)._replace(boot=OUTRUN))}
        await self._asker.ask(recorded_again(lease, marked))

    async def _go_on(self, lease: Lease, record: Record) -> bool:
        """Publish a doubted lease with its old ticket, unless another user shows. That needs no wait and no commit."""
        with suppress(ContestedError):  # such a claim keeps its routes, and is refused
            await self._ask_members(lease)
        own = (PROTOCOL, ROUTE_TABLE) if CALL in lease.labels else (PROTOCOL,)
        only_here = partial(self.table.leads_only_here, lease.at, route_to(lease.at).destination.prefix_len, own)
        if not may_take_back(lease.at, self.held, self.table.numbers(), only_here):
            return False
        self._keep(lease, record)
        self._restore_routes([lease.at])
        self.compare_soon()  # it may have been released meanwhile
        return True

    async def _win_back(self, lease: Lease, settle_s: float, way: WayBack) -> bool:
        """Take an address unless another host has it. A try also fails if somebody deletes its ticket meanwhile."""
        wanted = recorded_again(lease, {key: value for key, value in lease.labels.items() if key != TICKET})
        address, table = wanted.address, self.table
        only_here = partial(table.leads_only_here, address, wanted.prefix_len)
        if way is WayBack.AFTER_ASKING:
            answer = await answer_to(self._asker, replace(wanted, dry_run=True, was_off=True))
            if isinstance(answer, LeaseChecked) and answer.silent:
                return False
        for _ in range(TRIES_PER_REQUEST):
            if not may_take_back(address, (), table.numbers(), only_here):
                break
            if await self.take(wanted, settle_s):
                return True
        return False

    def _look_for_conflicts(self) -> None:
        """Notice that a host that could not be reached has the same address, and had it first."""
        numbers = self.table.numbers()
        for address, lease in self.leased.items():
            ticket = self.held[encoded(address)]
            others = numbers.get(ticket.address, set()) - {ticket.number}
            if may_keep(ticket.number, others, is_elsewhere=False):
                self._conflicts.pop(address, None)
            elif address not in self._conflicts:
                self._conflicts[address] = lease.id
                logger.warning("%s of %s is also used on another host, which had it first", lease.address, lease.id)

    def warnings(self) -> list[str]:
        warnings = [came_later(address, holder) for address, holder in self._conflicts.items()]
        warnings += [was_outrun(address, holder) for address, holder in self._outrun.items()]
        warnings += map(was_refused, self._refused.values())
        if lost := set(self.unexplained) - self._claimed:
            warnings.append(without_lease(lost, is_alone=self.is_alone()))
        return warnings

    def shown(self, name: str) -> list[tuple[Cidr, str]]:
        """The addresses that this host publishes, with its name. Those whose lease was lost are among them."""
        return [(route_to(at).destination, name) for at in sorted({*self.leased, *self._unleased})]


def _resumptions(leases: KnownLeases, tickets: set[Ticket]) -> dict[int, Resumption]:
    """Return for each address what its lease is worth, by the tickets that are published here."""
    published = {ticket.held for ticket in tickets}
    won = {ticket.address for ticket in tickets & published}
    return {at: resumption(record.ticket, published, won) for at, (_, record) in leases.items()}
