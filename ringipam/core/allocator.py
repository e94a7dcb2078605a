"""Allocates, claims and releases addresses. Requests that need a ring or more space wait here."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from ringipam.address import Cidr, Range, address_text, enclosing, parse_address, to_address
from ringipam.core.confirmations import NO_COPIES
from ringipam.core.demand import Demand
from ringipam.core.dhcp import Dhcp
from ringipam.core.election import Election
from ringipam.core.lasting import Lasting
from ringipam.core.leases import matches, no_such_lease
from ringipam.core.obstacles import LEAVING, Obstacles, holders_text
from ringipam.core.part import Part, Verbs
from ringipam.core.reconcile import orphaned
from ringipam.core.search import Searches, Waiter
from ringipam.core.settings import NEVER, name_of
from ringipam.core.state import State
from ringipam.errors import (
    FencedError,
    InUseError,
    NoSpaceError,
    NotFoundError,
    NotReadyError,
    OutOfRangeError,
    RequestError,
    RequestTimeoutError,
    RingIpamError,
)
from ringipam.lease import (
    ACTIVE,
    BLOCK,
    DEVICE,
    ENDING,
    FOREIGN,
    GATEWAY,
    LAST_USE,
    LASTING,
    MAC_LABEL,
    NO_LABELS,
    STANDBY,
    STATE,
    STATIC,
    USED_BY,
    VIA,
    WITHHELD,
    Lease,
    as_claimed,
    is_device,
    lasting_class,
    machine_of,
    network,
    spare_pool,
)
from ringipam.messages import Denial, Standing
from ringipam.plan import Pool, pool_named
from ringipam.ring.intervals import difference
from ringipam.verbs import (
    AllLeased,
    Allocate,
    AllocateAll,
    AllocateBlock,
    ClaimAddress,
    Leased,
    LeaseList,
    Prime,
    Reconcile,
    RecordLease,
    Release,
    Source,
)

ANONYMOUS = "_"
"""Weave's id for a container without one. The id of its lease is then the address. No later request gets the same
lease, as nobody can tell whether it is for the same container."""

OURS_ONLY = (MAC_LABEL, WITHHELD, LAST_USE, ENDING)
"""Labels of lasting leases that users cannot set."""
RELINK_MS = 3_000
"""How long a request waits for the link to an unreachable owner to return, before it fails for lack of space."""
QUARANTINE_CHECK_MS = 1_000
"""The minimum time between two checks for ended rests, so that one commit covers many addresses."""

Request = Allocate | AllocateBlock | ClaimAddress | AllocateAll | Prime
SingleRequest = Allocate | AllocateBlock | ClaimAddress
"""A request for one address or block."""


class _Found(NamedTuple):
    """An address or block that can be leased now."""

    address: int
    subnet: Cidr
    issuable: Range | None = None
    """For an allocation: the range that it was chosen from."""


@dataclass(slots=True)
class _Item:
    """One address or block of a request."""

    verb: SingleRequest
    sources: tuple[Source, ...] = ()
    """Where it may come from; empty until the cluster's ranges are known."""
    ranges: tuple[Cidr, ...] = ()
    """The cluster's ranges when `sources` was set."""
    pools: Mapping[str, Pool] = field(default_factory=dict)
    """The pools at that time."""
    source_index: int = 0
    """The source that other hosts are asked for."""
    blocks: list[Range] | None = None
    """Blocks of other hosts to ask for. The last one is asked for first."""
    waiter: Waiter | None = None


