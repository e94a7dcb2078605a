"""The peer: passes each event to the parts of the protocol, and returns the effects.

It has no I/O and no clock. The runtime and the simulator both drive it (docs/design.md, "One protocol core, two
drivers").
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, assert_never

from ringipam.address import Cidr, Range
from ringipam.core.allocator import Allocator
from ringipam.core.brought import Brought
from ringipam.core.confirmations import Confirmations
from ringipam.core.demand import Demand
from ringipam.core.dhcp import Dhcp
from ringipam.core.disputes import Disputes
from ringipam.core.donor import Donor
from ringipam.core.durable import PutMeta, Stored
from ringipam.core.election import Election
from ringipam.core.events import (
    Asked,
    Cancelled,
    DeadlinePassed,
    DialFailed,
    Effect,
    Event,
    LinkDown,
    LinkUp,
    NotUnderstood,
    PastLeasesFound,
    Received,
)
from ringipam.core.explaining import Explaining
from ringipam.core.groupleases import GroupLeases
from ringipam.core.groups import Groups
from ringipam.core.lasting import Lasting
from ringipam.core.leaving import Leaving
from ringipam.core.links import Links
from ringipam.core.listing import Listings
from ringipam.core.lookout import Lookout
from ringipam.core.machines import Machines
from ringipam.core.neighbours import NeighbourExchange
from ringipam.core.nexthops import NextHops
from ringipam.core.obstacles import Obstacles
from ringipam.core.part import Part
from ringipam.core.planner import Planner
from ringipam.core.pledges import Pledges
from ringipam.core.recovery import Recovery
from ringipam.core.rejoin import Rejoins
from ringipam.core.removal import Removals
from ringipam.core.removalplan import RemovalPlans
from ringipam.core.replication import Replication
from ringipam.core.resolutions import Resolutions
from ringipam.core.rng import Rng
from ringipam.core.routing import Router
from ringipam.core.search import Searches
from ringipam.core.settings import Settings
from ringipam.core.spares import Spares
from ringipam.core.spreading import Spreading
from ringipam.core.state import State
from ringipam.core.support import Supporter
from ringipam.core.usage import Usage
from ringipam.core.views import Views
from ringipam.core.virtual import VirtualAddresses
from ringipam.core.voters import Voters
from ringipam.errors import RingIpamError
from ringipam.lease import Lease
from ringipam.messages import (
    Accept,
    Accepted,
    Body,
    Envelope,
    Hello,
    Introduce,
    Message,
    Prepare,
    Promise,
    Refused,
    Rejected,
    StartElection,
)
from ringipam.ring.ring import Ring

BEFORE_THE_RING = frozenset((Prepare, Accept, StartElection, Promise, Accepted, Rejected, Introduce))
"""The messages that a host without a ring accepts."""


class Peer:
    """A state machine. `now` is in integer milliseconds and never decreases. `rng` is the only source of randomness."""

    def __init__(self, settings: Settings, stored: Stored, rng: Rng, now: int) -> None:
        self._state = state = State(settings, stored, rng, now)
        self.space = state.use.space
        """The free and the resting addresses. For checkers and tests, which only read it."""
        self.register = state.register
        """The lasting leases. Also for checkers and tests only."""
        self.shared = state.shared
        """The documents that all hosts share. Also for checkers and tests only."""
        self._links = links = Links(state, stored)
        self._router = Router(state, links)
        self._election = Election(state, links, stored)
        usage = Usage(state)
        self._spreading = Spreading(state, links, usage)
        self._searches = Searches(state, self._router)
        obstacles = Obstacles(state, self._election, self._searches)
        self._donor = Donor(state, links, stored)
        self._dhcp = Dhcp(state)
        virtual = VirtualAddresses(state)
        confirmations = Confirmations(state, self._donor, self._dhcp, virtual)
        lasting = Lasting(state, confirmations, self._dhcp, virtual)
        demand = Demand(state, self._searches, obstacles)
        self._allocator = Allocator(state, self._election, self._searches, demand, obstacles, lasting, self._dhcp)
        listings = Listings(state)
        pledges = Pledges(state, links)
        self._removals = Removals(state, links, pledges, RemovalPlans(state, pledges, listings), stored)
        self._leaving = Leaving(state, self._allocator, self._donor, self._removals, pledges)
        rejoins = Rejoins(state, links, self._election)
        disputes = Disputes(state, links, self._searches)
        resolutions = Resolutions(state, links, disputes)
        self._replication = Replication(state, links, stored)
        self._explaining = Explaining(state)
        voters = Voters(state, stored)
        planner = Planner(state, self._explaining, voters)
        supporter = Supporter(state, voters)
        groups = Groups(state, voters, supporter, virtual)
        spares = Spares(state, self._allocator)
        machines = Machines(state, self._allocator, lasting, self._dhcp)
        self._parts: tuple[Part, ...] = (
            links,
            self._election,
            self._spreading,
            self._searches,
            demand,
            self._allocator,
            self._donor,
            self._dhcp,
            virtual,
            confirmations,
            lasting,
            listings,
            pledges,
            self._removals,
            self._leaving,
            rejoins,
            disputes,
            resolutions,
            self._replication,
            Recovery(state, links, listings, rejoins),
            Brought(state, stored, self._searches, lasting),
            planner,
            usage,
            self._explaining,
            NextHops(state, disputes),
            voters,
            supporter,
            groups,
            GroupLeases(state, lasting),
            NeighbourExchange(state),
            Lookout(state),
            spares,
            machines,
            Views(
                state,
                links,
                self._election,
                self._allocator,
                obstacles,
                self._leaving,
                disputes,
                resolutions,
                self._replication,
                planner,
                usage,
                groups,
                spares,
                machines,
            ),
        )
        self.connect_parts()
        self._came_by = 0
        state.effects.whence = lambda: links.whence(self._came_by)

    def connect_parts(self) -> None:
        """Collect the handlers of all parts. Several parts may handle the same message."""
        self._messages: dict[type[Body], list[Callable[[str, Any], None]]] = {}
        for part in self._parts:
            for kind, handler in part.messages().items():
                self._messages.setdefault(kind, []).append(handler)
        self._timed = [part for part in self._parts if type(part).deadline is not Part.deadline]
        self._verbs = {kind: handler for part in self._parts for kind, handler in part.verbs().items()}

    def start(self, now: int) -> list[Effect]:
        """Call this once, before the first event. The number of this start is stored before any message (S13, S16)."""
        state, history = self._state, self._state.history
        state.effects.now = now
        state.effects.change(PutMeta("boots", str(history.boot)))
        state.effects.change(history.commits.begin())
        for part in self._parts:
            part.start()
        return self._finish_step()

    def step(self, event: Event, now: int) -> list[Effect]:  # noqa: C901  # a line or two for each kind of event
        """Process an event. Returns its effects, in the order in which they must become visible."""
        self._state.effects.now = max(now, self._state.effects.now)
        self._came_by = 0
        match event:
            case Received(link, message):
                self._receive(link, message)
            case NotUnderstood(link, kind):
                self._links.not_understood(link, kind)
            case Asked(request, verb):
                try:
                    self._verbs[type(verb)](request, verb)
                except RingIpamError as error:
                    self._state.effects.reply(request, error)
            case DeadlinePassed():
                for part in self._parts:
                    part.tick()
            case Cancelled(request):
                for part in self._parts:
                    part.cancel(request)
            case LinkUp():
                self._links.up(event)
            case LinkDown(link, reason):
                peer = self._links.down(link, reason)
                self._router.lost(peer)
                self._spreading.lost(peer)
            case PastLeasesFound(number, past):
                self._explaining.past_read(number, past)
            case DialFailed(address, reason):
                self._links.dial_failed(address, reason)
            case _:
                assert_never(event)
        return self._finish_step()

    def note_clock(self, behind_ms: int) -> None:
        """The date is later than the time of the next step by so much, as the host's clock was corrected."""
        self._state.effects.note_clock(behind_ms)

    @property
    def deadline(self) -> int | None:
        """When the peer needs `DeadlinePassed`, in ms. It may come late, but not early."""
        return min([part.deadline for part in self._timed])

    # ── for drivers, checkers and tests ──────────────────────────────────────────────────────────

    @property
    def ring(self) -> Ring | None:
        return self._state.possession.ring if self.cluster else None

    @property
    def cluster(self) -> str:
        """The cluster id, or "" while there is no ring."""
        return self._state.possession.cluster

    @property
    def leases(self) -> Mapping[str, Lease]:
        leases: Mapping[str, Lease] = self._state.leases.by_number
        return leases

    @property
    def ranges(self) -> tuple[Cidr, ...]:
        return self._state.ranges.all

    @property
    def complete(self) -> bool:
        """Whether an owner is known for every address of the ranges."""
        return self._state.possession.complete()

    def possessed(self) -> list[Range]:
        """The ranges that this peer may issue and grant (safety.md, "Possession")."""
        return self._state.possession.possessed()

    def linked(self, peer: str) -> bool:
        """Whether there is a usable link to `peer`."""
        return self._links.link_to(peer) is not None

    def queues(self) -> dict[str, int]:
        """The lengths of all queues and caches that could grow without bound."""
        return {
            "waiting requests": self._allocator.request_count,
            "searches": self._searches.under_way,
            "requests held for a witness": self._donor.held,
            **self._links.counts(),
            **self._router.counts(),
            **self._state.members.rumours.counts(),
        }

    # ── dispatch ─────────────────────────────────────────────────────────────────────────────────

    def _finish_step(self) -> list[Effect]:
        """Try waiting requests again if something changed, and return the effects."""
        effects = self._state.effects
        if effects.registered:
            self._dhcp.note_changes()
            effects.registered.clear()
        if effects.moved:
            self._searches.moved(effects.moved)
            effects.moved.clear()
        if effects.retry_requests:
            effects.retry_requests = False
            self._allocator.retry()
        if self._state.leases.changed:
            self._replication.note_changes()
        self._searches.tick()
        return effects.drain(lambda changes: self._state.history.commits.commit(changes, effects.now))

    def _receive(self, link: int, message: Message) -> None:
        match message:
            case Envelope():
                self._came_by = link
                neighbour = self._links.peer_of(link)
                if neighbour is not None and self._router.received(neighbour, message):
                    origin = message.origin or neighbour
                    if origin == neighbour:
                        self._links.note_ring(neighbour)
                        if self._links.reveals_duplicate(link, message.body):
                            return
                    self._deliver(origin, message.body)
            case Hello():
                self._greeted(link, message)
            case Refused(reason):
                self._links.refused(link, reason)
            case _:
                assert_never(message)

    def _greeted(self, link: int, hello: Hello) -> None:
        state = self._state
        if not self._links.greeted(link, hello):
            return
        if hello.cluster and not state.possession.cluster:
            self._election.adopt(hello.cluster, hello.ranges, hello.peer)
        if not state.possession.cluster and not hello.observer:
            self._election.met(hello.peer)
        if hello.cluster and hello.cluster == state.possession.cluster:
            if state.ranges.learn(hello.ranges):
                self._links.greet_all()
            elif len(state.ranges.all) > len(hello.ranges):
                self._links.greet(hello.peer)
            state.members.meet(hello.peer, self._links.address_at(link, hello))
            if state.me < hello.peer:  # one exchange is enough for both
                self._spreading.reconcile(hello.peer)

    def _deliver(self, origin: str, body: Body) -> None:
        """Handle the body of an envelope for this peer, from its own ring."""
        kind = type(body)
        if self._state.possession.cluster or kind in BEFORE_THE_RING:
            for handler in self._messages[kind]:
                handler(origin, body)
