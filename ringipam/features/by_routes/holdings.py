"""Allocates addresses that hosts share by routes alone: the kernel's routing table says what is taken (docs/edge.md).

`ringipam.tickets` decides which of two hosts may keep an address. This file publishes the routes of this host, reads
those of others, and keeps leases and routes in agreement.

Other hosts take an address as soon as no route leads to it. The kernel keeps the routes while this process or its data
is gone, and forgets them when the host restarts. So a route is removed only if one of these is known:

- The lease was released, or has ended on a host that knows all its leases.
- The ticket is that of a candidate: the request was never answered.

Any other route without a lease is *unexplained*, and stays. Other hosts may still know the lease. When it is back, its
ticket is the one that was published before, so this host is still the first one.
"""

from __future__ import annotations

import logging
import secrets
import socket
import time
from collections.abc import AsyncIterator, Collection, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

import trio
from msgspec import convert
from msgspec.structs import replace

from ringipam.address import Cidr, Range, address_text, enclosing, family_of
from ringipam.errors import (
    InUseError,
    NoSpaceError,
    NotFoundError,
    NotReadyError,
    OutOfRangeError,
    RequestError,
    RequestTimeoutError,
    RingIpamError,
)
from ringipam.features.by_routes.tickets import (
    TICKETS,
    Record,
    Ticket,
    encoded,
    may_keep,
    new_ticket,
    read_record,
    read_ticket,
)
from ringipam.host.announcements import going_on
from ringipam.integrations.cni.keyedlock import KeyedLock
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import (
    METRIC,
    Route,
    RouteChanges,
    add_route,
    delete_route,
    leads_elsewhere,
    may_change_routes,
    parts_elsewhere,
    put_route,
    routes,
)
from ringipam.lease import TICKET, Lease, lasting_class
from ringipam.plan import Plan, Pool
from ringipam.ring.intervals import difference
from ringipam.server.questions import leases_of, ranges
from ringipam.server.routes import Asker
from ringipam.verbs import (
    AllLeased,
    Allocate,
    AllocateAll,
    AllocateBlock,
    Answer,
    Apply,
    ClaimAddress,
    Leased,
    LeaseList,
    Leases,
    Leave,
    Question,
    Reconcile,
    RecordLease,
    Rejoin,
    Release,
    Show,
)

BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
CHECK_S = 1.0
COMPARE_S = 10.0
"""How often leases and routes are compared."""
READS_MAX = 5
"""How often all routes are read until none changes meanwhile."""
RECOVERY_S = 10.0
"""How long requests wait after a start until this host knows its leases, if the routes show that some are missing."""
SEARCH_S = 3.0
"""How long a request waits at most while the network is asked whether a device has an address."""
RANDOM_TRIES = 64
LISTED_MAX = 1 << 16
"""In networks with more addresses, a free one is only searched for at random."""
NO_RIGHT = "this daemon may not change routes, so it has no addresses that are unique by routes: start it as root"

Single = Allocate | ClaimAddress
logger = logging.getLogger("ringipam")


class Place(NamedTuple):
    """Where an address may come from."""

    subnet: Cidr
    parts: tuple[Range, ...]
    settle_s: float


