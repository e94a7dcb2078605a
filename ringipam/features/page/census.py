"""Counts containers apart from the addresses in blocks, which are leased as a whole."""

from collections import Counter, defaultdict
from collections.abc import Iterable

from ringipam.core.part import Part
from ringipam.core.plan.networks import CurrentNetworks
from ringipam.features.page.messages import Census, InNetwork, Total, Use
from ringipam.model.address import Cidr, Range
from ringipam.model.lease import BLOCK, CONTAINER, EXPOSED, GATEWAY, SETUP, SPARE, Lease
from ringipam.model.networks import Networks
from ringipam.model.plan import POOLS_MAX

LEASES_PER_MS = 2
"""A count looks at every lease. So a host with 10,000 leases counts at most every 5 s."""


def is_container(lease: Lease) -> bool:
    """static/networks.js has the same rule. The id of a host's address in its tunnel begins like that of a gateway."""
    return lease.class_ == CONTAINER and not lease.id.startswith((GATEWAY, SPARE)) and lease.id not in (SETUP, EXPOSED)


def _is_block(lease: Lease) -> bool:
    return lease.class_ == BLOCK and not lease.id.startswith(SPARE)


def use_of(span: Range, book: Iterable[tuple[int, Lease]]) -> Use:
    """A container with several addresses counts once, if they have the same id."""
    lo, hi = span
    ids = set()
    in_blocks = 0
    for at, lease in book:
        if lease.class_ != BLOCK:
            if lo <= at < hi and is_container(lease):
                ids.add(lease.id)
        elif _is_block(lease):
            in_blocks += max(0, min(hi, lease.span.end) - max(lo, lease.span.start))
    return Use(len(ids), in_blocks)


def _in_networks(networks: Networks, book: Iterable[tuple[int, Lease]]) -> tuple[InNetwork, ...]:
    if not networks:
        return ()
    ids: defaultdict[str, set[str]] = defaultdict(set)
    blocks: Counter[str] = Counter()
    for at, lease in book:
        if name := networks.of(at):
            if is_container(lease):
                ids[name].add(lease.id)
            elif _is_block(lease):
                blocks[name] += 1
    used = (name for name in networks.subnets if name in ids or name in blocks)
    return tuple(InNetwork(networks.subnets[name][0].start, len(ids[name]), blocks[name]) for name in used)[:POOLS_MAX]


class OwnCensus:
    """This host's counts. They are renewed only after a change."""

    def __init__(self, part: Part) -> None:
        self._part = part
        self._current = CurrentNetworks()
        self._census = Census(ranges=(), networks=())
        self._commit, self._next_ms = -1, 0
        self._places: tuple[tuple[Cidr, ...], Networks] | None = None

    @property
    def networks(self) -> Networks:
        return self._current(self._part.shared)

    def __call__(self) -> Census:
        part, networks = self._part, self.networks
        ranges = tuple(part.ranges.all)
        commit = part.history.commits.number
        now = part.effects.now
        if self._places != (ranges, networks) or (commit != self._commit and now >= self._next_ms):
            book = list(part.leases.by_address())
            uses = tuple(use_of(whole.range, book) for whole in ranges)
            lasting = part.register.held_within()
            leases = sum(not lease.id.startswith(SPARE) for _, lease in book)
            leases += sum(part.possession.ring.at(lease.at).owner == part.me for lease in lasting)
            self._census = Census(uses, _in_networks(networks, book), Total(leases))
            self._places = (ranges, networks)
            self._commit = commit
            self._next_ms = now + (len(book) + len(lasting)) // LEASES_PER_MS
        return self._census
