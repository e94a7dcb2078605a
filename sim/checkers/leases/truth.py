"""An error for lack of space is true: no host had a free address of the subnet throughout the request.

This is checked only without faults, as otherwise the host with the space may be unreachable.

A time-out counts as such an error if the request had time enough. The time in which its host searches the network for
devices does not count: each granted address needs a search (safety.md S37), and each search waits for the one before.
The manual says that a time-out of a second or two can be too short then. A longer time-out is never excused.
"""

from itertools import chain
from typing import NamedTuple, override

from ringipam.api.host import LookAround, ToSearch
from ringipam.api.leases import Allocate, AllocateAll
from ringipam.core.durable import Change
from ringipam.core.events import Effect, Event
from ringipam.core.wire.members import Standing
from ringipam.errors import NoSpaceError, RequestTimeoutError
from sim.checkers.base import Checker
from sim.checkers.offered import offered, sources
from sim.world.cluster import BareWorld
from sim.world.host import Host
from sim.world.requests import Request, parts

SETTLED_MS = 15_000
"""The time after the last fault until all links are back and all members count as alive."""
ENOUGH_MS = 1_000
"""The time in which a request must get a free address of another host, apart from searches for devices."""
EXCUSED_MS_MAX = 2_000


class _Wanted(NamedTuple):
    """One requested address."""

    asker: str
    verb: Allocate
    free: dict[str, None]
    """The hosts that have had a free address ever since the request."""
    searched_ms: int
    """`_searched_ms` of the asker when the request came."""


class NoSpaceIsTrue(Checker):
    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._open: dict[int, list[_Wanted]] = {}  # request → each address that it is for
        self._searching: dict[str, int] = {}  # host → since when it searches for devices
        self._searched: dict[str, int] = {}  # host → how long its finished searches took

    def _searched_ms(self, host: str) -> int:
        """How long a host has searched for devices so far."""
        now = self.world.loop.now
        return self._searched.get(host, 0) + now - self._searching.get(host, now)

    def _end_search(self, host: str) -> None:
        self._searched[host] = self._searched_ms(host)
        self._searching.pop(host, None)

    @override
    def asked(self, request: Request) -> None:
        if isinstance(request.verb, LookAround):
            self._end_search(request.host)
        calm = self.world.loop.now - self.world.calm_since > SETTLED_MS and self.world.network.whole
        if calm and isinstance(request.verb, Allocate | AllocateAll):
            self._open[request.number] = [
                _Wanted(
                    request.host,
                    verb,
                    {host.name: None for host in self._donors(request.host) if self._free(host, request.host, verb)},
                    self._searched_ms(request.host),
                )
                for verb in parts(request.verb)
                if isinstance(verb, Allocate)
            ]

    def _donors(self, asker: str) -> list[Host]:
        """The hosts that may grant space to the asker. A newcomer needs a third host as a witness (safety.md S4)."""
        members = self.world.members()
        peer = self.world.hosts[asker].settings.peer
        known = any(claim.owner == peer for host in members for claim in host.disk.durable.tokens.values())
        return members if known or sum(1 for host in members if host.up) > 2 else []

    def _free(self, host: Host, asker: str, verb: Allocate) -> bool:
        """Whether this host has an address for a request."""
        if host.peer is None or host.standing is not Standing.MEMBER or not host.peer.possessed():
            return False  # hosts that are fenced, wait for verification or leave issue nothing
        pieces = offered(host, verb, host.peer.ranges, asked=host.name == asker)
        if verb.pool:  # the asker's plan says where the pool is, also to a host that has not heard of that plan
            pool = sources(verb, (), self.world.hosts[asker])[0].subnet.range
            pieces = [part for piece in pieces if (part := piece.intersect(pool))]
        return any(host.peer.space.pick(*piece) is not None for piece in pieces)

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        if not self._open:
            return
        for wanted in chain.from_iterable(self._open.values()):
            if host.name in wanted.free and not self._free(host, wanted.asker, wanted.verb):
                del wanted.free[host.name]

    @override
    def crashed(self, host: Host) -> None:
        self._end_search(host.name)
        for wanted in chain.from_iterable(self._open.values()):
            wanted.free.pop(host.name, None)
        for number in [number for number in self._open if self.world.requests[number].host == host.name]:
            del self._open[number]

    @override
    def answered(self, request: Request) -> None:
        if isinstance(request.answer, ToSearch) and request.answer.search:
            self._searching.setdefault(request.host, self.world.loop.now)
        found = self._open.pop(request.number, None)
        if not found or self.world.calm_since > request.asked_ms - SETTLED_MS:
            return
        searched_ms = self._searched_ms(request.host) - found[0].searched_ms
        was_short = searched_ms > 0 and self.world.loop.now - request.asked_ms - searched_ms < ENOUGH_MS
        if isinstance(request.answer, RequestTimeoutError) and was_short and found[0].verb.timeout_ms <= EXCUSED_MS_MAX:
            return
        if isinstance(request.answer, NoSpaceError | RequestTimeoutError) and all(wanted.free for wanted in found):
            free = sorted({name for wanted in found for name in wanted.free})
            self.fail(f"{request.host} said {request.answer} while {free} had free addresses")