class EdgeAsker:
    """Answers requests for such addresses, and passes all others on to the node."""

    def __init__(self, asker: Asker, boot: str, *, is_able: bool) -> None:
        self._asker = asker
        self._boot = boot
        self._is_able = is_able
        """Whether the daemon may change routes."""
        self._needed, self._ready, self._closing = trio.Event(), trio.Event(), trio.Event()
        self._locks = KeyedLock()
        self._netlink: Netlink
        self._changes: RouteChanges
        self._held: dict[int, Ticket] = {}
        """Encoded address → the ticket that this host has published."""
        self._numbers: dict[int, set[int]] | None = None
        """Encoded address → the numbers of all tickets, also of this host. None until they are read."""
        self._network_changes = 0
        """Grows whenever a route to more than one address may have changed."""
        self._leased: dict[int, Lease] = {}
        self._returning: set[int] = set()
        """Addresses that this host is taking again after its restart."""
        self._ended: set[Ticket] = set()
        """Tickets whose leases were released, or which were given up, since the last comparison."""
        self._unexplained: list[int] = []
        """Addresses whose routes are published here, although no lease is known."""
        self._conflicts: dict[int, str] = {}
        """Address → its holder here, if another host had it first."""
        self._compare_s = 0.0
        self._begun_s = 0.0
        self._plan: object = None
        self._pools: dict[str, Pool] = {}
        self._virtual: dict[int, str] = {}
        """The virtual addresses of the plan, and their groups."""

    # ── requests ─────────────────────────────────────────────────────────────────────────────────

    async def ask(self, verb: Question) -> Answer:
        match verb:
            case Allocate() | ClaimAddress():
                place = await self._place(verb)
                return await self._asker.ask(verb) if place is None else await self._lease(verb, place)
            case AllocateAll():
                return await self._lease_all(verb)
            case Apply() if verb.plan.group:
                verb = replace(verb, routed=await trio.to_thread.run_sync(_routed, verb.plan))  # a table can be large
            case AllocateBlock(pool=pool) if pool and pool in await self._planned():
                raise RequestError(f"the pool {pool} has no blocks, as its addresses are unique by routes")
        answer = await self._asker.ask(verb)
        if isinstance(verb, Release) or (isinstance(verb, Reconcile) and not verb.dry_run):
            assert isinstance(answer, LeaseList)
            self._end(answer.leases)
        elif isinstance(verb, Leave | Rejoin):
            self._compare_s = 0.0  # leases may have been dropped
        return answer

    async def _planned(self) -> dict[str, Pool]:
        """Return the pools whose addresses are unique by routes."""
        answer: Any = await self._asker.ask(Show.PLAN)
        if answer is not self._plan:
            plan = convert(answer["plan"], Plan)
            self._plan, self._pools = (
                answer,
                {name: one for name, one in plan.pool.items() if one.unique_by == "routes"},
            )
            self._virtual = {address: name for name, group in plan.group.items() for address, _, _ in group.placed}
        return self._pools

    async def _place(self, verb: Single) -> Place | None:
        """Return where the address comes from, or None if the ring decides."""
        pools = await self._planned()
        wanted = Range(verb.address, verb.address + 1) if isinstance(verb, ClaimAddress) else verb.span
        avoid = [(address, address + 1) for address in verb.avoid] if isinstance(verb, Allocate) else []
        if verb.settle_ms:
            if isinstance(verb, ClaimAddress):
                subnet = enclosing(verb.address, verb.prefix_len)
            else:
                assert verb.subnet is not None
                subnet = verb.subnet
            return Place(subnet, tuple(difference([wanted or subnet.issuable], avoid)), verb.settle_ms / 1000)
        if isinstance(verb, ClaimAddress):
            pool = next((one for one in pools.values() if verb.address in one.subnet.range), None)
        else:
            pool = pools.get(verb.pool) if verb.pool else None
        if pool is None:
            return None
        if isinstance(verb, Allocate):  # the first address is the gateway, if the pool names no other one
            first = pool.subnet.start + 1
            avoid += [*pool.never_issued, *([] if pool.gateway else [(first, first + 1)])]
        return Place(pool.subnet, tuple(difference([wanted or pool.subnet.issuable], avoid)), pool.settle)

    async def _lease_all(self, verb: AllocateAll) -> Answer:
        """Lease all addresses, or none."""
        places = [None if isinstance(one, AllocateBlock) else await self._place(one) for one in verb.requests]
        if not any(places):
            return await self._asker.ask(verb)
        leased: dict[int, Leased] = {}
        errors: list[RingIpamError] = []

        async def lease(index: int, one: Single, place: Place) -> None:
            try:
                leased[index] = await self._lease(one, place)
            except RingIpamError as error:
                errors.append(error)
                nursery.cancel_scope.cancel()

        try:
            async with trio.open_nursery() as nursery:
                for index, (one, place) in enumerate(zip(verb.requests, places, strict=True)):
                    if place is not None and not isinstance(one, AllocateBlock):
                        nursery.start_soon(lease, index, one, place)
            if errors:
                raise errors[0]
            rest = [index for index, place in enumerate(places) if place is None]
            if rest:
                answer = await self._asker.ask(AllocateAll(tuple(verb.requests[at] for at in rest), verb.timeout_ms))
                assert isinstance(answer, AllLeased)
                leased.update(zip(rest, answer.leased, strict=True))
        except BaseException:
            with trio.CancelScope(shield=True):
                for done in leased.values():
                    if done.new:
                        await self.ask(Release(done.lease.id, lease=done.lease.lease))
            raise
        return AllLeased(tuple(leased[index] for index in range(len(places))))

    async def _lease(self, verb: Single, place: Place) -> Leased:
        """Publish an address, wait for the routes of others, and store the lease if this host may keep it."""
        if not self._is_able:
            raise RequestError(NO_RIGHT)
        if lasting_class(verb.id):
            raise RequestError(f"{verb.id} can have no address that is unique by routes: only containers can")
        managed = await ranges(self._asker) if verb.settle_ms else ()  # pools were checked when the plan was applied
        if any(one.range.intersect(place.subnet.range) for one in managed):
            raise OutOfRangeError(f"{place.subnet} overlaps the ranges of the ring: it cannot be unique by routes")
        due_s = trio.current_time() + verb.timeout_ms / 1000
        self._needed.set()
        with trio.move_on_at(due_s):
            await self._ready.wait()
        if not self._ready.is_set():
            raise RequestTimeoutError(
                "this host does not know yet which addresses it has: repeat the request, or see its log"
            )
        async with self._locks.of(verb.id):
            return await self._existing(verb, place) or await self._new(verb, place, due_s)

    async def _existing(self, verb: Single, place: Place) -> Leased | None:
        for lease in await leases_of(self._asker, verb.id):
            same = all(lease.labels.get(key) == verb.labels.get(key) for key in verb.same)
            if TICKET in lease.labels and same and any(lease.at in part for part in place.parts):
                while lease.at in self._returning:
                    await trio.sleep(CHECK_S / 10)
                record = read_record(lease.at, lease.labels[TICKET])
                is_released = record.ticket in self._ended
                if lease.at not in self._leased and record.boot == self._boot and not is_released:
                    # It was restored a moment ago.
                    self._keep(lease, record)
                    self._restore_routes([lease.at])
                    self._look_for_conflicts()
                if lease.at in self._leased and lease.at not in self._conflicts:
                    return await self._relabel(self._leased[lease.at], verb)
                with suppress(RingIpamError):
                    await self.ask(Release(lease.id, lease=lease.lease))  # another host has it
        return None

    async def _relabel(self, lease: Lease, verb: Single) -> Leased | None:
        """Store the labels of a repeated request, as they say where the container runs now. None if the lease ended."""
        labels = {**verb.labels, TICKET: lease.labels[TICKET]}
        if not verb.same or labels == lease.labels:
            return Leased(lease, new=False)
        wanted = RecordLease(lease.lease, lease.id, lease.at, lease.prefix_len, lease.class_, labels)
        try:
            answer = await self._asker.ask(wanted)
        except NotFoundError:
            return None
        assert isinstance(answer, Leased)
        if self._leased.get(lease.at) is not lease:
            return None
        self._leased[lease.at] = answer.lease
        return answer

    async def _new(self, verb: Single, place: Place, due_s: float) -> Leased:
        if isinstance(verb, ClaimAddress) and (group := self._virtual.get(verb.address)):
            raise InUseError(f"{address_text(verb.address)} is an address of the group {group}")
        tries = 0
        while not tries or trio.current_time() < due_s:
            tries += 1
            address = self._pick(place)
            if address is None:
                self._numbers = None  # the kernel need not tell of all deleted routes: read them again
                address = self._pick(place)
            if address is None and isinstance(verb, ClaimAddress):
                raise InUseError(f"{address_text(verb.address)} is in use: a route leads to it")
            if address is None:
                raise NoSpaceError(f"no free address in {place.subnet}: routes lead to all of them, or others use them")
            wanted = RecordLease("", verb.id, address, place.subnet.prefix_len, verb.class_, verb.labels)
            if isinstance(verb, ClaimAddress):
                wanted = replace(wanted, is_named=True, is_new=verb.is_new)
            only = Range(address, address + 1)
            try:
                await self._check_strangers(wanted)
                # Meanwhile, another request or host may have chosen the address.
                is_free = self._pick(place._replace(parts=(only,))) is not None
                if is_free and (leased := await self._try(wanted, place.settle_s)):
                    return leased
            except InUseError:
                if isinstance(verb, ClaimAddress):
                    raise
                place = place._replace(parts=tuple(difference(place.parts, [only])))
        raise RequestTimeoutError(f"{tries} addresses of {place.subnet} were taken by other hosts at the same moment")

    async def _check_strangers(self, wanted: RecordLease) -> None:
        """Raise InUseError if something uses an address. That comes first, as our route would cut it off."""
        due_s = trio.current_time() + SEARCH_S
        while True:
            answer: Any = await self._asker.ask(replace(wanted, dry_run=True))
            if not answer["is_searching"] or trio.current_time() >= due_s:
                return
            await trio.sleep(SEARCH_S / 100)

    def _pick(self, place: Place) -> int | None:
        """Return a random address to which no route leads, and which no group has."""
        numbers = self._refresh()
        total = sum(part.size for part in place.parts)
        for _ in range(RANDOM_TRIES if total else 0):
            address = _nth(place.parts, secrets.randbelow(total))
            if address in self._virtual or encoded(address) in self._held or encoded(address) in numbers:
                continue
            is_elsewhere = leads_elsewhere(self._netlink, address, place.subnet)
            if is_elsewhere is None:
                break  # perhaps a route to the whole network refuses packets
            if not is_elsewhere:
                return address
        if not total or total > LISTED_MAX:
            return None
        taken = {route.destination.start for route in routes(self._netlink, 0) if route.destination.size == 1}
        taken |= self._virtual.keys()
        parts = difference(place.parts, parts_elsewhere(self._netlink, place.subnet))
        free = [at for part in parts for at in range(*part) if at not in taken and encoded(at) not in numbers]
        return secrets.choice(free) if free else None

    async def _try(self, wanted: RecordLease, settle_s: float) -> Leased | None:
        """Return the lease of an address, or None if another host keeps it."""
        address = wanted.address
        ticket = new_ticket(address, int(time.time()), secrets.randbits(32))
        self._held[ticket.address] = ticket
        network_changes = self._network_changes
        try:
            try:
                add_route(self._netlink, _route_to(ticket.route))
                add_route(self._netlink, _route_to(address))
            except FileExistsError:  # the route to the address is not that of this request, so it stays
                del self._held[ticket.address]
                delete_route(self._netlink, _route_to(ticket.route))
                return None
            with trio.move_on_after(settle_s):
                await self._closing.wait()
                raise NotReadyError("this host is shutting down: repeat the request")
            numbers = self._refresh().get(ticket.address, set())
            is_elsewhere = bool(leads_elsewhere(self._netlink, address))
            # If somebody has deleted the ticket, other hosts may have chosen the address.
            is_won = ticket.number in numbers and may_keep(ticket.number, numbers - {ticket.number}, is_elsewhere)
            if not is_won or (self._network_changes != network_changes and self._is_in_foreign_network(wanted)):
                self._withdraw([address])
                return None
            record = Record(ticket.held, self._boot, settle_s)
            answer = await self._asker.ask(replace(wanted, labels={**wanted.labels, TICKET: str(record)}))
            assert isinstance(answer, Leased)
            self._leased[address] = answer.lease
            return answer
        except BaseException:
            self._withdraw([address])
            raise

    def _is_in_foreign_network(self, wanted: RecordLease) -> bool:
        """Whether a route leads to a part of the subnet with this address. A lookup would only find our own route."""
        parts = parts_elsewhere(self._netlink, enclosing(wanted.address, wanted.prefix_len))
        return any(part.size > 1 and wanted.address in part for part in parts)

    async def close(self) -> None:
        """Refuse the requests that wait for the routes of others."""
        self._closing.set()
        with trio.move_on_after(CHECK_S):  # the disk may hang
            while len(self._held) > len(self._leased):
                await trio.sleep(CHECK_S / 100)

    # ── routes ───────────────────────────────────────────────────────────────────────────────────

    def _end(self, leases: Iterable[Lease]) -> None:
        """Withdraw the routes of leases that were released."""
        for lease in leases:
            if TICKET in lease.labels:
                self._ended.add(read_record(lease.at, lease.labels[TICKET]).ticket)
                if lease.at in self._leased:
                    self._withdraw([lease.at])
                else:  # it was restored a moment ago, or is being taken again
                    self._compare_s = 0.0

    def _withdraw(self, addresses: Iterable[int]) -> None:
        for address in list(addresses):
            self._leased.pop(address, None)
            self._conflicts.pop(address, None)
            if ticket := self._held.pop(encoded(address), None):
                self._ended.add(ticket.held)
                with going_on():
                    for route in address, ticket.route:
                        delete_route(self._netlink, _route_to(route))

    def _keep(self, lease: Lease, record: Record) -> None:
        """Go on with a lease from before the start. Its ticket stays the same, so this host is still the first one."""
        self._held[record.ticket.address], self._leased[lease.at] = record.ticket, lease

    def _restore_routes(self, addresses: Iterable[int], there: Collection[int] = ()) -> None:
        for address in addresses:
            for wanted in {address, self._held[encoded(address)].route}.difference(there):
                put_route(self._netlink, _route_to(wanted))

    def _refresh(self) -> dict[int, set[int]]:
        """Return the numbers of all tickets, by encoded address."""
        changes = self._changes.read()
        if changes is None or self._numbers is None:
            self._numbers, changes = {}, []
            self._network_changes += 1
            for _ in range(READS_MAX):
                changes += [(True, route) for route in routes(self._netlink, 0, [socket.AF_INET6])]
                meanwhile = self._changes.read()
                if meanwhile == []:
                    break  # while routes change, the kernel leaves out others
                changes += meanwhile or []
        for is_new, route in changes:
            start = route.destination.start
            self._network_changes += route.destination.size > 1
            ticket = read_ticket(start) if route.destination.size == 1 else None
            is_ours = start in self._leased if ticket is None else self._held.get(ticket.address) == ticket
            if is_ours and not is_new:
                self._compare_s = 0.0  # somebody has deleted it
            if ticket is None:
                continue
            if is_new:
                self._numbers.setdefault(ticket.address, set()).add(ticket.number)
            elif leads_elsewhere(self._netlink, ticket.route) is False:  # else another route to it is left
                known = self._numbers.get(ticket.address, set())
                known.discard(ticket.number)
                if not known:
                    self._numbers.pop(ticket.address, None)
        return self._numbers

    async def run(self) -> None:
        """Keep leases and routes in agreement until cancelled. The routes stay while the daemon is down."""
        if not self._is_able:
            return
        with Netlink() as self._netlink, RouteChanges() as self._changes:
            await self._until_needed()
            self._begun_s = trio.current_time()
            async with trio.open_nursery() as nursery:
                while True:
                    with going_on():
                        self._refresh()
                        if trio.current_time() >= self._compare_s:
                            await self._compare(nursery)
                        self._publish_decisions()
                        self._look_for_conflicts()
                    await trio.sleep(CHECK_S)

    async def _until_needed(self) -> None:
        """Wait until this host has such addresses, or somebody asks for one. Most hosts never do."""
        while not self._needed.is_set():
            with going_on():
                leases, is_recovering = await self._known_leases()
                if leases or any(read_ticket(route.destination.start) for route in routes(self._netlink)):
                    return
                if not is_recovering:
                    await self._needed.wait()
            with trio.move_on_after(COMPARE_S):
                await self._needed.wait()

    async def _known_leases(self) -> tuple[dict[int, tuple[Lease, Record]], bool]:
        """Return the leases with a ticket by address, and whether further ones may become known."""
        answer = await self._asker.ask(Leases())
        assert isinstance(answer, LeaseList)
        found = [lease for lease in answer.leases if TICKET in lease.labels]
        return {lease.at: (lease, read_record(lease.at, lease.labels[TICKET])) for lease in found}, answer.recovering

    async def _compare(self, nursery: trio.Nursery) -> None:
        """Restore lost routes, and remove those that nobody uses."""
        before = list(self._leased.values())
        leases, is_recovering = await self._known_leases()
        there = {route.destination.start for route in routes(self._netlink) if _is_single(route)}
        tickets = set(filter(None, map(read_ticket, there)))
        published = {ticket.held for ticket in tickets}
        now = trio.current_time()
        may_learn = is_recovering and now < self._begun_s + RECOVERY_S
        if may_learn and not self._ready.is_set():
            recorded = {record.ticket for _, record in leases.values()}
            expected = {record.ticket for _, record in leases.values() if record.boot == self._boot}
            if expected - published or (tickets & published) - recorded:
                return  # soon this host knows whether the leases or the routes are right
        self._compare_s = now + (CHECK_S if may_learn else COMPARE_S)
        if not is_recovering:
            self._withdraw(
                lease.at for lease in before if lease.at not in leases and self._leased.get(lease.at) is lease
            )
        for address, (lease, record) in leases.items():
            known = self._leased.get(address)
            is_taking = address in self._returning or encoded(address) in self._held
            if record.ticket in self._ended or (known is None and is_taking):
                continue  # it was released meanwhile, or is being stored
            if known is None and record.boot != self._boot and record.ticket not in published:  # others may have it
                self._returning.add(address)
                nursery.start_soon(self._take_again, lease, record.settle_s)
            elif known is None or known.lease != lease.lease:
                self._keep(lease, record)
        self._ready.set()
        self._restore_routes(self._leased, there)
        self._remove_leftovers(there, may_learn=may_learn)

    def _remove_leftovers(self, there: Collection[int], *, may_learn: bool) -> None:
        """Remove what a crash has left, or a withdrawal that failed. Each such address has a ticket, which is deleted
        last. With `may_learn`, further leases can become known."""
        addresses = {encoded(at): at for at in there if at not in TICKETS.range}
        own = {ticket.route for ticket in self._held.values()}
        replaced = self._held.keys() | set(map(encoded, self._returning))
        self._unexplained = []
        for left in filter(None, (read_ticket(at) for at in there if at not in own)):
            address = addresses.get(left.address) if left.address not in self._held else None
            if left.held not in self._ended and left.address not in replaced:
                if may_learn:
                    continue
                if address is not None and left == left.held:
                    self._unexplained.append(address)
                    continue
            for route in (left.route,) if address is None else (address, left.route):
                delete_route(self._netlink, _route_to(route))
        self._ended.clear()

    async def _take_again(self, lease: Lease, settle_s: float) -> None:
        """Take an address again after a restart of the host, or release it if another host has it now."""
        labels = {key: value for key, value in lease.labels.items() if key != TICKET}
        wanted = RecordLease(lease.lease, lease.id, lease.at, lease.prefix_len, lease.class_, labels)
        try:
            with going_on():
                is_taken = encoded(lease.at) in self._refresh() or leads_elsewhere(self._netlink, lease.at)
                is_taken = is_taken or self._is_in_foreign_network(wanted)
                if is_taken or not await self._try(wanted, settle_s):
                    await self._asker.ask(Release(lease.id, lease=lease.lease))
                    logger.warning("%s of %s was taken by another host while this one was off", lease.address, lease.id)
        finally:
            self._returning.discard(lease.at)

    def _publish_decisions(self) -> None:
        """Replace the tickets of candidates that have won. That is not urgent: they win against all later ones, too,
        unless hosts could not reach each other."""
        for address in self._leased:
            ticket = self._held[encoded(address)]
            if ticket != ticket.held:
                self._held[ticket.address] = ticket.held
                put_route(self._netlink, _route_to(ticket.held.route))
                delete_route(self._netlink, _route_to(ticket.route))

    def _look_for_conflicts(self) -> None:
        """Notice that a host that could not be reached has the same address, and had it first."""
        numbers = self._refresh()
        for address, lease in self._leased.items():
            ticket = self._held[encoded(address)]
            others = numbers.get(ticket.address, set()) - {ticket.number}
            if may_keep(ticket.number, others, is_elsewhere=False):
                self._conflicts.pop(address, None)
            elif address not in self._conflicts:
                self._conflicts[address] = lease.id
                logger.warning("%s of %s is also used on another host, which had it first", lease.address, lease.id)

    def warnings(self) -> list[str]:
        found = [
            f"{address_text(address)} of {holder} is also used on another host, which had it first: restart {holder}"
            for address, holder in self._conflicts.items()
        ]
        if self._unexplained:
            first = address_text(min(self._unexplained))
            more = f" and {len(self._unexplained) - 1} more" if len(self._unexplained) > 1 else ""
            found.append(
                f"this host has lost the lease of {first}{more}, so nobody else gets it until this host restarts. If no"
                f" container uses it, free it: `ip route del {first} metric {METRIC}`"
            )
        return found

    def shown(self) -> list[dict[str, object]]:
        """The addresses of this host, as in `ringipam routes --json`."""
        return [
            {"prefix": str(_route_to(at).destination), "host": lease.host, "via": "", "device": "", "problem": ""}
            for at, lease in sorted(self._leased.items())
        ]


