"""Finds the address or block that a request gets: an existing lease, a free address here, or space of another host.

The finder tries, in order: a lease that the id already has, a free address here, a free address of another host, and an
address that rests here. With none of these, the request waits while other hosts are asked for space, one source after
the other. It fails when no source is left. The finder never creates a lease (allocator.py does). It never chooses an
address that this host does not possess, or that is in a strict rest.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Leased, Source
from ringipam.core.holders.admission import Admission
from ringipam.core.holders.holders import in_use
from ringipam.core.holders.obstacles import Obstacles
from ringipam.core.holders.silence import about_absent_owner
from ringipam.core.holders.wording import holder_meant, may_lack_pool
from ringipam.core.lasting.dhcp_servers import Servers
from ringipam.core.lasting.lasting import Lasting
from ringipam.core.lasting.rules import NO_COPIES
from ringipam.core.leases.repeated import asked_again
from ringipam.core.ownership.demand import Demand
from ringipam.core.ownership.search import Searches, Waiter
from ringipam.core.part import Part
from ringipam.core.ring.intervals import difference
from ringipam.core.settings import name_of
from ringipam.core.state import State
from ringipam.core.wire.space import Denial
from ringipam.errors import NoSpaceError, NotReadyError, OutOfRangeError, RequestError
from ringipam.model.address import Cidr, Range, enclosing, parse_address, to_address
from ringipam.model.lease import (
    ANONYMOUS,
    BLOCK,
    DEVICE,
    GATEWAY,
    LASTING,
    Lease,
    lasting_class,
    machine_of,
    network,
)
from ringipam.model.plan import Pool, pool_named

RELINK_MS = 3_000
"""How long a request waits for the link to an unreachable owner to return, before it fails for lack of space."""

SingleRequest = Allocate | AllocateBlock | ClaimAddress
"""A request for one address or block."""


class Vacancy(Struct, frozen=True, gc=False):
    """An address or block that can be leased now."""

    address: int
    subnet: Cidr
    issuable: Range | None = None
    """For an allocation: the range that it was chosen from."""
    class_: str = ""
    """The class of the lease, if it is known already."""


class Item(Struct):
    """One address or block of a request."""

    verb: SingleRequest
    since_ms: int
    lasting: str
    """The `lasting_class` of its id."""
    timeout_ms: int
    sources: tuple[Source, ...] = ()
    """Where the address may come from. Empty until the cluster's ranges are known."""
    held_back: tuple[Source, ...] = ()
    """Further sources that come last. They are added once no host gives anything from `sources`."""
    listed: tuple[Source, ...] = ()
    """All pools of a request with `next_pools`, including those from which it gets no new address."""
    ranges: tuple[Cidr, ...] = ()
    """The cluster's preferred ranges when `sources` was set."""
    pools: Mapping[str, Pool] = {}
    closed: Mapping[Cidr, str] = {}
    """The pools, and the draining and retired ranges, when `sources` was set."""
    source_index: int = 0
    """The source that other hosts are asked for."""
    has_passed_rests: bool = False
    """Whether the search has skipped a source in which other hosts have only addresses in a strict rest."""
    awaits_rests: bool = False
    """Set when no other source had an address either."""
    blocks: list[Range] | None = None
    """Blocks of other hosts to ask for. The last block is asked for first."""
    waiter: Waiter | None = None
    awaits_check: bool = False
    """Whether an address is free here, but has not been searched for devices yet (S37)."""
    free_until_ms: int | None = None
    """When the item stops waiting for free addresses of other hosts. Set once only resting addresses are left here."""
    ring_changes: int = -1
    """`Possession.ring_changes` when the item last asked for free addresses.

    It asks again after a grant, as other requests may use up the grant.
    """

    def add_held_back(self) -> None:
        """Listed pools are added one at a time, so that each is used up before the next."""
        count = 1 if self.listed else len(self.held_back)
        self.sources, self.held_back = self.sources + self.held_back[:count], self.held_back[count:]

    def in_listed(self, leases: Sequence[Lease]) -> list[Lease]:
        """The leases that lie in the listed pools, in the order of the pools."""
        return [lease for source in self.listed for lease in leases if source.subnet.range.covers(lease.span)]


