"""What holds even where two holders of an address are excused (use.py): after old disks, clones and a second ring."""

from typing import override

from ringipam.core.durable import BeginAnew, Change, DropLease, PutLease
from ringipam.core.events import Effect, Event
from sim.checkers.base import Checker, answers, restores
from sim.checkers.holders.use import EachAddressHasOneUser
from sim.world.cluster import BareWorld
from sim.world.host import Host
from sim.world.requests import Request


class OldDataIsVerified(Checker):
    """With `--on-restart verify`, an old disk is no excuse while any member remembers more of its host (S12)."""

    def __init__(self, world: BareWorld, uses: EachAddressHasOneUser) -> None:
        super().__init__(world)
        self._uses = uses
        self._knowing: dict[str, set[str]] = {}
        """Peer whose disk was put back → the peers whose disks show that."""
        uses.promises.append(self._promised)

    @override
    def wiped(self, host: Host) -> None:
        peer, lapses = host.settings.peer, self.world.doubts.lapses
        for knowing in self._knowing.values():
            knowing.discard(peer)
        self._knowing.pop(peer, None)
        if host.settings.verify and lapses and lapses[-1].peer == peer and host.name not in self.world.doubts.copies:
            positions = {
                member.settings.peer: member.disk.durable.positions.get(peer) for member in self.world.members()
            }
            self._knowing[peer] = {
                other
                for other, position in positions.items()
                if position is not None and position.number > lapses[-1].known and other in host.disk.durable.members
            }

    def _promised(self, host: Host) -> dict[int, str]:
        if not (knowing := self._knowing.get(host.settings.peer)):
            return {}
        members = host.disk.durable.members
        sound = (member.settings.peer for member in self.world.members() if member.name not in self.world.doubts.copies)
        if not any(peer in knowing and not members[peer].standing.gone for peer in sound):
            return {}
        uses = self._uses.users(self.world.address_range.range)
        return {at: f"{use}, as no member had confirmed the old data" for use in uses for at in range(*use.span)}


class FormerUsersStay(Checker):
    """Once a host of a second ring has joined and was heard, nobody gets the addresses of that ring's users (S36)."""

    def __init__(self, world: BareWorld, uses: EachAddressHasOneUser, hosts: tuple[str, ...]) -> None:
        super().__init__(world)
        self._uses = uses
        self._hosts = [world.hosts[name] for name in hosts]
        self._known: dict[str, tuple[str, set[str]]] = {}
        """Host → the peer that it became in the other ring, and the numbers of the lasting leases that it knew."""
        self._has_lost_data = False
        uses.promises.append(self._promised)

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        for change in changes:
            if isinstance(change, BeginAnew) and host in self._hosts and not host.fenced:
                held = {
                    registration.lease.lease
                    for registration in host.disk.durable.register.values()
                    if registration.held
                }
                self._known[host.name] = change.peer, held

    @override
    def wiped(self, host: Host) -> None:
        self._has_lost_data = True

    def _promised(self, host: Host) -> dict[int, str]:
        if not self._known or self._has_lost_data or self._uses.lapses or self.world.doubts.copies:
            return {}
        members = self.world.members()
        if any(joining not in members for joining in self._hosts):
            return {}
        numbers = {
            number
            for name, (peer, held) in self._known.items()
            if self.world.hosts[name].settings.peer == peer and self._uses.has_joined(name, host.name)
            for number in held
        }
        uses = self._uses.users(self.world.address_range.range) if numbers else ()
        brought = (use for use in uses if not use.host and use.lease is not None and use.lease.lease in numbers)
        return {use.span.start: f"{use} of the former ring" for use in brought}


class RecoverySparesTheLiving(Checker):
    """A host takes no leases from a replica while the members hear its twin, whose leases they are (S35).

    It would go on as a sound peer, and nothing would show that the containers of one machine run twice.
    """

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        world = self.world
        twin = world.hosts.get(world.doubts.copies.get(host.name, ""))
        if twin is None or not twin.up or twin.settings.peer != host.settings.peer or not restores(changes):
            return
        if world.calm_since > world.doubts.copied_ms or not host.fenced:
            return  # it may not have been able to hear of its twin
        sound = [member for member in world.members() if member.up and member not in (host, twin)]
        near = [member for member in sound if world.network.linked(host.name, member.name)]
        far = [member for member in sound if world.network.linked(twin.name, member.name)]
        only_far = [member for member in far if member not in near]
        if any(world.network.linked(here.name, there.name) for here in near for there in only_far):
            self.fail(f"{host.name} takes over the leases of {host.settings.peer}, which is running on {twin.name}")


class RecoveryKeepsWhatWasTold(Checker):
    """A host keeps the leases that it has answered with since its disk was put back, whatever a replica says (S27).

    Operators stop the containers that a host has forgotten, so no other checker would miss these.
    """

    def __init__(self, world: BareWorld, uses: EachAddressHasOneUser) -> None:
        super().__init__(world)
        self._uses = uses
        self._returned: dict[str, set[str]] = {}
        """Host → the numbers of these leases."""

    @override
    def wiped(self, host: Host) -> None:
        self._returned[host.name] = set()

    @override
    def restarted(self, host: Host) -> None:
        if host.name in self.world.doubts.copies:  # it cannot tell the work of a clone from data that it has lost
            self._returned.pop(host.name, None)

    @override
    def answered(self, request: Request) -> None:
        if request.host in self._returned:
            self._returned[request.host].update(leased.lease.lease for _, leased in answers(request))

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        if not self._returned.get(host.name) or not restores(changes):
            return
        dropped = self._returned[host.name] & {change.lease for change in changes if isinstance(change, DropLease)}
        kept = {(change.lease.id, change.lease.span) for change in changes if isinstance(change, PutLease)}
        for use in self._uses.on(host.name):
            if use.lease is not None and use.lease.lease in dropped and (use.holder, use.span) not in kept:
                self.fail(f"{host.name} forgets that the {use} has {use.lease.address}")
