"""A claim or block that a member has a copy of outlives its host, and nobody else gets its address (S45, S46).

It is watched from the takeover until somebody asks for its release, or its holder has an ordinary lease again. A
replica counts with what it had at its host's promise.
"""

from typing import override

from ringipam.api.cluster import RemovePeers
from ringipam.api.leases import Release
from ringipam.core.durable import Change, PutLease, PutPledge, PutRegistration, PutRound
from ringipam.core.events import Effect, Event
from ringipam.model.lease import BLOCK, STATIC, Lease, spare_pool
from sim.checkers.base import Checker, answers
from sim.world.cluster import BareWorld
from sim.world.host import Host, owned_by
from sim.world.requests import Request, frees, releases


class AdoptedClaimsStay(Checker):
    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._watched: dict[str, Lease] = {}
        """By lease number."""
        self._known: dict[tuple[str, int], set[str]] = {}
        """Coordinator and epoch of a round → the numbers of the leases that members had when they promised it."""
        self._is_forced = False

    @override
    def asked(self, request: Request) -> None:
        verb = request.verb
        self._is_forced |= isinstance(verb, RemovePeers) and verb.force
        if releases(verb):
            peer = self.world.hosts[request.host].peer
            for number, lease in list(self._watched.items()):
                is_reached = isinstance(verb, Release) or (peer is not None and number in peer.leases)
                if is_reached and frees(verb, lease):
                    del self._watched[number]

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        for change in changes:
            if type(change) is PutPledge:
                self._note_promise(host, change)
            elif type(change) is PutLease and self._watched:
                self._note_lease(change.lease)
            elif type(change) is PutRegistration and self._watched and change.registration.held:
                self._note_lease(change.registration.lease)

    def _note_promise(self, host: Host, change: PutPledge) -> None:
        stored = host.disk.durable
        known = self._known.setdefault((change.coordinator, change.pledge.epoch), set())
        known.update(registration.lease.lease for registration in stored.register.values() if registration.held)
        known.update(number for peer, number in stored.copies if peer in stored.replicas)

    def _note_lease(self, new: Lease) -> None:
        """The holder of an adopted lease may have claimed its address."""
        for number, lease in list(self._watched.items()):
            if (new.id, new.span) == (lease.id, lease.span) and not new.adopted_from:
                del self._watched[number]

    @override
    def committed(self, host: Host, changes: tuple[Change, ...]) -> None:
        for change in changes:
            if type(change) is PutRound and change.round.done and change.round.targets:
                self._taken_over(host, change)

    def _taken_over(self, coordinator: Host, change: PutRound) -> None:
        known = self._known.get((coordinator.settings.peer, change.epoch), set())
        registered = coordinator.disk.durable.register

        def is_taken(lease: Lease) -> bool:
            return any(lease.at in piece for piece in change.round.taken)

        # An adopted lease whose owner is removed in its turn stays like any other lease of that host.
        for number, lease in list(self._watched.items()):
            if is_taken(lease) and not (number in known and lease.at in registered and registered[lease.at].held):
                del self._watched[number]
        for target in self.world.hosts.values():
            if target.settings.peer in change.round.targets and not target.wanted:
                found = (lease for lease in _claims(target) if lease.lease in known and is_taken(lease))
                self._watched.update((lease.lease, lease) for lease in found)
        if coordinator.peer is not None:  # a claim that has waited for the takeover was made before this commit
            for lease in coordinator.peer.leases.values():
                self._note_lease(lease)

    @override
    def answered(self, request: Request) -> None:
        host = self.world.hosts[request.host]
        if host.stranger:
            return
        for new in (leased.lease for _, leased in answers(request)):
            for lease in self._watched.values():
                if new.span.intersect(lease.span) and not _agree(new, lease, host) and not self._is_excused(lease):
                    self.fail(f"{host.name} gave {new.address} to {new.id}, and {lease.id} of a removed host has it")

    @override
    def finished(self) -> None:
        disks = [host.disk.durable for host in self.world.hosts.values()]
        for number, lease in self._watched.items():
            changes = filter(None, (disk.register.get(lease.at) for disk in disks))
            ended = any(not change.held and change.lease.lease == number for change in changes)
            if ended and not self._is_excused(lease):
                self.fail(f"{lease.id} of a removed host has lost {lease.address}, and nobody has released it")

    def _is_excused(self, lease: Lease) -> bool:
        """Nothing is promised after an event of tier B."""
        doubts = self.world.doubts
        return self._is_forced or bool(doubts.forgetful or doubts.removed_alive) or doubts.excuses_lease(lease.at)


def _claims(host: Host) -> list[Lease]:
    """The claims and blocks that users have made on a host, in its own ranges."""
    owned = owned_by(host.disk.durable, host)
    return [
        lease
        for lease in host.disk.durable.leases.values()
        if lease.class_ in (STATIC, BLOCK) and not (lease.via or spare_pool(lease.id))
        if any(piece.covers(lease.span) for piece in owned)
    ]


def _agree(new: Lease, adopted: Lease, host: Host) -> bool:
    """Whether an answer is for the adopted lease itself, or for a container of an adopted block on the block's host."""
    if new.lease == adopted.lease:
        return True
    is_inside = adopted.class_ == BLOCK and new.class_ != BLOCK and adopted.span.covers(new.block.range)
    return is_inside and adopted.lease in host.disk.durable.leases
