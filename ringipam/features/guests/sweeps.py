"""Deletes the tracked connections of released addresses, of guests, CNI and Docker. unswept.py says which, and when.

One loop does all sweeps, in a worker thread. Docker deletes only the connections that were translated to a container,
and leaves those that it has masqueraded.
"""

import errno
import os
from collections.abc import Collection, Coroutine, Iterable
from contextlib import suppress
from typing import Any

import trio

from ringipam.api.leases import Allocate, AllocateAll, AllocateBlock, ClaimAddress, leased_in
from ringipam.api.request import Answer, Verb
from ringipam.core.peer import Peer
from ringipam.features.guests.unswept import Unswept
from ringipam.host import Host
from ringipam.host.upkeep import logger
from ringipam.kernel import conntrack
from ringipam.kernel.routes import may_change_routes
from ringipam.kernel.workers import in_worker
from ringipam.model.address import Range, family_of
from ringipam.model.lease import CONTAINER, MACHINE, STATIC, USER, Lease
from ringipam.server.routes import Asker

LEASING = frozenset((Allocate, AllocateAll, AllocateBlock, ClaimAddress))


class Sweeper:
    def __init__(self, host: Host, linked: Iterable[str]) -> None:
        self._node = host.node
        self._forwards = host.config.routes != "off"
        self._has_right = may_change_routes()
        self._unswept = Unswept()
        self._guests = set(linked)
        """The numbers of the leases that have had a link."""
        self._tracked: set[int] = set()
        """The addresses of leases that had connections at the start. Their guests may have ended before it."""
        self._ended: list[Lease] | None = None
        """During a scan, the leases that have ended. It may miss their last connections."""
        self._problem = ""
        self._is_idle = True
        self._is_stopped = False
        self._passed = trio.Event()
        self._news = host.node.watch(lambda peer: (peer.state.ranges.all, peer.state.possession.ring_changes))
        host.node.on_lease_ended.append(self.note_ended)
        host.warn_by(lambda: [self._problem] if self._problem else [])
        host.before_stop.append(self._sweep_all)

    # ── holders come and go ──────────────────────────────────────────────────────────────────────

    def note_ended(self, lease: Lease) -> None:
        if lease.number in self._guests or _is_of_runtime(lease) or self._may_have_been_linked(lease):
            self._tracked.discard(lease.at)
            self._guests.discard(lease.number)
            self._unswept.note_release(lease.at, trio.current_time())
            if self._is_idle:  # otherwise an earlier release has set the time of the next sweep
                self._is_idle = False
                self._news.wake()
        else:
            self._unswept.note_other_release(lease.span)
            if self._ended is not None:
                self._ended.append(lease)

    def _may_have_been_linked(self, lease: Lease) -> bool:
        return lease.at in self._tracked and not lease.via and lease.class_ in (CONTAINER, STATIC, USER, MACHINE)

    async def before_use(self, leases: Iterable[Lease], *, may_run: bool) -> None:
        """Return once the holders may have their leases. `may_run`: they may be using the addresses already."""
        needed: set[int] = set()
        for lease in leases:
            if may_run and _is_of_runtime(lease):  # a container has kept its address after a release
                self._unswept.spare(lease.at)
            else:
                needed |= self._unswept.needed_for(lease.span, is_wired=_is_of_runtime(lease))
        if needed:
            await self._wait_for(needed)

    async def before_link(self, leases: Collection[Lease]) -> None:
        """Return once a guest may get these addresses. One that has them already keeps its connections."""
        needed: set[int] = set()
        for lease in leases:
            if lease.number not in self._guests:
                needed |= self._unswept.needed_for(lease.span, is_wired=True)
        if needed:
            await self._wait_for(needed)
        self._guests.update(lease.number for lease in leases)

    async def _wait_for(self, addresses: Collection[int]) -> None:
        """This cannot be cancelled, as a caller must learn of a lease that exists (safety.md S18)."""
        self._unswept.hurry(addresses)
        self._news.wake()
        with trio.CancelScope(shield=True):
            while self._unswept.is_urgent(addresses) and not self._is_stopped:
                await self._passed.wait()

    async def _sweep_all(self) -> None:
        await self._wait_for(self._unswept.released())

    # ── the loop ─────────────────────────────────────────────────────────────────────────────────

    async def keep(self) -> None:
        """Scan and sweep, until cancelled."""
        try:
            while True:
                self._news.take()
                await self._scan()
                self._unswept.hurry(self._node.read(self._given_away) or [])
                await self._sweep()
                self._passed.set()
                self._passed = trio.Event()
                self._is_idle = not self._unswept.released()
                await self._news.wait(self._unswept.next_sweep_s())
        finally:
            self._is_stopped = True
            self._passed.set()

    async def _scan(self) -> None:
        ranges = self._unswept.next_scan(whole.range for whole in self._node.ranges)
        if not ranges:
            return
        self._ended = []
        tracked: set[int] | None = set()
        if self._has_right:
            tracked = None
            with suppress(OSError):  # the addresses stay doubtful, and their sweep reports the error
                tracked = await in_worker(_tracked_in, ranges, abandon_on_cancel=True)
        if tracked is not None:
            self._unswept.note_scan(ranges, tracked)
            if self._forwards:
                self._node.read(lambda peer: self._note_left_over(peer, tracked))
        for lease in self._ended:
            self._unswept.note_other_release(lease.span)
        self._ended = None

    def _note_left_over(self, peer: Peer, tracked: Iterable[int]) -> None:
        table = peer.state.table
        for address in tracked:
            span = Range(address, address + 1)
            if peer.state.holders.held_at(*span):
                self._tracked.add(address)
            elif table.space.count(*span) and table.without_strangers([span]):
                is_resting = any(not rest.strict for rest in table.space.resting(*span))
                self._unswept.note_left_over(address, trio.current_time(), is_resting=is_resting)

    def _given_away(self, peer: Peer) -> list[int]:
        """This host would forward a stream to the next holder on another host, which does not wait for our sweep."""
        owners = {address: peer.state.possession.ring.at(address).owner for address in self._unswept.due}
        return [address for address, owner in owners.items() if owner and owner != peer.state.me]

    async def _sweep(self) -> None:
        begun_s = trio.current_time()
        addresses = self._unswept.next_sweep(begun_s)
        if not addresses:
            return
        problem = ""
        try:
            if not self._has_right:
                raise PermissionError(errno.EPERM, os.strerror(errno.EPERM))
            await in_worker(conntrack.delete_connections_of, addresses, abandon_on_cancel=True)
        except OSError as error:
            problem = _problem_text(error)
        if problem and problem != self._problem:
            logger.warning("%s", problem)
        self._problem = problem
        self._unswept.note_sweep(addresses, begun_s, has_failed=bool(problem))


