"""Configures the spare addresses of this host, tests them, and tells the core which are used (docs/spares.md)."""

from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import asynccontextmanager
from typing import NamedTuple, cast

import trio

from ringipam.api.leases import Allocate, AllocateBlock, Leases
from ringipam.errors import NotReadyError, RingIpamError
from ringipam.features.spares.requests import AddressesReport, KeepSpares, ShowSpares, SpareReport, SpareState
from ringipam.host import Host
from ringipam.host.upkeep import answer_to, going_on, logger, running
from ringipam.kernel import addresses as kernel
from ringipam.kernel.addresses import (
    Interface,
    Present,
    delete_address,
    keeps_tags,
    networks,
    put_address,
)
from ringipam.kernel.echo import find_problem
from ringipam.kernel.links import is_connected
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.sockets import NETLINK_SOCK_DIAG, processes_of, used_addresses
from ringipam.model.address import Cidr, Range, address_text
from ringipam.model.lease import (
    BLOCK,
    RESERVED,
    SPARE,
    SPARE_CLASS,
    STATE,
    Lease,
    LeaseFilter,
    is_configured_spare,
    spare_pool,
)
from ringipam.model.marks import BY_HAND
from ringipam.model.times import time_text
from ringipam.node.clock import next_round_s

KEEP_S = 0.5
"""How soon a server on a spare address is noticed."""
IDLE_S = 1.0
CONNECTED_S = 5.0
"""How soon a connection is noticed that has no server on the same address. To list them takes 3 ms."""
ASK_S = 10.0
"""How often the core is asked although nothing has changed, as it gives up what is too much."""
TEST_S = 2.0
"""How long the test service may take to answer."""
SEARCHED_S = 1.0
"""A search is repeated if the test succeeds later than this: the cable may have been out."""
LEASE_MS = 5_000
TRIES_MAX = 64
"""How many places are tested at the same time. Each needs sockets."""


@asynccontextmanager
async def open_host(host: Host) -> AsyncIterator[None]:
    async with running() as nursery:
        maintainer = SpareMaintainer(host, nursery)
        host.warn_by(maintainer.warnings)
        host.views[ShowSpares] = lambda _: maintainer.show()
        nursery.start_soon(maintainer.run if host.takes_addresses and keeps_tags() else maintainer.note_stranded)
        yield


class Spare(NamedTuple):
    """A spare address, or a block of them."""

    first: int
    size: int
    state: str
    pool: str

    @property
    def addresses(self) -> range:
        return range(self.first, self.first + self.size)


