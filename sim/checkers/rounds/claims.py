"""A claim that was answered does not end with its host, whether the host dies or leaves (safety.md S45).

Hosts of the release before promise neither. adoption.py follows the claims after a removal.
"""

from typing import NamedTuple, override

from ringipam.api.cluster import Leave, RemovePeers
from ringipam.api.leases import Release
from ringipam.core.durable import Change, DropLease, PutLease, PutRegistration
from ringipam.core.events import Asked, Effect, Event
from ringipam.core.wire.members import Standing
from ringipam.model.lease import BLOCK, EXPOSED, SETUP, STATIC, Lease, spare_pool
from sim.checkers.base import Checker, answers, handed_over
from sim.world.cluster import BareWorld
from sim.world.host import Host, owned_by
from sim.world.requests import Request, frees

SETTLED_MS = 10_000
"""The time after the last fault or start until every host has replica hosts that answer."""


class ClaimsAreCopiedFirst(Checker):
    """Checked only without faults, as a host that is cut off must answer without a copy."""

    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._started_ms = 0

    @override
    def restarted(self, host: Host) -> None:
        self._started_ms = self.world.loop.now

    @override
    def answered(self, request: Request) -> None:
        host = self.world.hosts[request.host]
        for _, leased in answers(request):
            lease = leased.lease
            is_held = _is_claim(lease) and lease.lease in host.disk.durable.leases
            if is_held and not self._is_copied(host, lease) and self._could_wait(host, request):
                self.fail(f"{host.name} told {lease.id} of {lease.address}, and no other host has a copy")

    def _is_copied(self, host: Host, lease: Lease) -> bool:
        key = host.settings.peer, lease.lease
        return any(key in other.disk.durable.copies for other in self.world.hosts.values())

    def _could_wait(self, host: Host, request: Request) -> bool:
        world = self.world
        if host.core is not None or not world.copies or host.stranger:
            return False
        known = host.disk.durable.members
        members = {peer for peer, member in known.items() if not member.standing.gone} - {host.settings.peer}
        able = {other.settings.peer for other in world.hosts.values() if other.up and not other.fenced}
        is_calm = world.network.whole and request.asked_ms - max(world.calm_since, self._started_ms) > SETTLED_MS
        has_time = world.loop.now - request.asked_ms < getattr(request.verb, "timeout_ms", 0) // 2
        return bool(members) and members <= able and is_calm and has_time


class _Kept(NamedTuple):
    lease: Lease
    leaver: str
    cluster: str


class LeaversKeepClaims(Checker):
    """`leave` ends no claim. Once its host has left, only the holder gets the address, until somebody releases it."""

    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._kept: list[_Kept] = []
        self._left: set[str] = set()
        self._releases: list[Request] = []
        self._is_forced = False

    @override
    def asked(self, request: Request) -> None:
        verb = request.verb
        self._is_forced |= isinstance(verb, RemovePeers) and verb.force
        if isinstance(verb, Release):
            self._releases = [*(release for release in self._releases if release.open), request]
            self._kept = [kept for kept in self._kept if not frees(verb, kept.lease)]

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        if not (isinstance(event, Asked) and isinstance(event.verb, Leave)):
            return
        if host.core is not None or not self.world.copies:
            return
        stored = host.disk.durable
        owned = owned_by(stored, host)
        lasting = {change.registration.lease.lease for change in changes if type(change) is PutRegistration}
        dropped = (stored.leases.get(change.lease) for change in changes if type(change) is DropLease)
        for lease in filter(None, dropped):
            is_own_claim = _is_claim(lease) and any(lease.at in piece for piece in owned)
            if is_own_claim and lease.lease not in lasting:
                self.fail(f"{host.name} leaves, and frees {lease.address} of {lease.id}")

    @override
    def committed(self, host: Host, changes: tuple[Change, ...]) -> None:
        for change in changes:
            if type(change) is PutRegistration and change.registration.lease.lease in handed_over(changes):
                self._watch(host, change.registration.lease)
            elif type(change) is PutLease and self._kept:  # the holder may have claimed its address
                claimed = change.lease.id, change.lease.at
                self._kept = [kept for kept in self._kept if (kept.lease.id, kept.lease.at) != claimed]
        if self._kept and host.standing is Standing.LEFT:
            self._left.add(host.settings.peer)

    def _watch(self, host: Host, lease: Lease) -> None:
        if not any(release.open and frees(release.verb, lease) for release in self._releases):
            self._kept.append(_Kept(lease, host.settings.peer, _cluster(host)))

    @override
    def answered(self, request: Request) -> None:
        host = self.world.hosts[request.host]
        for new in (leased.lease for _, leased in answers(request)):
            for lease, leaver, cluster in self._kept:
                is_lost = lease.at in new.span and new.id != lease.id and leaver in self._left
                if is_lost and _cluster(host) == cluster and not self._is_excused(lease):
                    self.fail(f"{host.name} gave {new.address} to {new.id}, and {lease.id} of a departed host has it")

    def _is_excused(self, lease: Lease) -> bool:
        """Nothing is promised after an event of tier B."""
        doubts = self.world.doubts
        return self._is_forced or bool(doubts.forgetful or doubts.removed_alive) or doubts.excuses_lease(lease.at)


def _cluster(host: Host) -> str:
    return host.disk.durable.meta.get("cluster", "")


def _is_claim(lease: Lease) -> bool:
    """Whether a user has asked for an address or block whose holder may be elsewhere."""
    is_of_host = lease.via or lease.returned_by or spare_pool(lease.id) or lease.id in (EXPOSED, SETUP)
    return lease.class_ in (STATIC, BLOCK) and not is_of_host