class Finder(Part):
    def __init__(
        self, state: State, searches: Searches, demand: Demand, obstacles: Obstacles, lasting: Lasting
    ) -> None:
        super().__init__(state)
        self._rules = Admission(state)
        self._searches = searches
        self._demand = demand
        self._obstacles = obstacles
        self._lasting = lasting
        self._servers = Servers(state)

    def set_sources(self, item: Item) -> None:
        """Set the sources of an item. Raise an error if no address could ever fit."""
        verb = item.verb
        _check_id(verb.id)
        if item.lasting:
            verb = item.verb = self._for_lasting(verb)
        if item.lasting and (mac := self.shared.mac_of(verb.id)):
            self._servers.check_mac(machine_of(verb.id), mac)
        item.sources, item.held_back, item.ranges, item.pools = (), (), (), self.pools.all
        if not self.ranges.all:  # not known until this host has joined a ring
            return
        if not isinstance(verb, ClaimAddress) and verb.pool:
            if may_lack_pool(self, verb.pool):
                return
            verb = replace(verb, subnet=pool_named(self.pools.all, verb.pool).subnet)
        item.ranges, item.closed = self.ranges.preferred, self.pools.closed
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
        if self.ranges.last and _names_no_subnet(verb):
            self._hold_back(item)
        self._list_pools(item, verb)

    def _list_pools(self, item: Item, verb: SingleRequest) -> None:
        """Begin with the first pool that this host issues from. Draining pools serve only if all pools drain."""
        if isinstance(verb, ClaimAddress) or not verb.next_pools:
            return
        subnets = (self.pools.all[name].subnet for name in (verb.pool, *verb.next_pools) if name in self.pools.all)
        item.listed = tuple(Source(one, pooled=True) for one in subnets if self.ranges.contain(one))
        staying = tuple(one for one in item.listed if not self.ranges.is_closed(one.subnet)) or item.listed
        usable = tuple(filter(self._is_open, staying)) or staying
        item.sources, item.held_back = usable[:1], usable[1:]

    def _hold_back(self, item: Item) -> None:
        """Hold back the sources that come last.

        Otherwise a free address of a pool on this host would win against asking other hosts for the first range.
        """
        count = next((index for index, source in enumerate(item.sources) if source.subnet in self.ranges.last), 0)
        if any(map(self._is_open, item.sources[:count])):
            item.sources, item.held_back = item.sources[:count], item.sources[count:]

    def _for_lasting(self, verb: SingleRequest) -> SingleRequest:
        if not self.settings.copies:
            raise RequestError(NO_COPIES.format("this host"))
        meant = holder_meant(self, verb.id)
        if not isinstance(verb, ClaimAddress):
            self._lasting.name_clashes.check_one_meaning(meant)
        return verb if meant == verb.id else replace(verb, id=meant)

    def find(self, item: Item, taken: list[int], waiting: int) -> Leased | Vacancy | None:
        """Find what can be leased now, except `taken`; None means wait. Creates no lease yet.

        Raises an error if waiting cannot help. `waiting` is the number of requests.
        """
        verb, item.awaits_check = item.verb, False
        # The ranges or a pool may have changed meanwhile.
        if item.ranges != self.ranges.preferred or (
            item.pools is not self.pools.all
            and (item.held_back or getattr(verb, "pool", "") != "" or item.closed != self.pools.closed)
        ):
            self.stop_search(item)
            item.source_index, item.blocks, item.awaits_rests = 0, None, False
            self.set_sources(item)
            if not item.sources:
                return None
        if isinstance(verb, Allocate):
            return self._find_address(item, verb, taken, waiting)
        return self._find_claimed(item, verb) if isinstance(verb, ClaimAddress) else self._find_block(item, verb)

    def _find_address(self, item: Item, verb: Allocate, taken: list[int], waiting: int) -> Leased | Vacancy | None:
        if verb.id != ANONYMOUS:
            leases = self.leases.of(verb.id) or self._lasting.of(verb.id)
            for lease in item.in_listed(leases) if item.listed else leases:
                in_subnet = any(
                    lease.subnet == network(source.subnet) or (verb.pool and lease.at in source.subnet.range)
                    for source in item.listed or item.sources + item.held_back
                ) or self._was_default(lease, verb)
                if in_subnet and lease.class_ != BLOCK and _same_labels(lease, verb) and lease.at not in taken:
                    return self._existing(self._on_bridge(lease) if lease.id.startswith(GATEWAY) else lease, verb)
        class_ = item.lasting or verb.class_
        if self._must_wait(class_):
            return None
        self._check_pools(item.sources)
        space, resting, must_wait = self.table.space, None, False
        for source in item.sources:
            _, issuable = self.ranges.extents(source)
            if item.waiter is not None and space.pick(*issuable) is None:
                continue  # a request that waits is tried often, and this test is cheap
            address, searches = self.table.choose(self._available(source, taken), waiting)
            must_wait |= searches
            if address is not None:
                found = Vacancy(address, source.subnet, issuable, class_)
                if space.free.first(address, address + 1) is not None:
                    return found
                resting = resting or found  # issued only if no other source has a free address
        if must_wait:
            item.awaits_check = True
            self.unleased.awaited_ms = self.effects.now + self.settings.donor_ms
            return None
        if resting is None:
            return self._find_address(item, verb, taken, waiting) if self._search(item, taken) else None
        return None if self._awaits_free(item) else resting

    def _was_default(self, lease: Lease, verb: Allocate) -> bool:
        """Whether a request got this lease before its range was drained. The same request gets the same lease."""
        is_plain = verb.subnet is None and not verb.pool and self.ranges.is_closed(lease.block)
        was_subnet = lease.block in self.pools.closed or lease.block == self.settings.subnet
        return is_plain and was_subnet and any(one.subnet.family == lease.block.family for one in self.ranges.default)

    def _on_bridge(self, gateway: Lease) -> Lease:
        """Pick the gateway that is on the bridge.

        After a recovery a network can have two gateways, and its bridge accepts only the gateway that it already has.
        """
        same = (
            one
            for one in self.leases.of(gateway.id)
            if (one.subnet, one.via, one.role) == (gateway.subnet, gateway.via, gateway.role)
        )
        return next((one for one in same if one.at in self.unleased.leased_own), gateway)

    def _awaits_free(self, item: Item) -> bool:
        """Ask other hosts for free addresses of any source. Returns whether the request waits for their answers."""
        wanted = [self.ranges.issuable(source) for source in item.sources if self._is_open(source)]
        if item.free_until_ms is None:
            item.free_until_ms = min(self.effects.now + self.settings.donor_ms, item.since_ms + item.timeout_ms // 2)
        if item.ring_changes != self.possession.ring_changes and self.effects.now < item.free_until_ms:
            item.ring_changes = self.possession.ring_changes
            self._demand.ask_for_free(wanted)
        return self._demand.awaits_free(wanted, item.free_until_ms)

    def _search(self, item: Item, taken: list[int]) -> bool:
        """Ask other hosts for space, one source after the other. Raise an error when no source has any.

        Returns True after adding the sources that were held back, as this host may have addresses in them itself.
        """
        while True:
            issuable = self.ranges.issuable(item.sources[item.source_index])
            last = item.source_index + 1 == len(item.sources)
            if not last and not self._is_open(item.sources[item.source_index]):
                item.source_index += 1
                continue
            if item.waiter is None:
                item.waiter = self._searches.add_waiter(issuable, self._demand.of(issuable), exact=False)
            if self._awaits_donors(item, item.waiter) or not self._searches.owners(issuable).complete:
                return False
            reached = all(map(self.members.reachable, self._searches.owners(issuable).others))
            if not reached and self.effects.now < item.since_ms + RELINK_MS:
                return False
            if last and not item.held_back:
                if item.has_passed_rests and not item.awaits_rests:
                    self.stop_search(item)
                    item.source_index, item.awaits_rests = 0, True
                    continue
                if any(self._has_withheld(one, taken) for one in item.sources):
                    return False
                text, holders = _all_subnets_text(item), self._obstacles.owners(issuable, item.waiter)
                why = self._obstacles.why_full(list(map(self.ranges.issuable, item.sources)), holders)
                raise NoSpaceError(f"no free address in {text}: {why}", holders=holders)
            self.stop_search(item)
            item.source_index += 1
            if last:
                item.add_held_back()
                return True

    def _awaits_donors(self, item: Item, waiter: Waiter) -> bool:
        """Whether a donor may still give something. A strict rest is long, so the other sources are tried first."""
        donors = self._searches.open_donors(waiter)
        if not donors or item.awaits_rests or len(item.sources + item.held_back) == 1:
            return bool(donors)
        if all(peer in waiter.refused and waiter.refused[peer].reason is Denial.RESTING for peer in donors):
            item.has_passed_rests = True
            return False
        return True

    def _check_pools(self, sources: Sequence[Source]) -> None:
        """Raise an error if pools forbid this host to issue any address of these sources, whoever owns it."""
        if (self.pools.all or self.pools.closed) and not any(map(self._is_open, sources)):
            raise OutOfRangeError(self.pools.refusal(sources[0].subnet))

    def _is_open(self, source: Source) -> bool:
        return bool(self.pools.available(*self.ranges.extents(source)))

    def _available(self, source: Source, taken: Iterable[int]) -> list[Range]:
        """The addresses of a source that a request may get, if this host possesses them."""
        pieces = self.pools.available(*self.ranges.extents(source))
        unavailable = self.leases.unavailable(source, taken)
        return difference(pieces, unavailable) if unavailable else pieces

    def _has_withheld(self, source: Source, taken: list[int]) -> bool:
        """Whether this host has addresses in the source that it may issue later."""
        issuable = self.ranges.issuable(source)
        resting = any(self.table.space.has_strict_rest(*piece) for piece in self._available(source, taken))
        return resting or self.possession.awaits_round(*issuable)

    def _existing(self, lease: Lease, verb: SingleRequest) -> Leased | None:
        """Answer with an existing lease, with updated labels if the request names labels to match; None means wait."""
        if lease.lease not in self.leases.by_number:  # all hosts know it, and the owner of the address decides
            if lease.id == machine_of(lease.id):
                self._servers.check_unique(lease.id.removeprefix("machine:"))
            return Leased(lease, new=False)
        if not self._rules.may_repeat(lease):
            if self.history.fenced:
                raise self._rules.fenced()
            return None
        if lease.class_ in LASTING:
            return None  # all hosts will know it in a moment
        self.leases.asked[lease.lease] = self.effects.now  # the request may be for a new container with the same id
        return Leased(asked_again(lease, verb), new=False)

    def class_of(self, verb: SingleRequest) -> str:
        """The class of a new lease."""
        if isinstance(verb, AllocateBlock):
            return BLOCK
        if class_ := lasting_class(verb.id):
            return class_
        is_for_device = isinstance(verb, ClaimAddress) and self._lasting.is_for_device(verb, verb.address)
        return DEVICE if is_for_device else verb.class_

    def _must_wait(self, class_: str = "") -> bool:
        """Whether this host cannot issue a new lease of a class yet. Raise an error if it never will."""
        return not self._rules.may_issue() or (class_ in LASTING and bool(self._lasting.obstacle()))

    def _find_block(self, item: Item, verb: AllocateBlock) -> Leased | Vacancy | None:
        """Find a free block here, else ask other hosts for blocks of theirs, one at a time."""
        leases, sources = self.leases.of(verb.id), item.listed or item.sources + item.held_back
        for lease in item.in_listed(leases) if item.listed else leases:
            inside = any(source.subnet.range.covers(lease.block.range) for source in sources)
            if lease.class_ == BLOCK and lease.prefix_len == verb.prefix_len and inside:
                return self._existing(lease, verb)
        if self._must_wait():
            return None
        if self.pools.closed and claimed_by(verb) is None:
            self._leave_out_closed(item)
        self._check_pools(item.sources)
        if (exactly := claimed_by(verb)) is not None:
            self.holders.check_not_of_another(*exactly)
        if (found := self._free_block(item, verb)) is not None:
            return found if self._rules.may_begin_block(found.subnet.range) else None
        return self._search_block(item, verb)

    def _leave_out_closed(self, item: Item) -> None:
        """No new block is chosen in a draining range, not even for a request that names a smaller subnet."""
        first = item.sources[0].subnet
        item.sources = tuple(one for one in item.sources if not self.ranges.is_closed(one.subnet))
        item.held_back = tuple(one for one in item.held_back if not self.ranges.is_closed(one.subnet))
        if not item.sources:
            raise OutOfRangeError(self.pools.refusal_of_range(first.start))

    def _search_block(self, item: Item, verb: AllocateBlock) -> Leased | Vacancy | None:
        if item.blocks is None:
            item.blocks = []
            for source in item.sources:
                size = 1 << (source.subnet.bits - verb.prefix_len)
                for piece in difference(self.pools.available(source.subnet.range), self._spared(verb, size)):
                    item.blocks = [*self._searches.blocks_elsewhere(piece, size), *item.blocks]
        while item.blocks:
            block = item.blocks[-1]
            if item.waiter is None:
                is_named = claimed_by(verb) is not None
                item.waiter = self._searches.add_waiter(block, block.size, exact=True, is_named=is_named)
            if self._searches.open_donors(item.waiter):
                return None
            self.stop_search(item)
            item.blocks.pop()
        if item.held_back:
            item.add_held_back()
            item.blocks = None
            return self._find_block(item, verb)
        where = _all_subnets_text(item)
        text = f"no free block of /{verb.prefix_len} in {where}, here or on a host that can be reached"
        exactly = claimed_by(verb)
        owners = self.possession.ring.owners(*exactly) if exactly is not None else ()
        step = next(filter(None, (about_absent_owner(self, owner) for owner in owners)), "")
        raise NoSpaceError(f"{text}. {step}" if step else text)

    def _free_block(self, item: Item, verb: AllocateBlock) -> Vacancy | None:
        if (exactly := claimed_by(verb)) is not None and self._rules.is_free_block(exactly):
            return Vacancy(exactly.start, Cidr(exactly.start, verb.prefix_len))
        for source in item.sources:
            within = source.subnet
            size = 1 << (within.bits - verb.prefix_len)
            taken = [*self.leases.in_blocks(*within.range), *self.pools.unavailable(within.range)]
            start = self.table.choose_block(within.range, size, [*taken, *self._spared(verb, size)])
            if start is not None:
                return Vacancy(start, Cidr(start, verb.prefix_len))
        return None

    def _spared(self, verb: AllocateBlock, size: int) -> list[Range]:
        """This host's `--subnet`, if a chosen block could cover it. The host's containers would then get that block."""
        subnet, is_named = self.settings.subnet, claimed_by(verb) is not None
        return [subnet.range] if subnet is not None and subnet.size <= size and not is_named else []

    def _find_claimed(self, item: Item, verb: ClaimAddress) -> Leased | Vacancy | None:
        subnet, class_ = enclosing(verb.address, verb.prefix_len), self.class_of(verb)
        within = subnet.range if class_ not in LASTING and self.ranges.names_block(verb, subnet) else None
        if (holder := self.holders.holder(verb.address, within)) is not None:
            lease = holder.lease
            is_same = holder.id == verb.id and (lease is None or self._is_for(lease, verb))
            if not is_same:
                raise in_use(verb.address, holder.id, holder.host, lease)
            if lease is not None:
                return self._existing(lease, verb)
        if self.ranges.all and self.ranges.of(verb.address) is None:
            if not self._rules.may_claim_outside(verb.address, is_lasting=bool(item.lasting)):
                return None
            shown = to_address(verb.address)
            self.effects.warn(
                f"outside {shown}", f"{shown} was claimed for {verb.id} outside {self.ranges}: no other host was asked"
            )
            return Vacancy(verb.address, subnet)
        if verb.is_kept and not self.pools.is_open(verb.address, subnet.range):
            raise NotReadyError(f"the address plan has just closed the kept {to_address(verb.address)}: try again")
        if refusal := self.pools.refusal_of_host(verb.address):
            raise OutOfRangeError(refusal)
        if self._must_wait(class_):
            return None
        return self._find_possessed(item, verb, subnet)

    def _find_possessed(self, item: Item, verb: ClaimAddress, subnet: Cidr) -> Vacancy | None:
        """Find a claimed address that has no known holder here, or ask its owner for the address."""
        exactly = Range(verb.address, verb.address + 1)
        if self.possession.possesses(*exactly):
            return Vacancy(verb.address, subnet) if self._rules.may_claim(verb) else None
        if item.waiter is None:
            item.waiter = self._searches.add_waiter(exactly, 1, exact=True)
        for peer in self._searches.owners(exactly).others:
            denied = item.waiter.refused.get(peer)
            if denied is not None and denied.reason is Denial.IN_USE:
                raise in_use(verb.address, denied.holder, name_of(peer))
        return None

    def _is_for(self, lease: Lease, verb: ClaimAddress) -> bool:
        """Whether a lease of this id answers a claim (S7). Devices on two hosts can have the same id."""
        is_meant = self.holders.is_meant(lease) or lease.is_renamed  # any host can confirm a renamed machine
        return is_meant and lease.class_ != BLOCK and _same_labels(lease, verb)

    def stop_search(self, item: Item) -> None:
        if item.waiter is not None:
            self._searches.remove_waiter(item.waiter)
            item.waiter = None


def claimed_by(verb: SingleRequest) -> Range | None:
    """The addresses that a request names, or None if it takes any address."""
    match verb:
        case ClaimAddress():
            return Range(verb.address, verb.address + 1)
        case AllocateBlock(subnet=Cidr() as subnet) if subnet.prefix_len == verb.prefix_len and not verb.is_new:
            return subnet.range
    return None


def _names_no_subnet(verb: SingleRequest) -> bool:
    if isinstance(verb, ClaimAddress):
        return False
    return verb.subnet is None or (isinstance(verb, Allocate) and verb.is_implied)


def _check_id(holder: str) -> None:
    if is_address(holder):
        raise RequestError(f"the id {holder} is an IP address: use the container's id, or `_` if it has none")


def is_address(holder: str) -> bool:
    if "." not in holder and ":" not in holder:  # true of nearly all ids, and faster than parsing
        return False
    try:
        parse_address(holder)
    except RequestError:
        return False
    return True


def _same_labels(lease: Lease, verb: Allocate | ClaimAddress) -> bool:
    return all(lease.labels.get(key) == verb.labels.get(key) for key in verb.same)


def _all_subnets_text(item: Item) -> str:
    return " or ".join(dict.fromkeys(str(source.subnet) for source in item.sources))