class SpareMaintainer:
    def __init__(self, host: Host, nursery: trio.Nursery) -> None:
        self._host = host
        self._announcements = host.announcements
        self._nursery = nursery
        self._plan = host.node.watch(
            lambda peer: (peer.planned.pools.special, peer.planned.pools.closed, peer.planned.plan.group)
        )
        self._sockets: Netlink
        self._places: dict[int, Spare] = {}
        """By first address."""
        self._reserved: set[int] = set()
        """The places that have not passed their test yet."""
        self._first: dict[int, int] = {}
        """Each address → the first one of its place."""
        self._watched: dict[int, int] = {}
        """Likewise, with the addresses that are down for now."""
        self._tests: Mapping[str, tuple[int, int]] = {}
        """Pool → the address and port that must answer."""
        self._confirmed: set[int] = set()
        self._foreign: dict[int, str] = {}
        """First address → the MAC address of another host that uses one of the place."""
        self._tries: dict[int, trio.CancelScope] = {}
        """The places that are being configured and tested."""
        self._left: list[int] = []
        """Addresses that this host should no longer have, but which sockets use."""
        self._problems: dict[int, str] = {}
        """First address → why it is not ready."""
        self._refused: dict[str, str] = {}
        """Pool → why this host gets no more addresses of it."""
        self._is_leasing = False
        self._limit = trio.CapacityLimiter(TRIES_MAX)
        self._present: list[Present] = []
        self._networks: list[tuple[Cidr, int]] = []
        self._there: set[Interface] = set()
        """The spare addresses that are configured."""
        self._look_s = self._ask_s = 0.0
        """When to look at all sockets again, and when to ask the core although nothing has changed."""
        self._used: frozenset[int] = frozenset()
        """The places that any socket used when all were looked at."""
        self._reported: object = None
        """What the core has heard last, if its answer has been carried out."""
        self._has_begun = False
        """The core has said which addresses this host has."""
        self._done_for: object = None
        """The places and the addresses of this host for which there is nothing to do."""
        self._has_stranded = False
        """This host has spare addresses from an earlier start, and can no longer look after them."""

    def warnings(self) -> list[str]:
        warnings = [
            f"{address_text(address)} is still used here, but not leased: stop that service" for address in self._left
        ]
        warnings += [f"no spare address of the pool {name}: {why}" for name, why in sorted(self._refused.items())]
        if self._has_stranded:
            warnings.append(
                "this host cannot remove its spare addresses, so it cannot leave: start it without --voter, and with"
                " the capabilities CAP_NET_ADMIN and CAP_NET_RAW"
            )
        return warnings + [
            f"the spare address {address_text(first)} is not ready: {why}" for first, why in self._problems.items()
        ]

    async def show(self) -> AddressesReport:
        """The spare addresses of this host, as in `ringipam addresses --json`."""
        first = self._watched
        try:
            with Netlink(NETLINK_SOCK_DIAG) as sockets:
                used = [use for use in used_addresses(sockets) if use.address in first]
        except OSError as error:
            raise NotReadyError(f"cannot tell which addresses are used: {error.strerror}") from None
        processes = await trio.to_thread.run_sync(processes_of, {use.inode for use in used})
        users: dict[int, set[str]] = {}
        for use in used:
            users.setdefault(first[use.address], set()).add(processes.get(use.inode, "a process"))
        answer = await answer_to(self._host.node, Leases(where=LeaseFilter(id=f"{SPARE}*")))
        return AddressesReport(
            [
                SpareReport(
                    address=str(lease.subnet if lease.class_ == BLOCK else lease.address),
                    pool=spare_pool(lease.id),
                    state=cast(SpareState, lease.state),
                    since=time_text(lease.state_since),
                    used_by=[*sorted(users.get(lease.at, ())), *_marks(lease)],
                    problem=self._problems.get(lease.at, ""),
                )
                for lease in answer.leases
                if lease.state
            ]
        )

    async def note_stranded(self) -> None:
        with going_on():
            answer = await answer_to(self._host.node, Leases(where=LeaseFilter(id=f"{SPARE}*")))
            self._has_stranded = any(map(is_configured_spare, answer.leases))

    async def run(self) -> None:
        """Keep the addresses until cancelled. They stay while the daemon is down, as services use them."""
        with Netlink(NETLINK_SOCK_DIAG) as self._sockets:
            while True:
                with going_on():
                    await self._keep()
                if self._watched:
                    await trio.sleep(KEEP_S)
                else:
                    is_busy = self._tests or self._there or self._reported is None
                    await self._plan.wait(next_round_s(IDLE_S) if is_busy else self._host.node.next_round_s(ASK_S))

    async def _keep(self) -> None:
        """Report what became of the places, and make the kernel agree with the answer."""
        if self._plan.take():
            self._reported = None
        if (there := self._host.table.read()) is not self._present:
            self._networks = networks(there)
            self._present = there
            self._there = {present.interface for present in self._present if present.tag == kernel.SPARE}
        self._announcements.check_links()
        now = trio.current_time()
        used = self._look(now)
        known = used if self._has_begun else None  # at first, no address is known
        seen = frozenset(self._confirmed), known, dict(self._foreign)
        observed = self._present, *seen, self._host.node.in_conflict
        if observed == self._reported and now < self._ask_s:
            return
        self._ask_s = next_round_s(ASK_S)
        configured = frozenset(interface.address for interface in self._there)
        answer = await answer_to(self._host.node, KeepSpares(configured, *seen))
        state = answer.places, answer.claimed, answer.down, self._present
        self._reported = observed if state == self._done_for else None
        self._tests = answer.tests
        if state != self._done_for:
            self._set_places([Spare(*place) for place in answer.places])
            self._watch(answer.down)
            is_done = self._configure([*answer.claimed, *(at for span in answer.down for at in range(*span))])
            self._has_begun = True
            self._done_for = state if is_done else None
        if answer.wanted and not self._is_leasing:
            self._is_leasing = True
            self._nursery.start_soon(self._lease, answer.wanted)
        elif not answer.wanted:
            self._refused.clear()

    def _look(self, now: float) -> frozenset[int]:
        """Return the places that sockets use. Connections are looked for less often."""
        if not self._watched:
            return frozenset()
        is_due = now >= self._look_s
        firsts = {self._watched.get(use.address) for use in used_addresses(self._sockets, connections=is_due)}
        used = frozenset(first for first in firsts if first is not None) - self._reserved  # their test uses these
        if is_due:
            self._look_s, self._used = now + CONNECTED_S, used
        return used | self._used

    def _set_places(self, places: Iterable[Spare]) -> None:
        there = {interface.address for interface in self._there}
        former = {address: first for address, first in self._first.items() if address in there}
        self._places = {place.first: place for place in places}
        self._first = former | {at: first for first, place in self._places.items() for at in place.addresses}
        self._reserved = {first for first, place in self._places.items() if place.state == RESERVED}
        self._confirmed &= self._reserved
        self._foreign = {first: mac for first, mac in self._foreign.items() if first in self._reserved}
        self._problems = {first: why for first, why in self._problems.items() if first in self._places}
        for first in self._tries.keys() - self._places.keys():
            self._tries.pop(first).cancel()

    def _watch(self, down: Iterable[Range]) -> None:
        watched = {at: span.start for span in down for at in range(*span)} | self._first
        if watched.keys() - self._watched.keys():
            self._look_s = 0.0  # a restored lease is given up unless the next report names it
        self._watched = watched

    def _configure(self, leased: Iterable[int]) -> bool:
        """Remove what belongs to no place or other lease, announce what is there, and begin to add the rest.

        Returns False if an address has to stay for now, as a service uses it, or it may be another daemon's.
        """
        belong = {address for place in self._places.values() for address in place.addresses} | {*leased}
        ended = [interface for interface in self._there if interface.address not in belong]
        is_shared = bool(ended) and not self._host.presence.is_alone()
        if is_shared:
            ended = [interface for interface in ended if interface.address in self._first]
        used = {use.address for use in used_addresses(self._sockets)} if ended else set()
        self._left = sorted(
            interface.address for interface in ended if interface.address in used
        )  # else a service would lose it
        for interface in ended:
            if interface.address not in used:
                self._announcements.remove(interface)
                delete_address(self._host.table.netlink, *interface)
        for first, place in self._places.items():
            wanted = self._interfaces(place)
            is_new = first in self._reserved and first not in self._confirmed and first not in self._foreign
            if is_new or not wanted or not self._there.issuperset(wanted):
                if first not in self._tries:
                    self._tries[first] = trio.CancelScope()
                    self._nursery.start_soon(self._try, place)
            else:
                for interface in wanted:
                    self._announcements.put(interface)
        return not (self._left or is_shared)

    def _interfaces(self, place: Spare) -> list[Interface]:
        """Return the addresses of a place with their device, or none if this host is not on their network."""
        for network, device in self._networks:
            if place.first in network.range:
                return [Interface(device, at, network.bits) for at in place.addresses if at in network.issuable]
        return []

    async def _try(self, place: Spare) -> None:
        """Configure a place that nobody else on the network uses, and test a new one, until the core gives it up."""
        scope, is_done = self._tries[place.first], False
        with scope:
            while not is_done:
                async with self._limit:
                    is_done = await self._bring_up(place)
                if not is_done:
                    await trio.sleep(IDLE_S)
        if self._tries.get(place.first) is scope:
            del self._tries[place.first]

    async def _bring_up(self, place: Spare) -> bool:
        """Return whether the place is ready, or belongs to something else."""
        wanted = self._interfaces(place)
        if not wanted:
            return self._note(place, f"this host has no address in the network of the pool {place.pool}")
        missing = [interface for interface in wanted if interface not in self._there]
        problem = ""
        owner = ""
        began_s = trio.current_time()
        try:
            if missing and not is_connected(self._host.table.netlink, missing[0].device):  # nobody could object
                return self._note(place, "its interface has no carrier")
            owner = await self._put(wanted, missing)
            if not owner and place.state == RESERVED and place.pool in self._tests:
                problem = await self._test(wanted, *self._tests[place.pool])
                if not problem and (not missing or trio.current_time() > began_s + SEARCHED_S):
                    for interface in wanted:  # else a second card of this host would answer
                        delete_address(self._host.table.netlink, *interface)
                        self._announcements.remove(interface)
                    owner = await self._put(wanted, wanted)
        except OSError as error:
            problem = f"the kernel refuses it: {error.strerror}"
        if owner:
            logger.warning("%s is also used by %s, so it is left alone", address_text(place.first), owner)
            if place.state == RESERVED:
                self._foreign[place.first] = owner
            return self._note(place, f"it is used by {owner}") or place.state == RESERVED
        return self._note(place, problem)

    async def _put(self, wanted: list[Interface], missing: list[Interface]) -> str:
        """Add the missing addresses of a place and announce all, or return who else has one."""
        if missing and (owner := await self._find_owner(missing)):
            return owner
        for interface in missing:
            put_address(self._host.table.netlink, *interface, kernel.FOREVER, self._present, kernel.SPARE)
        for interface in wanted:
            self._announcements.put(interface)
        return ""

    async def _find_owner(self, missing: list[Interface]) -> str:
        """Return who else has one of these addresses, or ""."""
        addresses = {interface.address for interface in missing}
        if any(present.interface.address in addresses for present in self._present if present.tag != kernel.SPARE):
            return "this host itself"
        owners = await self._announcements.find_others(missing[0].device, addresses)
        return next(iter(owners.values()), "")

    def _note(self, place: Spare, problem: str) -> bool:
        """Note why a place is not ready, or that it is. Returns whether it is."""
        if problem:
            self._problems[place.first] = problem
            return False
        self._problems.pop(place.first, None)
        if place.state == RESERVED:
            self._confirmed.add(place.first)
        return True

    async def _test(self, wanted: Iterable[Interface], target: int, port: int) -> str:
        """Return why one of the addresses has no connection in both directions, or ""."""
        problems: list[str] = []

        async def test(address: int) -> None:
            problems.append(await find_problem(address, target, port, TEST_S))

        async with trio.open_nursery() as nursery:
            for interface in wanted:
                nursery.start_soon(test, interface.address)
        return max(problems)

    async def _lease(self, wanted: Iterable[tuple[str, str, int]]) -> None:
        """Lease further addresses, which are reserved at first."""
        labels = {STATE: RESERVED}
        refused: dict[str, str] = {}
        for holder, pool, block in wanted:
            if pool in refused:
                continue
            try:
                if block:
                    await self._host.node.ask(AllocateBlock(holder, block, None, LEASE_MS, labels, pool))
                else:
                    await self._host.node.ask(Allocate(holder, None, LEASE_MS, SPARE_CLASS, labels, pool=pool))
                self._reported = None  # the core has a new place, whose time for the test is running
            except RingIpamError as error:
                refused[pool] = error.message
        self._refused = refused
        self._is_leasing = False


def _marks(lease: Lease) -> list[str]:
    """Return who uses a spare address without a socket on this host."""
    marks = []
    if lease.marked:
        marks.append(BY_HAND)
    if lease.foreign:
        marks.append(lease.foreign)
    return marks
