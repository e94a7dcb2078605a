"""The address of a user or machine is theirs until they ask for its release (safety.md S29).

Judged by requests and answers alone, apart from the number of copies.
"""

from typing import override

from ringipam.api.cluster import Apply
from ringipam.api.leases import Release
from ringipam.api.request import Verb
from ringipam.core.wire.members import Standing
from ringipam.errors import RingIpamError
from ringipam.features.machines.requests import RemoveMachine
from ringipam.model.address import address_text
from ringipam.model.lease import LASTING, Lease, machine_of
from sim.checkers.base import Checker, answers
from sim.checkers.offered import of_groups
from sim.world.cluster import BareWorld
from sim.world.host import Host
from sim.world.requests import Request

SETTLED_MS = 10_000


class LastingLeasesLast(Checker):
    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._held: dict[int, Lease] = {}  # address → who was told that they have it, and has not asked for its release
        self._releases: list[Request] = []
        self._started_ms = 0
        self._planned: set[tuple[str, int]] = set()
        """The groups and their addresses in the latest plan. A plan without an address asks for its release."""
        self._before: tuple[Request, set[tuple[str, int]], dict[int, Lease]] | None = None
        """The latest request with a plan, the groups before it, and the leases that it ends unless it is refused."""

    @override
    def restarted(self, host: Host) -> None:
        self._started_ms = self.world.loop.now

    @override
    def asked(self, request: Request) -> None:
        verb = request.verb
        if isinstance(verb, Apply) and not verb.dry_run:
            planned, self._planned = self._planned, set(of_groups(verb.plan))
            ended = [at for at, lease in self._held.items() if not self._is_wanted(lease)]
            self._before = request, planned, {at: self._held.pop(at) for at in ended}
        elif isinstance(verb, Release | RemoveMachine):
            self._releases.append(request)
            for address, lease in list(self._held.items()):
                if ends(verb, lease):
                    del self._held[address]

    def _is_wanted(self, lease: Lease) -> bool:
        return lease.class_ != "group" or (lease.id, lease.at) in self._planned

    @override
    def answered(self, request: Request) -> None:
        if self.world.hosts[request.host].stranger:
            return
        if self._before is not None and self._before[0] is request and isinstance(request.answer, RingIpamError):
            _, self._planned, kept = self._before
            self._held |= kept
        for lease in (leased.lease for _, leased in answers(request)):
            held = self._held.get(lease.at)
            if held is not None and held.id != lease.id and not self._excused(lease.at):
                self.fail(f"{request.host} gave {lease.address} to {lease.id}, and {held.id} still has it")
            if lease.class_ in LASTING:
                self._count_copies(request.host, lease)
                may_have_ended = any(self._may_have_ended(other, request, lease) for other in self._releases)
                if self._is_wanted(lease) and not may_have_ended:
                    self._held[lease.at] = lease

    def _may_have_ended(self, release: Request, request: Request, lease: Lease) -> bool:
        """Whether a release took effect after `request`, or still can."""
        verb = release.verb
        return ends(verb, lease) and (release.open or release.asked_ms >= request.asked_ms)

    def _count_copies(self, host: str, lease: Lease) -> None:
        """Two other hosts know the lease before its holder does. While fewer can be reached, one is enough."""
        known = self.world.hosts[host].disk.durable.members
        members = {peer for peer, member in known.items() if member.standing is Standing.MEMBER}
        members.discard(self.world.hosts[host].settings.peer)
        wanted = min(self.world.copies, len(members))
        if self.world.loop.now - max(self.world.calm_since, self._started_ms) < SETTLED_MS or not self._all_up(members):
            wanted = min(wanted, 1)
        knowing = sum(lease.at in machine.disk.durable.register for machine in self.world.hosts.values())
        if knowing <= wanted and not self.world.doubts.forgetful:
            self.fail(f"{host} told {lease.id} of {lease.address}, which only {knowing} hosts know")

    def _all_up(self, peers: set[str]) -> bool:
        up = {host.settings.peer for host in self.world.hosts.values() if host.up}
        return self.world.network.whole and peers <= up

    @override
    def finished(self) -> None:
        """Every member knows every lasting lease, unless it has just started and gives no lasting leases yet."""
        for host in self.world.members():
            if host.peer is not None and self.world.copies and not host.peer.register.compared:
                continue
            known = host.disk.durable.register
            for address, lease in self._held.items():
                change = known.get(address)
                if (change is None or change.lease.id != lease.id or not change.held) and not self._excused(address):
                    self.fail(f"{host.name} does not know that {lease.id} has {address_text(address)}")

    def _excused(self, address: int) -> bool:
        return self.world.doubts.excuses_lease(address)


def ends(verb: Verb, lease: Lease) -> bool:
    """Whether this request can release a lease that all hosts know."""
    if isinstance(verb, RemoveMachine):
        return machine_of(lease.id) == f"machine:{verb.name}"
    return (
        isinstance(verb, Release) and verb.id in (lease.id, machine_of(lease.id)) and verb.lease in (None, lease.lease)
    )