@dataclass(slots=True)
class _Pending:
    """A request without an answer."""

    verb: Request
    items: tuple[_Item, ...]
    due_ms: int
    relink_until_ms: int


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
        dhcp: Dhcp,
    ) -> None:
        super().__init__(state)
        self._dhcp = dhcp
        self._lasting = lasting
        self._unconfirmed: set[int] = set()
        """Requests for lasting leases that wait for other hosts to confirm them."""
        self._election = election
        self._searches = searches
        self._demand = demand
        self._obstacles = obstacles
        self._requests: dict[int, _Pending] = {}
        self._quarantine_due_ms = 0

    def verbs(self) -> Verbs:
        return {
            Allocate: self.ask,
            AllocateAll: self.ask,
            AllocateBlock: self.ask,
            ClaimAddress: self.ask,
            RecordLease: self.record,
            Prime: self.ask,
            Release: self.release,
            Reconcile: self.reconcile,
        }

    # ── requests ─────────────────────────────────────────────────────────────────────────────────

    def ask(self, request: int, verb: Request) -> None:
        match verb:
            case Prime():
                items: tuple[_Item, ...] = ()
            case AllocateAll():
                items = tuple(map(_Item, verb.requests))
                if any(lasting_class(item.verb.id) for item in items):
                    raise RequestError("a user or machine gets one address per request: send one request per subnet")
            case _:
                items = (_Item(verb),)
        for item in items:
            self._set_sources(item)
        pending = _Pending(verb, items, self.effects.now + verb.timeout_ms, self.effects.now + RELINK_MS)
        self._requests[request] = pending
        self._attempt(request, pending)
        if not self.possession.cluster:
            self._election.need()

    def _set_sources(self, item: _Item) -> None:
        """Set the sources of an item. Raise an error if no address could ever fit."""
        verb = item.verb
        if _is_address(verb.id):
            raise RequestError(f"the id {verb.id} is an IP address: use the container's id, or `_` if it has none")
        if lasting_class(verb.id) and not self.settings.copies:
            raise RequestError(NO_COPIES)
        if mac := self.shared.mac_of(verb.id):
            self._dhcp.check_mac(machine_of(verb.id), mac)
        item.sources, item.ranges, item.pools = (), (), self.pools.all
        if not self.ranges.all:  # not known until this host has joined a ring
            return
        if not isinstance(verb, ClaimAddress) and verb.pool:
            learned = self.shared.compared or (self.possession.complete() and not self.members.others())
            if verb.pool not in self.pools.all and not learned:
                return  # this host has just joined its ring
            verb = replace(verb, subnet=pool_named(self.pools.all, verb.pool).subnet)
        item.ranges = self.ranges.all
        if isinstance(verb, ClaimAddress):
            item.sources = (Source(enclosing(verb.address, verb.prefix_len)),)
            if not verb.outside and self.ranges.of(verb.address) is None:
                raise OutOfRangeError(f"the address {to_address(verb.address)} does not lie inside {self.ranges}")
        elif isinstance(verb, AllocateBlock):
            item.sources = tuple(map(Source, self.ranges.with_blocks(verb.subnet, verb.prefix_len)))
            if not item.sources:
                raise OutOfRangeError(f"there are no blocks of /{verb.prefix_len} in {verb.subnet or self.ranges}")
        else:
            item.sources = self.ranges.sources(verb)
            if not item.sources:
                outside = f"the subnet {verb.subnet} does not lie inside {self.ranges}"
                raise OutOfRangeError(self._obstacles.wrong_default() if verb.subnet is None else outside)

    def cancel(self, request: int) -> None:
        """Drop a request whose caller is gone: it must not get a lease (S18)."""
        self._unconfirmed.discard(request)
        pending = self._requests.pop(request, None)
        if pending is not None:
            self._stop_searches(pending)

    def retry(self) -> None:
        """Try all waiting requests again, after a change that may let them succeed."""
        self._demand.prefetch_empty_ranges()
        for request, pending in list(self._requests.items()):
            self._attempt(request, pending)

    def _attempt(self, request: int, pending: _Pending) -> None:
        """Answer if possible: with leases for all items, made in one record, or with the first error."""
        if not pending.items:
            if self.possession.complete():  # a newcomer has a ring before it has learned it
                self._finish(request, None)
            return
        found: list[Leased | _Found] = []
        claimed = [item.verb.address for item in pending.items if isinstance(item.verb, ClaimAddress)]
        for item in pending.items:
            taken = claimed + [each.address if isinstance(each, _Found) else each.lease.at for each in found]
            try:
                one = self._find(pending, item, taken)
            except RingIpamError as error:
                self._finish(request, error)
                return
            if item.waiter is not None:
                item.waiter.found = one is not None
            if one is not None:
                found.append(one)
        if len(found) < len(pending.items):
            return
        leased = tuple(
            self._save_labels(one)
            if isinstance(one, Leased)
            else self._issue(item.verb, one, alone=item.verb is pending.verb)
            for item, one in zip(pending.items, found, strict=True)
        )
        self._finish(request, AllLeased(leased) if isinstance(pending.verb, AllocateAll) else leased[0])

    def _finish(self, request: int, answer: Leased | AllLeased | RingIpamError | None) -> None:
        pending = self._requests.pop(request)
        self._stop_searches(pending)
        if not isinstance(answer, Leased) or answer.lease.class_ not in LASTING:
            self.effects.reply(request, answer)
            return

        def confirmed(error: RingIpamError | None) -> None:
            if request not in self._unconfirmed:
                return
            self._unconfirmed.remove(request)
            lease = self.register.at(answer.lease.at) or answer.lease
            if error is None:
                unreached = tuple(map(name_of, self._dhcp.unreached(lease)))
                self.effects.reply(request, Leased(as_claimed(lease), answer.new, unreached))
            elif answer.new and self._dhcp.is_served(lease):  # the machine cannot get the address
                self._lasting.end([lease], partial(self._undone, request, lease, error))
            else:
                self.effects.reply(request, error)

        self._unconfirmed.add(request)
        self._lasting.confirm(answer.lease, pending.due_ms, confirmed)

    def _undone(self, request: int, lease: Lease, why: RingIpamError, failed: RingIpamError | None) -> None:
        """Refuse a request for the address of a machine, which was released again if possible."""
        left = f"; {lease.address} stays reserved for it: repeat the request to get it, or release it" if failed else ""
        self.effects.reply(request, NotReadyError(f"{why.message}{left}"))

    def _find(self, pending: _Pending, item: _Item, taken: list[int]) -> Leased | _Found | None:
        """Find what can be leased now, except `taken`; None means wait. Creates no lease yet.

        Raises an error if waiting is of no use.
        """
        named = getattr(item.verb, "pool", "") and item.pools is not self.pools.all
        if named or item.ranges != self.ranges.all:  # a pool or the ranges have changed meanwhile
            self._stop_search(item)
            item.source_index, item.blocks = 0, None
            self._set_sources(item)
            if not item.sources:
                return None
        match item.verb:
            case Allocate() as verb:
                return self._find_address(pending, item, verb, taken)
            case AllocateBlock() as verb:
                return self._find_block(item, verb)
            case ClaimAddress() as verb:
                return self._find_claimed(item, verb)

    # ── allocate ─────────────────────────────────────────────────────────────────────────────────

    def _find_address(self, pending: _Pending, item: _Item, verb: Allocate, taken: list[int]) -> Leased | _Found | None:
        if verb.id != ANONYMOUS:
            for lease in self.leases.of(verb.id) or self._lasting.of(verb.id):
                in_subnet = any(
                    lease.subnet == network(source.subnet) or (verb.pool and lease.at in source.subnet.range)
                    for source in item.sources
                )
                if in_subnet and lease.class_ != BLOCK and _same_labels(lease, verb) and lease.at not in taken:
                    return self._existing(lease, verb)
        if self._must_wait(verb):
            return None
        self._check_pools(item.sources)
        space, resting, must_wait = self.use.space, None, False
        for source in item.sources:
            issuable = self.ranges.issuable(source)
            if item.waiter is not None and space.pick(*issuable) is None:
                continue  # a request that waits is tried often, and this test is cheap
            address, searches = self.use.choose(self._available(source, taken), len(self._requests))
            must_wait |= searches
            if address is not None:
                found = _Found(address, source.subnet, issuable)
                if len(item.sources) == 1 or space.free.first(address, address + 1) is not None:
                    return found
                resting = resting or found  # issued only if no other source has a free address
        if must_wait:
            return None
        if resting is None:
            self._search(pending, item, taken)
        return resting

    def _search(self, pending: _Pending, item: _Item, taken: list[int]) -> None:
        """Ask other hosts for space, one source after the other. Raise an error when no source has any."""
        while True:
            issuable = self.ranges.issuable(item.sources[item.source_index])
            last = item.source_index + 1 == len(item.sources)
            if not last and not self._is_open(item.sources[item.source_index]):
                item.source_index += 1
                continue
            if item.waiter is None:
                item.waiter = self._searches.add_waiter(issuable, self._demand.of(issuable), exact=False)
            if self._searches.open_donors(item.waiter) or not self._searches.owners(issuable).complete:
                return
            reached = all(map(self.members.reachable, self._searches.owners(issuable).others))
            if not reached and self.effects.now < pending.relink_until_ms:
                return
            if last:
                if any(self._has_withheld(one, taken) for one in item.sources):
                    return
                text, holders = _all_subnets_text(item), self._obstacles.holders(issuable, item.waiter)
                raise NoSpaceError(f"no free address in {text}: {holders_text(holders)}", holders=holders)
            self._stop_search(item)
            item.source_index += 1

    def _check_pools(self, sources: Sequence[Source]) -> None:
        """Raise an error if pools forbid this host to issue any address of these sources, whoever owns it."""
        if self.pools.all and not any(map(self._is_open, sources)):
            raise OutOfRangeError(self.pools.refusal(sources[0].subnet))

    def _is_open(self, source: Source) -> bool:
        return bool(self.pools.available(source.subnet.range, self.ranges.issuable(source)))

    def _available(self, source: Source, taken: Iterable[int]) -> list[Range]:
        """The addresses of a source that a request may get, if this host possesses them."""
        pieces = self.pools.available(source.subnet.range, self.ranges.issuable(source))
        unavailable = self.leases.unavailable(source, taken)
        return difference(pieces, unavailable) if unavailable else pieces

    def _has_withheld(self, source: Source, taken: list[int]) -> bool:
        """Whether this host has addresses there that it may issue later."""
        issuable = self.ranges.issuable(source)
        resting = any(self.use.space.has_strict_rest(*piece) for piece in self._available(source, taken))
        return bool(resting or self.possession.count_withheld(*issuable))

    def _existing(self, lease: Lease, verb: SingleRequest) -> Leased | None:
        """Answer with an existing lease, with updated labels if the request names labels to match; None means wait."""
        if lease.lease not in self.leases.by_number:  # all hosts know it, and the owner of the address decides
            return Leased(lease, new=False)
        if self.ranges.of(lease.at) is not None and not self.use.may_return(lease):
            # A container may be about to start with this address, and another host may have issued it too.
            if (self.history.on_hold or not self.possession.cluster) and self._must_wait():
                return None
            owner = self.possession.ring.at(lease.at).owner
            if not owner or owner in self.history.former:
                return None  # until this host knows the ring, and others have noticed that the former peer is gone
            raise NotReadyError(f"{lease.id} has {lease.address}, which is in doubt: see `ringipam conflicts`")
        if lease.class_ in LASTING:
            return None  # all hosts will know it in a moment
        if not isinstance(verb, AllocateBlock) and verb.same and lease.labels != verb.labels:
            lease = replace(lease, labels=verb.labels)
        self.leases.asked[lease.lease] = self.effects.now  # it may be for a new container with the same id
        return Leased(lease, new=False)

    def _save_labels(self, leased: Leased) -> Leased:
        """Store an existing lease if `_existing` changed its labels."""
        if leased.lease.class_ not in LASTING and leased.lease is not self.leases.by_number[leased.lease.lease]:
            self.use.relabel(leased.lease)
        return leased

    def _class(self, verb: SingleRequest | RecordLease) -> str:
        """The class of a new lease."""
        if isinstance(verb, AllocateBlock):
            return BLOCK
        if class_ := lasting_class(verb.id):
            return class_
        is_for_device = isinstance(verb, ClaimAddress) and self._lasting.is_for_device(verb, verb.address)
        return DEVICE if is_for_device else verb.class_

    def _must_wait(self, verb: SingleRequest | None = None) -> bool:
        """Whether this host cannot issue a new lease yet. Raise an error if it never will."""
        if self.history.fenced:
            raise FencedError(f"this host issues nothing: {self.history.fenced}")
        if self.history.on_hold or not self.possession.cluster:
            return True
        if self.members.me.standing is not Standing.MEMBER:
            raise NotReadyError(LEAVING)
        return bool(verb is not None and self._class(verb) in LASTING and self._lasting.obstacle())

    def _issue(self, verb: SingleRequest | RecordLease, found: _Found, *, alone: bool = True) -> Leased:
        address, subnet, issuable = found
        shown = to_address(address)
        labels, class_ = verb.labels or NO_LABELS, self._class(verb)
        if class_ == DEVICE and not alone:  # all or none are stored here, and other hosts learn of it in a moment
            class_ = STATIC
        if class_ in LASTING:  # these labels are ours
            labels = {
                key: value for key, value in labels.items() if key not in OURS_ONLY and not key.startswith(USED_BY)
            }
        if mac := self.shared.mac_of(verb.id):
            labels = {**labels, MAC_LABEL: mac}
        if answer := self.use.stranger(address):  # something uses it already, and the claim is for that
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
            labels=labels,
        )
        if lease.class_ in LASTING:
            self._lasting.issue(lease)
        else:
            self.use.begin(lease)
        if issuable is not None:
            self._demand.note_use(issuable)
        return Leased(lease, new=True)

    # ── blocks ───────────────────────────────────────────────────────────────────────────────────

    def _find_block(self, item: _Item, verb: AllocateBlock) -> Leased | _Found | None:
        """Find a free block here, else ask other hosts for blocks of theirs, one at a time."""
        for lease in self.leases.of(verb.id):
            inside = any(source.subnet.range.covers(lease.block.range) for source in item.sources)
            if lease.class_ == BLOCK and lease.prefix_len == verb.prefix_len and inside:
                return self._existing(lease, verb)
        if self._must_wait():
            return None
        self._check_pools(item.sources)
        if (found := self._free_block(item, verb)) is not None:
            span = found.address, found.address + found.subnet.size
            return None if self.use.must_search(*span) or self.use.must_rest(*span) else found
        if item.blocks is None:
            item.blocks = []
            for source in item.sources:
                size = 1 << (source.subnet.bits - verb.prefix_len)
                for piece in self.pools.available(source.subnet.range):
                    item.blocks = [*self._searches.blocks_elsewhere(piece, size), *item.blocks]
        while item.blocks:
            block = item.blocks[-1]
            if item.waiter is None:
                item.waiter = self._searches.add_waiter(block, block.size, exact=True)
            if self._searches.open_donors(item.waiter):
                return None
            self._stop_search(item)
            item.blocks.pop()
        where = _all_subnets_text(item)
        raise NoSpaceError(f"no free block of /{verb.prefix_len} in {where}, here or on a host that can be reached")

    def _free_block(self, item: _Item, verb: AllocateBlock) -> _Found | None:
        if (exactly := _claimed(verb)) is not None:
            is_taken = self.use.held(*exactly) or self.pools.unavailable(exactly)
            if self.possession.possesses(*exactly) and not is_taken:
                return _Found(exactly.start, Cidr(exactly.start, verb.prefix_len))
        for source in item.sources:
            within = source.subnet
            size = 1 << (within.bits - verb.prefix_len)
            taken = [*self.leases.in_blocks(*within.range), *self.pools.unavailable(within.range)]
            start = self.use.choose_block(within.range, size, taken)
            if start is not None:
                return _Found(start, Cidr(start, verb.prefix_len))
        return None

    # ── claim ────────────────────────────────────────────────────────────────────────────────────

    def _find_claimed(self, item: _Item, verb: ClaimAddress) -> Leased | _Found | None:
        shown = to_address(verb.address)
        subnet = enclosing(verb.address, verb.prefix_len)
        within = None if self._class(verb) in LASTING else subnet.range
        if (holder := self.use.holder(verb.address, within)) is not None:
            lease = holder.lease
            is_same = holder.id == verb.id and (lease is None or self._is_for(lease, verb))
            if not is_same:
                raise _in_use(verb.address, holder.id, holder.host)
            if lease is not None:
                return self._existing(lease, verb)
        if self.ranges.all and self.ranges.of(verb.address) is None:
            if self.ranges.may_contain(verb.address):
                return None  # until this host knows whether that range was added
            if lasting_class(verb.id):
                raise OutOfRangeError(
                    f"{shown} lies outside {self.ranges}: users and machines can only claim addresses inside"
                )
            self.effects.warn(
                f"outside {shown}", f"{shown} was claimed for {verb.id} outside {self.ranges}: no other host was asked"
            )
            return _Found(verb.address, subnet)
        if refusal := self.pools.refusal_of_host(verb.address):
            raise OutOfRangeError(refusal)
        if self._must_wait(verb):
            return None
        return self._find_possessed(item, verb, subnet)

    def _find_possessed(self, item: _Item, verb: ClaimAddress, subnet: Cidr) -> _Found | None:
        """Find a claimed address that nobody is known to have here, or ask its owner for it."""
        exactly = Range(verb.address, verb.address + 1)
        if self.possession.possesses(*exactly):
            return self._without_stranger(verb, subnet)
        if item.waiter is None:
            item.waiter = self._searches.add_waiter(exactly, 1, exact=True)
        for peer in self._searches.owners(exactly).others:
            denied = item.waiter.refused.get(peer)
            if denied is not None and denied.reason is Denial.IN_USE:
                raise _in_use(verb.address, denied.holder, name_of(peer))
        return None

    def _without_stranger(self, verb: ClaimAddress, subnet: Cidr) -> _Found | None:
        """Only what begins to use an address is refused if something else answers for it (S37)."""
        if self.use.must_search(verb.address, verb.address + 1):
            return None
        is_new = verb.is_new or (verb.id.startswith("group:") and verb.address not in self.use.configured)
        gateways = (name for name, pool in self.pools.all.items() if pool.gateway == address_text(verb.address))
        if verb.is_new and (name := next(gateways, "")):
            raise InUseError(f"{to_address(verb.address)} is the gateway of the pool {name}")
        if not verb.id.startswith(("group:", GATEWAY)) and (need := self.use.own_of_another(verb.address)) is not None:
            raise InUseError(f"{to_address(verb.address)} is used by {need}: claim it on that host")
        if is_new and (user := self.use.stranger(verb.address)):
            raise InUseError(
                f"{to_address(verb.address)} is used by {user}, which has no lease: see `ringipam conflicts`"
            )
        if lasting_class(verb.id) and (machine := self.use.last_offered_to(verb.address)) not in ("", verb.id):
            raise InUseError(f"{machine} may still use {to_address(verb.address)} by DHCP: see `ringipam why`")
        if is_new and self.use.must_rest(verb.address, verb.address + 1):
            return None
        return _Found(verb.address, subnet)

    def _is_for(self, lease: Lease, verb: ClaimAddress) -> bool:
        """Whether a lease of this id answers a claim (S7). Devices of two hosts can have one id."""
        is_here = not is_device(lease) or lease.host == self.settings.name
        if is_device(lease) and self.settings.name in self.shared.namesakes:
            is_here &= self.possession.ring.at(lease.at).owner == self.me
        return is_here and lease.class_ != BLOCK and _same_labels(lease, verb)

    def record(self, request: int, verb: RecordLease) -> None:
        """Store a lease of an address that is unique by routes, or its new labels. The ring need not exist."""
        if lasting_class(verb.id) or _is_address(verb.id):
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
            is_searching = verb.dry_run and verb.is_new and self.use.must_search(verb.address, verb.address + 1)
            user = self.use.stranger_against(verb.address, is_named=verb.is_named, is_new=verb.is_new)
            if user and not is_searching:
                raise InUseError(f"{to_address(verb.address)} is used by {user}, which has no lease")
            if verb.dry_run:
                self.effects.reply(request, {"is_searching": is_searching})
                return
            leased = self._issue(verb, _Found(verb.address, enclosing(verb.address, verb.prefix_len)))
        elif verb.lease and lease is not None:
            leased = self._save_labels(Leased(replace(lease, labels=verb.labels), new=False))
        else:
            raise _in_use(verb.address, holder.id, holder.host)
        self.effects.reply(request, leased)

    # ── release ──────────────────────────────────────────────────────────────────────────────────

    def release(self, request: int, verb: Release) -> None:
        """Release leases. Their addresses rest before they are issued again (S20, S22)."""
        leases = [lease for lease in self.leases.of(verb.id) if matches(lease, verb)]
        if not leases and (lasting_class(verb.id) or self.register.of_all(verb.id, held=True)):
            for lease in self.register.of(verb.id):
                if matches(lease, verb) and (users := self.shared.machines_with(lease.at)):
                    first = f"`ringipam machine detach {users[0]} {lease.address}`"
                    raise RequestError(f"{lease.address} is used by the machines {', '.join(users)}: first run {first}")
            self._lasting.release(request, verb)
            return
        if not leases:
            raise no_such_lease(verb)
        for lease in leases:
            if (state := lease.labels.get(STATE)) in (STANDBY, ACTIVE) and spare_pool(lease.id):
                raise RequestError(f"{lease.address} is {state}: this host gives it up when it has one too many")
        for lease in leases:
            self.drop_lease(lease)
        self.effects.reply(request, LeaseList(tuple(leases)))

    def reconcile(self, request: int, verb: Reconcile) -> None:
        """Release leases without a holder, in one step, so that no lease made meanwhile is released (S22)."""
        # After a correction of the clock, the dates do not tell how old the leases are.
        knows_ages = self.effects.now >= self.effects.corrected_ms + verb.older_than_ms
        leases = self.leases.not_asked_after(self.effects.now - verb.older_than_ms)
        found = orphaned(leases, verb, self.effects.now + self.effects.behind_ms) if knows_ages else []
        if not verb.dry_run:
            for lease in found:
                self.drop_lease(lease)
        self.effects.reply(request, LeaseList(tuple(found)))

    def drop_lease(self, lease: Lease) -> None:
        """Delete a lease. Its address rests before it is issued again, if this peer may issue it (S20)."""
        self.effects.warnings.pop(f"outside {lease.address}", None)
        if self.use.end(lease) and (self._requests or self._demand.is_short):
            self.effects.retry_requests = True

    # ── time ─────────────────────────────────────────────────────────────────────────────────────

    @property
    def deadline(self) -> int:
        wake = self.use.space.next_wake
        due = NEVER if wake is None else max(wake, self._quarantine_due_ms)
        for pending in self._requests.values():
            relink_ms = pending.relink_until_ms
            due = min(due, pending.due_ms, relink_ms if relink_ms > self.effects.now else NEVER)
        return due

    def tick(self) -> None:
        now, wake = self.effects.now, self.use.space.next_wake
        if wake is not None and now >= max(wake, self._quarantine_due_ms):
            self._quarantine_due_ms = now + QUARANTINE_CHECK_MS
            self.use.wake()
        for request, pending in list(self._requests.items()):
            if pending.due_ms <= now:
                self._finish(request, self._timeout(pending))
            elif any(item.waiter for item in pending.items):
                self._attempt(request, pending)

    def _timeout(self, pending: _Pending) -> RingIpamError:
        seconds = f"{pending.verb.timeout_ms / 1000:g} s"
        if not self.possession.cluster:
            return NotReadyError(f"no ring yet after {seconds}: {self._election.explain()}")
        if self.history.on_hold:
            return NotReadyError(f"nothing was issued within {seconds}: {self.history.on_hold}")
        for item in pending.items:
            if item.waiter is not None:
                return self._search_timeout(item, item.waiter, seconds)
            if self._class(item.verb) in LASTING and (obstacle := self._lasting.obstacle()):
                return NotReadyError(f"{item.verb.id} got no address within {seconds}: {obstacle}")
            if (claimed := _claimed(item.verb)) is not None and self.use.must_rest(*claimed):
                text = f"{to_address(claimed.start)} had another user, who may not have stopped yet"
                return RequestTimeoutError(f"{text}: try again later (waited {seconds})")
        return RequestTimeoutError(f"not answered within {seconds}")

    def _search_timeout(self, item: _Item, waiter: Waiter, seconds: str) -> RequestTimeoutError:
        if isinstance(item.verb, AllocateBlock):
            return RequestTimeoutError(f"no free block of /{item.verb.prefix_len} within {seconds}")
        holders = self._obstacles.holders(waiter.key.wanted, waiter)
        if isinstance(item.verb, Allocate):
            text = f"no free address in {_asked_subnet_text(item)} within {seconds}: {holders_text(holders)}"
        else:
            owner = ", ".join(f"{h['host']} owns it ({h['state']})" for h in holders) or "its owner is not known yet"
            text = f"{to_address(item.verb.address)} could not be claimed within {seconds}: {owner}"
        return RequestTimeoutError(text, holders=holders)

    def _stop_searches(self, pending: _Pending) -> None:
        for item in pending.items:
            self._stop_search(item)

    def _stop_search(self, item: _Item) -> None:
        if item.waiter is not None:
            self._searches.remove_waiter(item.waiter)
            item.waiter = None

    @property
    def request_count(self) -> int:
        """The number of requests without an answer."""
        return len(self._requests)

    def describe_requests(self) -> list[dict[str, object]]:
        """The requests for addresses without an answer, and what they wait for, as `status` shows them."""
        shown: list[dict[str, object]] = []
        for pending in self._requests.values():
            for item in pending.items:
                if item.waiter is not None:
                    subnet, reason = _asked_subnet_text(item), self._searches.waiting_for(item.waiter)
                else:
                    subnet = str(getattr(item.verb, "subnet", None) or self.ranges)
                    reason = self._election.explain()
                shown.append({"id": item.verb.id, "subnet": subnet, "waiting_for": reason})
        return shown


