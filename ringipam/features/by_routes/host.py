"""Answers requests for addresses that are unique by routes, in front of the node (docs/edge.md).

The kernel's routing table says what is taken. The core decides which of two hosts may keep an address
(core/holders/kinds/routed.py), and `holdings` keeps the leases and routes of this host in agreement.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial

import trio
from msgspec.structs import replace

from ringipam.api.cluster import Apply, Leave, Rejoin
from ringipam.api.defaults import ShowPreferred
from ringipam.api.host import CheckGateway, UnverifiedError
from ringipam.api.leases import (
    AllLeased,
    Allocate,
    AllocateAll,
    AllocateBlock,
    ClaimAddress,
    Leased,
    LeaseList,
    Leases,
    Reconcile,
    Release,
)
from ringipam.api.request import Answer, Verb
from ringipam.api.views import ExplanationReport, Why
from ringipam.core.holders.kinds.routed import may_take_back, why_not_claim
from ringipam.core.leases.repeated import asked_again
from ringipam.core.ring.intervals import difference
from ringipam.errors import (
    InUseError,
    NoSpaceError,
    NotFoundError,
    OutOfRangeError,
    RequestError,
    RequestTimeoutError,
    RingIpamError,
    StoreError,
)
from ringipam.features.by_routes.choices import Scope, Single, source_of
from ringipam.features.by_routes.holdings import Holdings
from ringipam.features.by_routes.publisher import CHECK_S, recorded_again
from ringipam.features.by_routes.requests import ContestedError, LeaseChecked, RecordLease, is_on_container
from ringipam.features.by_routes.table import is_routed, routed
from ringipam.host import Host
from ringipam.host.keyedlock import KeyedLock
from ringipam.host.upkeep import PlanReader, answer_to, running
from ringipam.kernel.routes import may_change_routes
from ringipam.kernel.workers import in_worker
from ringipam.model.address import Range
from ringipam.model.counts import count_text
from ringipam.model.lease import STATIC, TICKET, Lease, lasting_class
from ringipam.model.plan import TRIES_PER_REQUEST, Plan, Pool
from ringipam.model.tickets import encoded
from ringipam.node.boot_id import BOOT_ID
from ringipam.server.questions import leases_of, planned_pools, ranges
from ringipam.server.routes import Asker

SEARCH_S = 3.0
"""How long a request waits at most while the network is asked whether a device has an address."""
NO_RIGHT = "this daemon may not change routes, so it has no addresses that are unique by routes: start it as root"


@asynccontextmanager
async def open_host(host: Host) -> AsyncIterator[None]:
    holdings = Holdings(host.asker, BOOT_ID.read_text().partition("-")[0], is_able=may_change_routes())
    node = host.node

    def excluded() -> Sequence[Range]:
        return node.read(lambda peer: peer.state.pools.foreign.excluded) or node.config.excluded

    host.asker = ByRoutesAsker(host.asker, holdings, partial(node.may_have_pool, "routes"), excluded)
    holdings.on_unexplained = host.surroundings.keep
    holdings.recoveries = lambda: host.node.recoveries
    holdings.is_alone = host.presence.is_alone
    host.warn_by(holdings.warnings)
    host.published_routes.append(partial(holdings.shown, host.config.name))
    host.before_stop.append(holdings.close)
    async with running(holdings.run):
        yield


def _nothing_excluded() -> Sequence[Range]:
    return ()


class ByRoutesAsker:
    """Answers requests for such addresses, and passes all others on to the node."""

    def __init__(
        self,
        asker: Asker,
        holdings: Holdings,
        may_have_pools: Callable[[], bool] = lambda: True,
        excluded: Callable[[], Sequence[Range]] = _nothing_excluded,
    ) -> None:
        self.holdings = holdings
        self._excluded = excluded
        self._may_have_pools = may_have_pools
        self._asker = asker
        self._locks = KeyedLock()
        self._reader = PlanReader(asker)
        self._plan = Plan()
        self._pools: dict[str, Pool] = {}
        self._virtual: dict[int, str] = {}

    async def ask(self, verb: Verb) -> Answer:
        match verb:
            case Allocate() | ClaimAddress():
                return await self._lease(verb)
            case AllocateAll():
                if sources := {
                    index: scope
                    for index, request in enumerate(verb.requests)
                    if (scope := await self._source(request))
                }:
                    return AllLeased(await self._lease_all(verb.requests, sources, verb.timeout_ms))
            case Leases() | ShowPreferred():  # these are frequent, and no case below is for them
                pass
            case Why():
                return await _with_routes(await answer_to(self._asker, verb), verb.address)
            case Apply() if verb.plan.group:
                taken = await in_worker(routed, _virtual(verb.plan))  # a table can be large
                verb = replace(verb, routed=taken)
            case CheckGateway(is_taken=False) if self.holdings.is_able:
                verb = replace(verb, has_ticket=encoded(verb.address) in self.holdings.table.numbers())
            case AllocateBlock(pool=pool) if pool and pool in await self._planned():
                raise RequestError(f"the pool {pool} has no blocks, as its addresses are unique by routes")
            case Release() | Reconcile(dry_run=False):
                return await self._end(verb)
            case Leave(drop_leases=True) | Rejoin(drop_leases=True, dry_run=False):
                self.holdings.expect_drop()
            case _:
                pass
        answer = await self._asker.ask(verb)
        if isinstance(verb, Leave | Rejoin):
            self.holdings.compare_soon()  # leases may have been dropped
        return answer

    async def _lease(self, verb: Single) -> Answer:
        if (source := await self._source(verb)) is None:
            try:
                return await self._asker.ask(verb)
            except OutOfRangeError:  # the node may have learned of the pool while the request waited there
                if (source := await self._source(verb)) is None:
                    raise
        return (await self._lease_all((verb,), {0: source}, verb.timeout_ms))[0]

    async def _end(self, verb: Release | Reconcile) -> Answer:
        try:
            answer = await self._asker.ask(verb)
        except StoreError, trio.Cancelled:  # it may be stored all the same
            self.holdings.note_failed_release(verb.id if isinstance(verb, Release) else None)
            raise
        assert isinstance(answer, LeaseList)
        self.holdings.end(answer.leases)
        return answer

    async def _planned(self) -> dict[str, Pool]:
        """Return the pools whose addresses are unique by routes."""
        if (plan := await self._reader.read()) is not self._plan:
            self._virtual = _virtual(plan)
            self._plan = plan
            self._pools = {name: pool for name, pool in plan.pool.items() if pool.unique_by == "routes"}
        return self._pools

    async def _source(self, verb: Single) -> Scope | None:
        """Return where the address comes from, or None if the ring decides."""
        is_named = not isinstance(verb, Allocate) or verb.pool
        if not verb.settle_ms and not (is_named and self._may_have_pools()):
            return None  # the most frequent requests need no plan
        if isinstance(verb, Allocate) and verb.pool in await self._planned():
            await planned_pools(self._asker, verb.timeout_ms)  # it may have changed before the start
        return source_of(verb, await self._planned(), self._excluded())

    async def _lease_all(
        self, requests: Sequence[Single], sources: Mapping[int, Scope], timeout_ms: int
    ) -> tuple[Leased, ...]:
        """Lease all addresses, or none. The requests with a source have one holder. The ring answers the others."""
        since_s = trio.current_time()
        attempt = partial(self._try_all, requests, sources, timeout_ms, since_s)
        while trio.current_time() + CHECK_S < since_s + timeout_ms / 1000:
            with suppress(UnverifiedError):
                return await attempt()
            await trio.sleep(CHECK_S)
        return await attempt()

    async def _try_all(
        self, requests: Sequence[Single], sources: Mapping[int, Scope], timeout_ms: int, since_s: float
    ) -> tuple[Leased, ...]:
        for index, source in sources.items():
            await self._check_request(requests[index], source)
        await self.holdings.wait_until_known(since_s + min(requests[index].timeout_ms for index in sources) / 1000)
        leased: dict[int, Leased] = {}
        replaced: list[Lease] = []

        async def lease(index: int) -> None:
            kept, old = await self._existing(requests[index], sources[index])
            leased[index] = kept or await self._new(requests[index], sources[index], since_s)
            replaced.extend(old)

        async with self._locks.of(requests[min(sources)].id):
            try:
                await _side_by_side([partial(lease, index) for index in sources])
                if rest := {index: request for index, request in enumerate(requests) if index not in sources}:
                    answer = await self._asker.ask(AllocateAll(tuple(rest.values()), timeout_ms))
                    assert isinstance(answer, AllLeased)
                    leased.update(zip(rest, answer.leased, strict=True))
            except BaseException:
                with trio.CancelScope(shield=True):
                    await self._give_up(*(done.lease for done in leased.values() if done.new))
                raise
            await self._give_up(*replaced)
        return tuple(leased[index] for index in sorted(leased))

    async def _check_request(self, verb: Single, source: Scope) -> None:
        if not self.holdings.is_able:
            raise RequestError(NO_RIGHT)
        if lasting_class(verb.id):
            raise RequestError(f"{verb.id} can have no address that is unique by routes: only containers can")
        managed = await ranges(self._asker) if verb.settle_ms else ()  # pools were checked when the plan was applied
        if any(cidr.range.intersect(source.subnet.range) for cidr in managed):
            raise OutOfRangeError(f"{source.subnet} overlaps the ranges of the ring: it cannot be unique by routes")

    async def _asked_again(self, verb: Single, source: Scope) -> list[Lease]:
        """Return the leases by routes that a request asks for again."""
        return [
            lease
            for lease in await leases_of(self._asker, verb.id)
            if lease.ticket and any(lease.at in part for part in source.accepted)
            if all(lease.labels.get(key) == verb.labels.get(key) for key in verb.same)
        ]

    async def _existing(self, verb: Single, source: Scope) -> tuple[Leased | None, list[Lease]]:
        """Return the lease that a request gets again, if any, and those that its answer replaces.

        Somebody else has their addresses too. They stay until the answer, as they show that.
        """
        replaced: list[Lease] = []
        for lease in await self._asked_again(verb, source):
            try:
                if kept := await self.holdings.kept(lease):
                    return await self._relabel(kept, verb), replaced
            except ContestedError:
                raise
            except InUseError:
                if isinstance(verb, Allocate):
                    replaced.append(lease)
                    continue
                if not verb.is_new or lease.class_ == STATIC:
                    raise
            await self._give_up(lease)
        return None, replaced

    async def _give_up(self, *leases: Lease) -> None:
        """Release leases that nobody is to use."""
        for lease in leases:
            with suppress(RingIpamError):
                await self.ask(Release(lease.id, lease=lease.lease))

    async def _relabel(self, lease: Lease, verb: Single) -> Leased | None:
        """Tell the node that a lease was asked for again, and what that changes. Returns None if it has ended."""
        wanted = asked_again(lease, verb)
        try:
            answer = await answer_to(self._asker, recorded_again(wanted, {**wanted.labels, TICKET: lease.ticket}))
            assert isinstance(answer, Leased)
        except NotFoundError:
            return None
        if not self.holdings.has(lease):
            return None
        self.holdings.note_granted_again(answer.lease)
        return answer

    async def _new(self, verb: Single, source: Scope, since_s: float) -> Leased:
        """Publish an address, wait for the routes of others, and store the lease if this host may keep it."""
        if isinstance(verb, ClaimAddress) and (group := self._virtual.get(verb.address)):
            raise why_not_claim(verb.address, group=group)
        tries = 0
        while not tries or trio.current_time() < since_s + await self._timeout_s(verb, source):
            tries += 1
            address = self._pick(verb, source)
            if address is None:
                self.holdings.table.forget()
                address = self._pick(verb, source)
            if address is None and isinstance(verb, ClaimAddress):
                raise why_not_claim(verb.address, is_lost=verb.address in self.holdings.unexplained)
            if address is None:
                raise NoSpaceError(
                    f"no free address in {source.subnet}: routes lead to all of them, or others use them"
                )
            wanted = RecordLease("", verb.id, address, source.subnet.prefix_len, verb.class_, verb.labels)
            if isinstance(verb, ClaimAddress):
                wanted = replace(wanted, is_named=True, is_new=verb.is_new)
            only = [Range(address, address + 1)]
            try:
                await self._check_strangers(wanted)
                # Meanwhile, another request or host may have chosen the address.
                is_free = self._pick(verb, source._replace(parts=only)) is not None
                if is_free and (leased := await self.holdings.take(wanted, source.settle_s)):
                    return leased
            except InUseError:
                if isinstance(verb, ClaimAddress):
                    raise
                source = source._replace(parts=difference(source.parts, only))
        raise RequestTimeoutError(
            f"other hosts took {count_text(tries, 'address')} of {source.subnet} at the same moment"
        )

    async def _timeout_s(self, verb: Single, source: Scope) -> float:
        """The caller has left time for further tries, but does not know that a pool waits longer."""
        now = source_of(verb, await self._planned()) or source  # the plan may be new
        longer_s = 0.0
        if verb.settle_ms:
            longer_s = now.settle_s - verb.settle_ms / 1000
        return verb.timeout_ms / 1000 + TRIES_PER_REQUEST * longer_s

    def _pick(self, verb: Single, source: Scope) -> int | None:
        """A route to a container that has the address already, such as the one of `ptp`, is no other user."""
        table, held = self.holdings.table, self.holdings.held
        address = table.pick(source, held, self._virtual)
        if address is None and isinstance(verb, ClaimAddress) and is_on_container(verb):
            only_here = partial(table.leads_only_here, verb.address, source.subnet.prefix_len)
            if may_take_back(verb.address, held, table.numbers(), only_here):
                return verb.address
        return address

    async def _check_strangers(self, wanted: RecordLease) -> None:
        """Raise InUseError if something uses an address. That comes first, as our route would cut it off."""
        due_s = trio.current_time() + SEARCH_S
        while await self._asker.ask(replace(wanted, dry_run=True)) == LeaseChecked(is_searching=True):
            if trio.current_time() >= due_s:  # go on without the search, but not without asking the members
                await self._asker.ask(replace(wanted, dry_run=True, is_new=False))
                return
            await trio.sleep(SEARCH_S / 100)


async def _with_routes(report: ExplanationReport, address: int) -> ExplanationReport:
    """Add to an answer of `why` that a route leads to just this address, as to a container of a host without a ring."""
    is_known = report.range is not None or report.leases or report.used_by
    if is_known or not await in_worker(is_routed, address):
        return report
    return replace(report, used_by="whatever its route leads to", free="it is not issued while a route leads there")


async def _side_by_side(tasks: Iterable[Callable[[], Awaitable[None]]]) -> None:
    """Run tasks at the same time. The first error ends the others, and is raised."""
    errors: list[Exception] = []

    async def run(task: Callable[[], Awaitable[None]]) -> None:
        try:
            await task()
        except (RingIpamError, OSError) as error:
            errors.append(error)
            nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        for task in tasks:
            nursery.start_soon(run, task)
    if errors:
        raise errors[0]


def _virtual(plan: Plan) -> dict[int, str]:
    """Return the virtual addresses of a plan, and their groups."""
    return {address: name for name, group in plan.group.items() for address, _, _ in group.placed}
