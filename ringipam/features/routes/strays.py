"""Tells the other hosts which containers of this host need routes of their own, and where they may drop its routes.

A *stray* is an address that is behind this host although the ring does not say so, or although it lies among devices.

The owner of a part of a foreign prefix *yields* the prefix: it tells all hosts that its strays are all the containers
that it has there. Only then do they drop the routes to the rest. So containers keep their routes if their host is down,
runs release 0.7, or has more strays than its record holds.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import override

from ringipam.api.host import NoteGuest
from ringipam.core.conflicts.disputes import Disputes
from ringipam.core.documents.told import may_tell, tell, told, told_version
from ringipam.core.part import Part, Verbs
from ringipam.core.ring.intervals import difference, merged
from ringipam.core.settings import name_of
from ringipam.core.state import State
from ringipam.core.unleased.prefixes import read_prefixes
from ringipam.core.wire.limits import STRAYS_MAX
from ringipam.errors import RequestError
from ringipam.features.routes.lans import Lans
from ringipam.features.routes.unused import UnusedRanges
from ringipam.model.address import Cidr, Range
from ringipam.model.lease import (
    AMONG_DEVICES,
    BLOCK,
    CONTAINER,
    Lease,
    is_gateway_id,
    is_tunnel_address,
    needs_route,
)

KIND = "yields"
CHECK_MS = 5_000
"""How often a host without routes looks for prefixes to yield. The others are asked for routes after each change."""


class Strays(Part):
    def __init__(self, state: State, disputes: Disputes, lans: Lans, unused: UnusedRanges) -> None:
        super().__init__(state)
        self._state = state
        self._disputes = disputes
        self._lans = lans
        self._unused = unused
        self._of_plan: list[Range] = []
        self._in_foreign: dict[Cidr, list[Range]] = {}
        self._leased_for: object = None
        """What `_of_plan` and `_in_foreign` were computed from."""
        self._yielded: dict[tuple[str, str], frozenset[Cidr]] = {}
        self._yielded_for: object = None
        self._checking = self.timers.new(self._check, CHECK_MS, slows=True)
        self.shared.on_news.append(lambda _: self.enter())

    @override
    def verbs(self) -> Verbs:
        return {NoteGuest: self._note_guest}

    def _note_guest(self, request: int, verb: NoteGuest) -> None:
        for address in verb.addresses:
            self._unused.note_guest(address)
            lease = self.leases.at(address)
            if lease is not None and lease.is_among_devices:
                self.table.relabel(lease.changed({AMONG_DEVICES: ""}))
                self._leased_for = None
                self.publish(self.members.me.next_hops)
        self.effects.reply(request, None)

    @override
    def enter(self) -> None:
        if self.settings.routes == "off" and (self.pools.foreign.of_devices or self.yielded_by(self.me)):
            self._checking.within(CHECK_MS)

    def _check(self) -> None:
        """No route leads to a host without routes, so it has no strays to tell."""
        self._yield(self._owned_foreign())
        if not self.pools.foreign.of_devices:
            self._checking.stop()

    def publish(self, hops: tuple[int, ...]) -> None:
        """Tell all hosts where to send packets for this host's containers, also for those at addresses of others."""
        self._note_leases()
        # A user or machine of another ring is not behind this host, which only keeps its lease.
        kept = {lease.span for lease in self.leases.lasting.values()}
        carried = (piece for piece in self._disputes.strays if piece not in kept)
        strays = list(merged((*carried, *self._of_plan)))
        fitting = []
        for prefix in self._owned_foreign():
            if prefix not in self._in_foreign:
                self._in_foreign[prefix] = [lease.span for lease in self._leases_in(prefix)]
            with_these = list(merged((*strays, *self._in_foreign[prefix])))
            if len(with_these) <= STRAYS_MAX:
                strays = with_these
                fitting.append(prefix)
        published = tuple(strays[:STRAYS_MAX])
        if (hops, published) != (self.members.me.next_hops, self.members.me.strays):
            self.members.spread((), (self.members.publish(next_hops=hops, strays=published),), self.me)
        self._yield(fitting)

    def yielded_by(self, peer: str) -> frozenset[Cidr]:
        """A list counts only while its host runs the release that wrote it. An older release tells fewer strays."""
        if self._yielded_for != (version := told_version(self._state, KIND)):
            self._yielded_for = version
            lists = told(self._state, KIND).items()
            self._yielded = {
                (teller, words[0]): frozenset(read_prefixes(words[1:])) for teller, words in lists if words
            }
        member = self.members.get(peer)
        return self._yielded.get((peer, _by(member.release)), frozenset()) if member else frozenset()

    def _yield(self, prefixes: Iterable[Cidr]) -> None:
        wanted = frozenset(prefixes)
        is_current = may_tell(self._state) and not (self.history.unconfirmed or self.history.recovering)
        if is_current and wanted != self.yielded_by(self.me):
            words = [_by(self.settings.release), *sorted(map(str, wanted))] if wanted else []
            with suppress(RequestError):  # there are too many documents
                tell(self._state, KIND, words)

    def _owned_foreign(self) -> Iterator[Cidr]:
        """The containers of a former peer are on the same machine as its successor."""
        for prefix in self.pools.foreign.of_devices:
            if self.settings.name in map(name_of, self.possession.ring.owners(*prefix.range)):
                yield prefix

    def _note_leases(self) -> None:
        leased = len(self.leases), self.leases.by_number.keys()[-1:], self.register.puts, self.possession.ring_changes
        pools = self.pools
        at = pools.foreign, pools.all, pools.retired, self._lans.shared_networks, leased
        if at != self._leased_for:
            self._leased_for = at
            self._of_plan = list(merged(lease.span for lease in self._leases_by_plan()))
            self._in_foreign = {}

    def _leases_by_plan(self) -> Iterator[Lease]:
        """The holders here that are retired, among devices, or excluded by a pool or by this host."""
        yield from (lease for lease in self._within(self._lans.of_devices()) if lease.class_ in (CONTAINER, BLOCK))
        yield from self._within(self.pools.retired)
        yield from (lease for lease in self._within(self._lans.kept_clear()) if not is_gateway_id(lease.id))
        yield from (lease for lease in self._within(self.ranges.excluded) if not is_tunnel_address(lease))

    def _leases_in(self, prefix: Cidr) -> Iterator[Lease]:
        """A container may claim an excluded address. In the other foreign prefixes, a claim records a device."""
        on_the_wire = [*self._lans.announced(), *self._lans.shared_in_ranges()]
        is_excluded = not difference([prefix.range], self.pools.foreign.excluded)
        own = [*self._within([prefix.range]), *filter(None, [self.leases.block_over(prefix.start)])]
        owned = self.possession.ring.ranges_of(self.me, *prefix.range)
        lasting = (lease for span in owned for lease in self.register.held_within(*span))
        routed = [lease for lease in own if needs_route(lease) or (is_excluded and lease.is_among_devices)]
        routed += filter(needs_route, lasting)
        return (lease for lease in routed if not any(span.covers(lease.block.range) for span in on_the_wire))

    def _within(self, spans: Iterable[Range]) -> Iterator[Lease]:
        return (lease for span in spans for lease in self.holders.leases_within(*span))


def _by(release: str) -> str:
    return f"release={release}"