def _claimed(verb: SingleRequest) -> Range | None:
    """The addresses that a request names; None if it takes any."""
    match verb:
        case ClaimAddress():
            return Range(verb.address, verb.address + 1)
        case AllocateBlock(subnet=Cidr() as subnet) if subnet.prefix_len == verb.prefix_len and VIA not in verb.labels:
            return subnet.range
    return None


def _is_address(holder: str) -> bool:
    if "." not in holder and ":" not in holder:  # true of nearly all ids, and faster than parsing
        return False
    try:
        parse_address(holder)
    except RequestError:
        return False
    return True


def _same_labels(lease: Lease, verb: Allocate | ClaimAddress) -> bool:
    return all(lease.labels.get(key) == verb.labels.get(key) for key in verb.same)


def _in_use(address: int, holder: str, host: str) -> InUseError:
    text = f"{to_address(address)} is in use by {holder} on {host}"
    return InUseError(text, holder={"id": holder, "host": host})


def _all_subnets_text(item: _Item) -> str:
    return " or ".join(dict.fromkeys(str(source.subnet) for source in item.sources))


def _asked_subnet_text(item: _Item) -> str:
    """The subnet that other hosts are asked for, or the claimed address with its prefix length."""
    if isinstance(item.verb, ClaimAddress):
        return f"{to_address(item.verb.address)}/{item.verb.prefix_len}"
    return str(item.sources[item.source_index].subnet)