class SweptAsker:
    """Stands in front of the node, and holds back the answers with addresses that are not swept yet."""

    def __init__(self, asker: Asker, sweeper: Sweeper) -> None:
        self._asker = asker
        self._sweeper = sweeper

    def ask(self, verb: Verb) -> Coroutine[Any, Any, Answer]:
        """This is no coroutine itself, so that all other requests cost only a call."""
        return self._lease(verb) if type(verb) in LEASING else self._asker.ask(verb)

    async def _lease(self, verb: Verb) -> Answer:
        answer = await self._asker.ask(verb)
        may_run = isinstance(verb, ClaimAddress) and not verb.is_new
        await self._sweeper.before_use((leased.lease for leased in leased_in(answer)), may_run=may_run)
        return answer


def _is_of_runtime(lease: Lease) -> bool:
    return lease.via in ("cni", "docker") and lease.class_ == CONTAINER


def _tracked_in(ranges: Collection[Range]) -> set[int]:
    def is_inside(address: int) -> bool:
        return any(address in span for span in ranges)

    families = {family_of(span.start) for span in ranges}
    return set().union(*(conntrack.tracked_addresses(family, is_inside) for family in families))


def _problem_text(error: OSError) -> str:
    advice = "give the daemon the capability CAP_NET_ADMIN"
    if not isinstance(error, PermissionError):
        advice = "load the kernel's module nf_conntrack_netlink"
    return (
        "cannot delete the tracked connections of released addresses, so a new container may get packets for the"
        f" last one ({error.strerror}): {advice}"
    )
