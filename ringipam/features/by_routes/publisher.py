"""Takes an address by publishing its route and ticket, and withdraws both (docs/edge.md)."""

import secrets
import time
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress

import trio
from msgspec.structs import replace

from ringipam.api.leases import Leased, Release
from ringipam.core.holders.kinds.routed import (
    has_stayed,
    has_won,
    is_taken_without_ticket,
    why_not_claim,
)
from ringipam.errors import NotReadyError, RingIpamError, StoreError
from ringipam.features.by_routes.choices import longest_wait_s
from ringipam.features.by_routes.requests import RecordLease, is_on_container
from ringipam.features.by_routes.table import Table, route_to
from ringipam.host.upkeep import PlanReader, answer_to, going_on
from ringipam.kernel.routes import add_route, put_route
from ringipam.model.address import Range
from ringipam.model.lease import TICKET, Lease
from ringipam.model.public import NO_LABELS
from ringipam.model.tickets import Record, Ticket, encoded, new_ticket, read_record
from ringipam.server.routes import Asker

CHECK_S = 1.0


class Publisher:
    def __init__(self, asker: Asker, boot: str) -> None:
        self.table: Table
        self.held: dict[int, Ticket] = {}
        """Encoded address → the ticket that this host has published."""
        self.leased: dict[int, Lease] = {}
        self._asker = asker
        self._plan = PlanReader(asker)
        self._boot = boot
        self._replaced: dict[int, tuple[Ticket, float]] = {}
        """Address → the ticket with which this host has won it or given it up, and until when that stays."""
        self._unchecked: set[str] = set()
        """Leases about which the members are asked at the next request, as they were taken again."""
        self._checks = 0
        """The number of new leases about which the members are being asked."""
        self._ended: set[Ticket] = set()
        """Tickets whose leases were released, or which were given up, since the last comparison."""
        self._failed: set[Ticket] = set()
        """Tickets that were withdrawn after a failure or before a loss of data. Leases may name them all the same."""
        self._may_end: set[int] = set()
        """Addresses whose routes go if their lease is missing: an operator drops all leases, or they were gone."""
        self._unanswered: set[int] = set()
        """Likewise until the next comparison, as a release has failed that may be stored all the same."""
        self._lost: dict[int, Ticket] = {}
        """Address → its ticket, if this daemon keeps both without a lease."""
        self._conflicts: dict[int, str] = {}
        """Address → its holder here, if another host had it first."""
        self._refused: dict[int, Lease] = {}
        """Address → a claim that is refused."""
        self._compare_s = 0.0
        self._closing = trio.Event()

    def has(self, lease: Lease) -> bool:
        """Whether the routes of a lease are still published with its ticket."""
        return lease.at in self.leased and self.leased[lease.at].ticket == lease.ticket

    async def take(self, wanted: RecordLease, settle_s: float) -> Leased | None:
        """Return the lease of an address, or None if another host keeps it. Raises InUseError."""
        address, table = wanted.address, self.table
        ticket = new_ticket(address, int(time.time()), secrets.randbits(32))
        self.held[ticket.address] = ticket
        network_changes = table.network_changes
        arrived = table.arrivals.setdefault(ticket.address, set())
        try:
            try:
                add_route(table.netlink, route_to(ticket.route))
                # A process that was killed while it took the address again may have left a route without a ticket.
                publish = put_route if wanted.lease else add_route
                publish(table.netlink, route_to(address))
            except FileExistsError:  # the route to the address is not that of this request, so it stays
                del self.held[ticket.address]
                table.delete(ticket.route)
                return None
            settle_s = await self._wait_for_others(address, settle_s)
            if wanted.lease:  # a member may have got the address while this host was off, and its routes can be late
                await answer_to(self._asker, replace(wanted, dry_run=True, was_off=True))
            is_running = bool(wanted.lease) or is_on_container(wanted)
            seen = table.seen(address, wanted.prefix_len, network_changes, is_running=is_running)
            if is_taken_without_ticket(ticket.number, arrived):
                # Our ticket keeps all hosts from choosing the address until that route is back.
                self._replaced[address] = self.held.pop(ticket.address), trio.current_time() + settle_s
                table.delete(address)
                raise why_not_claim(address)
            if not has_won(ticket.number, seen):
                self._withdraw(address)
                return None
            labels = {**wanted.labels, TICKET: str(Record(ticket.held, self._boot, settle_s))}
            answer = await answer_to(self._asker, replace(wanted, labels=labels))
            assert isinstance(answer, Leased)
            self.leased[address] = answer.lease
            self._publish_decision(address, ticket, settle_s)
        except BaseException as error:
            if isinstance(error, StoreError | OSError):
                self._failed.add(ticket.held)
            self._withdraw(address)
            raise
        finally:
            table.arrivals.pop(ticket.address, None)
        if not wanted.lease:
            await self._check_members(answer.lease)
        return answer

    async def _wait_for_others(self, address: int, settle_s: float) -> float:
        """Wait for their routes, and return for how long. A plan that arrives meanwhile can prolong that."""
        waited_s = 0.0
        while waited_s < settle_s:
            with trio.move_on_after(settle_s - waited_s):
                await self._closing.wait()
                raise NotReadyError("this host is shutting down: repeat the request")
            pools = (await self._plan.read()).pool
            waited_s, settle_s = settle_s, longest_wait_s(settle_s, Range(address, address + 1), pools)
        return settle_s

    async def _check_members(self, lease: Lease) -> None:
        """Release a new lease and raise InUseError if a member has stored one of its address, too.

        Their tickets may not have got through. Each asks after it has stored its lease, so at least one sees the other.
        """
        self._checks += 1
        try:
            await answer_to(self._asker, replace(recorded_again(lease), dry_run=True))
        except BaseException:
            self._unchecked.add(lease.lease)  # if the release fails, lease and routes stay
            with trio.CancelScope(shield=True), suppress(RingIpamError):
                await self._asker.ask(Release(lease.id, lease=lease.lease))
                self.end([lease])
            raise
        finally:
            self._checks -= 1

    def _publish_decision(self, address: int, ticket: Ticket, settle_s: float) -> None:
        """Replace the ticket of a candidate that has won. Once it is told, its routes must stay without the lease.

        The old ticket stays until the new one has arrived everywhere. Its deletion could arrive first, and a host that
        decides just then would see neither.
        """
        put_route(self.table.netlink, route_to(ticket.held.route))
        self.held[ticket.address] = ticket.held
        self._replaced[address] = ticket, trio.current_time() + settle_s

    def end(self, leases: Iterable[Lease]) -> None:
        """Withdraw the routes of leases that were released."""
        for lease in leases:
            if lease.ticket:
                self._ended.add(record_of(lease).ticket)
                if lease.at in self.leased and self.leased[lease.at].lease == lease.lease:
                    self._withdraw(lease.at)
                else:  # it was restored a moment ago, is being taken again, or another holder has the address
                    self.compare_soon()

    def expect_drop(self) -> None:
        self._may_end.update(self.leased)

    def note_failed_release(self, holder: str | None) -> None:
        """A request may have ended leases of a holder, or of anybody, and has not named them."""
        self._unanswered.update(at for at, lease in self.leased.items() if holder in (None, lease.id))
        self.compare_soon()

    def compare_soon(self) -> None:
        self._compare_s = 0.0

    async def close(self) -> None:
        """Refuse the requests that wait for the routes of others, and let those end that wait for the members.

        A comparison that is due removes the routes of dropped leases. The next process would take these for lost ones.
        """
        self._closing.set()
        with trio.move_on_after(2 * CHECK_S):  # the disk may hang
            while self._checks or len(self.held) > len(self.leased) or (self.leased and not self._compare_s):
                await trio.sleep(CHECK_S / 100)

    def _forget(self, address: int) -> Ticket | None:
        """Leave the routes of an address alone, and return its ticket."""
        if lease := self.leased.pop(address, None):
            self._unchecked.discard(lease.lease)
        self._conflicts.pop(address, None)
        self._refused.pop(address, None)
        self._may_end.discard(address)
        self._unanswered.discard(address)
        return self.held.pop(encoded(address), None)

    def _withdraw(self, address: int) -> None:
        if ticket := self._forget(address):
            self._ended.add(ticket.held)
            with going_on():
                self._delete_replaced(address)
                self.table.delete(address, ticket.route)

    def _delete_replaced(self, address: int) -> None:
        if replaced := self._replaced.pop(address, None):
            self.table.delete(replaced[0].route)

    def _has_stayed(self, record: Record) -> bool:
        return has_stayed(record, self._boot, self._failed)

    def _keep(self, lease: Lease, record: Record) -> None:
        """Go on with a lease from before the start. Its ticket stays the same, so this host is still the first one."""
        self.held[record.ticket.address], self.leased[lease.at] = record.ticket, lease

    def _restore_routes(self, addresses: Iterable[int], there: Collection[int] = ()) -> None:
        for address in addresses:
            for wanted in {address, self.held[encoded(address)].route}.difference(there):
                put_route(self.table.netlink, route_to(wanted))

    def _restore_lost(self, there: set[int]) -> None:
        """An operator frees such an address by deleting its route. If the ticket is gone, that was something else."""
        for address, ticket in self._lost.items():
            if ticket.route not in there and ticket not in self._ended and ticket.address not in self.held:
                for wanted in ticket.route, address:
                    put_route(self.table.netlink, route_to(wanted))
                    there.add(wanted)

    def _note_deleted(self, address: int, ticket: Ticket | None) -> None:
        is_ours = address in self.leased if ticket is None else self.held.get(ticket.address) == ticket
        if is_ours or address in self._lost or ticket in self._lost.values():
            self.compare_soon()


def recorded_again(lease: Lease, labels: Mapping[str, str] = NO_LABELS) -> RecordLease:
    """Return the request that stores a lease with other labels. A dry run needs none."""
    return RecordLease(lease.lease, lease.id, lease.at, lease.prefix_len, lease.class_, labels)


def record_of(lease: Lease) -> Record:
    return read_record(lease.at, lease.ticket)
