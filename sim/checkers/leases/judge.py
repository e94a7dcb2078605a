"""No two users are told the same address at the same time, judged by requests and answers alone."""

from typing import NamedTuple, override

from ringipam.api.leases import LeaseList, Leases
from ringipam.core.durable import Change, PutRound
from ringipam.core.events import Effect, Event
from ringipam.model.address import address_text
from ringipam.model.lease import Lease
from sim.checkers.base import Checker, containers, handed_over
from sim.world.cluster import BareWorld
from sim.world.host import Host
from sim.world.network import TAIL_MS
from sim.world.requests import Request, frees, releases

COPIED_MS = 3_000 + TAIL_MS
"""A replica has every lease that is older than this, unless it is older itself. The age counts from the arrival of the
owner's message, which can be on its way for some seconds."""


class _Held(NamedTuple):
    host: str
    id: str
    lease: str


class NobodyWasToldTwice(Checker):
    """A user holds an address from the answer until they ask for its release, whatever the outcome of that."""

    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._held: dict[int, _Held] = {}
        self._leases: dict[str, Lease] = {}
        self._returned_ms: dict[str, int] = {}  # lease → when its user was first told
        self._expected: dict[int, list[tuple[int, _Held]]] = {}  # the expected entries of each requested list

    @override
    def wiped(self, host: Host) -> None:
        """The containers of a lost disk run on, and the host cannot release addresses that it no longer knows."""
        for address, held in list(self._held.items()):
            if held.host == host.name and held.lease not in host.disk.durable.leases:
                self._held[address] = held._replace(host=f"{host.name} before it lost its disk")

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        """A takeover ends the leases of dead hosts, as an operator has confirmed that they are off."""
        if numbers := handed_over(changes):
            self._held = {address: held for address, held in self._held.items() if held.lease not in numbers}
        for change in changes:
            if isinstance(change, PutRound) and change.round.done:
                gone = {other.name for other in self.world.hosts.values() if not other.wanted}
                for address, held in list(self._held.items()):
                    former = held.host not in self.world.hosts
                    if (former or held.host in gone) and any(address in taken for taken in change.round.taken):
                        del self._held[address]

    @override
    def asked(self, request: Request) -> None:
        verb = request.verb
        if releases(verb):
            for address, held in list(self._held.items()):
                if held.host == request.host and frees(verb, self._leases[held.lease]):
                    del self._held[address]
        elif isinstance(verb, Leases) and verb.id is None:
            asked = self._members(request.host) if verb.cluster else {request.host}
            is_wanted = verb.where.predicate()
            self._expected[request.number] = [
                (address, held)
                for address, held in self._held.items()
                if held.host in asked and is_wanted(self._leases[held.lease])
            ]

    def _members(self, host: str) -> set[str]:
        """The hosts whose leases a list of the cluster must contain, unless it names them as missing.

        If two hosts have the same identity, either may answer.
        """
        known = self.world.hosts[host].disk.durable.members
        twins = self.world.doubts.copies
        peers = {name: other.settings.peer for name, other in self.world.hosts.items() if name not in twins}
        return {host, *(name for name, peer in peers.items() if peer in known and not known[peer].standing.gone)}

    @override
    def answered(self, request: Request) -> None:
        if self.world.hosts[request.host].stranger:
            return
        for lease in (leased.lease for _, leased in containers(request)):
            if not self.world.releasing(request.host, lease):
                self._hold(request.host, lease)
        match request.answer:
            case LeaseList(leases, missing, copied) if request.number in self._expected:
                shown = {lease.lease for lease in leases}
                ages = dict(copied)
                for address, held in self._expected.pop(request.number):
                    if self._is_device(address, held):
                        continue
                    if held.host in ages:
                        known_ms = self.world.loop.now - 1_000 * (ages[held.host] + 1) - COPIED_MS
                        # After a clock has jumped, the age is wrong.
                        if self.world.clocks_stepped or self._returned_ms[held.lease] > known_ms:
                            continue
                    if held.lease not in shown and held.host not in missing and self._held.get(address) == held:
                        text = address_text(address)
                        self.fail(f"{request.host} does not list {text}, which {held.id} holds on {held.host}")

    def _is_device(self, address: int, held: _Held) -> bool:
        """A device has a lasting lease. As with users, a host lists it only once it has heard of it.

        That holds for its own host too, which forgets the lasting leases when it becomes a new peer (strict seed 2052).
        """
        known = (host.disk.durable.register.get(address) for host in self.world.hosts.values())
        return any(registration is not None and registration.lease.lease == held.lease for registration in known)

    def _hold(self, host: str, lease: Lease) -> None:
        now = _Held(host, lease.id, lease.lease)
        self._leases[lease.lease] = lease
        self._returned_ms.setdefault(lease.lease, self.world.loop.now)
        before = self._held.setdefault(lease.at, now)
        if before.lease == now.lease:
            self._held[lease.at] = now  # the host may have it back from a replica
        elif not self.world.doubts.excuses_lease(lease.at):
            self.fail(f"{lease.address} was told to {now.id} on {now.host}, and {before.id} on {before.host} holds it")