def _routed(plan: Plan) -> frozenset[int]:
    """Return the virtual addresses that have a ticket, or a route of their own from a routing daemon.

    Both stay while the ringipam daemon of their host is down. The ticket can arrive seconds after the route.
    """
    found = []
    with suppress(OSError), Netlink() as netlink:  # without netlink, this host gets no such routes either
        found = [route for route in routes(netlink, 0) if route.destination.size == 1]
    tickets = {ticket.address for route in found if (ticket := read_ticket(route.destination.start))}
    learned = {route.destination.start for route in found if route.is_learned}
    virtual = (address for group in plan.group.values() for address, _, _ in group.placed)
    return frozenset(address for address in virtual if address in learned or encoded(address) in tickets)


def _nth(parts: Sequence[Range], number: int) -> int:
    """Return an address by its place in the order of all these."""
    for part in parts:
        if number < part.size:
            return part.start + number
        number -= part.size
    raise IndexError(number)


def _route_to(address: int) -> Route:
    return Route(Cidr(address, 32 if family_of(address) == 4 else 128))


def _is_single(route: Route) -> bool:
    return route.destination.size == 1 and not route.device


@asynccontextmanager
async def open_edge(asker: Asker) -> AsyncIterator[EdgeAsker]:
    """Answer requests during the block."""
    edge = EdgeAsker(asker, BOOT_ID.read_text().partition("-")[0], is_able=may_change_routes())
    async with trio.open_nursery() as nursery:
        nursery.start_soon(edge.run)
        yield edge
        nursery.cancel_scope.cancel()
