"""All members know the same ranges in the end, and issue addresses of a new one only when two hosts know it."""

from typing import override

from ringipam.api.cluster import AddRange
from ringipam.core.durable import Change, PutLease, PutRange
from ringipam.core.events import Effect, Event
from ringipam.errors import RequestTimeoutError
from ringipam.model.address import Cidr
from sim.checkers.base import Checker
from sim.world.cluster import BareWorld
from sim.world.host import Host
from sim.world.requests import Request


class RangesAreAgreedOn(Checker):
    """No two ranges overlap, whoever added them, and operators are told the truth about new ranges."""

    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._known: dict[Cidr, str] = {}  # range → the first host that had it
        self._confirmed: dict[Cidr, str] = {}  # range → the peer that reported it as added

    @override
    def committed(self, host: Host, changes: tuple[Change, ...]) -> None:
        if host.stranger:
            return
        for change in changes:
            if type(change) is PutRange and change.range not in self._known:
                new = change.range
                for other, first in self._known.items():
                    if other.range.intersect(new.range):
                        self.fail(f"{host.name} manages {new}, and {first} manages {other}")
                self._known[new] = host.name

    @override
    def answered(self, request: Request) -> None:
        if not isinstance(request.verb, AddRange):
            return
        new, host = request.verb.range, self.world.hosts[request.host]
        has = _ranges(host)
        if isinstance(request.answer, dict):
            self._confirmed[new] = host.settings.peer
            if new not in has:
                self.fail(f"{host.name} told that {new} was added, and manages {', '.join(map(str, has))}")
        elif isinstance(request.answer, RequestTimeoutError) and new in has:
            self.fail(f"{host.name} manages {new}, and said: {request.answer}")

    @override
    def settled(self) -> None:
        members = self.world.members()
        peers = {host.settings.peer for host in members}
        for host in members:
            has = _ranges(host)
            if has != _ranges(members[0]):
                self.fail(f"{host.name} manages {has}, {members[0].name} {_ranges(members[0])}")
            for new, confirmed_by in self._confirmed.items():
                if new not in has and confirmed_by in peers:  # a range that only a dead host knew is lost
                    self.fail(f"{new} was added, and {host.name} does not know it")


def _ranges(host: Host) -> list[Cidr]:
    return [Cidr(*found) for found in sorted(host.disk.durable.ranges.items())]


class NewRangesAreKnownToTwo(Checker):
    """At the first lease in an added range, a second member has it on disk, if there is one."""

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        for change in changes:
            if type(change) is PutLease and not host.stranger and not change.lease.ticket:  # or it is by routes
                at = change.lease.at
                if not any(at in cidr.range for cidr in self.world.founded):
                    self._look(host, at)

    def _look(self, host: Host, address: int) -> None:
        others = [other for other in self.world.hosts.values() if other is not host and not other.stranger]
        if any(address in cidr.range for other in others for cidr in _ranges(other)):
            return
        known = host.disk.durable.members.items()
        left = [peer for peer, member in known if peer != host.settings.peer and not member.standing.gone]
        if left:
            self.fail(f"{host.name} issues from a new range that none of {', '.join(left)} has stored")
