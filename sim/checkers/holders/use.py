"""No two hosts use one address at any instant, whatever for.

This is judged by what happens outside of the core. Somebody uses an address

* as a container or with a whole block: from the answer that names it until a release is requested, or until the machine
  of the host is switched off;
* as a user or a machine: from the answer until a release is requested, on any host;
* as a device that was claimed by hand: from the answer on, until an operator gives it another address;
* as a group or for a service: while a kernel has it configured. Nobody else may have the address when a group gets
  its lease, unless that is excused. A group that was leased beside an excused holder may come up later;
* as a machine that gets it by DHCP: while a server offers it.

Only tier B and the known limits of docs/safety.md are excused (`Lapse`), and only until the host in
question has noticed and could be heard for a while. Some promises hold even then: addresses that were taken over rest,
an owner that was told of a lease does not issue its addresses, and those in `promises`. And what was excused
must be shown as a conflict, so that operators can end it. The strict profile excuses nothing.
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import combinations
from typing import NamedTuple, override

from msgspec.structs import replace

from ringipam.api.cluster import RemovePeers, Resolve, ResolvedReport
from ringipam.api.leases import ClaimAddress, Release
from ringipam.core import keys
from ringipam.core.durable import BeginAnew, Change, Conflict, PutConflict, PutMeta, PutRound
from ringipam.core.events import Asked, Effect, Event, Received, Reply
from ringipam.core.ring.intervals import Intervals
from ringipam.core.settings import name_of
from ringipam.core.wire.links import Envelope
from ringipam.core.wire.space import Dispute
from ringipam.features.machines.requests import RemoveMachine
from ringipam.model.address import Cidr, Range, address_text
from ringipam.model.lease import BLOCK, SPARE, STATIC, Lease, lasting_class, machine_of
from sim.checkers.base import Checker, answers
from sim.checkers.holders.lasting import ends
from sim.world.cluster import BareWorld
from sim.world.host import Host, owned_by
from sim.world.names import BRIDGE, PRINTER
from sim.world.requests import Request, frees, releases

HEARD_MS = 20_000
"""The others have heard of a host's addresses when it could be reached for so long. Before, they may issue them."""
SMALL = 64
OFFER = "DHCP offer"
WRONG_OFF = "a wrong --off"


class Use(NamedTuple):
    kind: str
    holder: str
    host: str
    """Where the address is used; "" for users, machines and devices, which can be anywhere."""
    span: Range
    lease: Lease | None = None

    @override
    def __str__(self) -> str:
        where = f" on {self.host}" if self.host else ""
        return f"{self.kind} {self.holder}{where}"


@dataclass(slots=True, eq=False)
class Lapse:
    """A mistake, or a lost memory, that nobody can know of at first."""

    why: str
    hosts: frozenset[str]
    """Addresses that these hosts use can have another holder, and they can issue addresses of others."""
    addresses: Intervals
    peer: str
    """The peer that has not noticed."""
    noticed_ms: int | None = None
    rests_until_ms: int = 0
    """Until then, no other host gives these addresses to something new."""


@dataclass(slots=True)
class _Rings:
    """To which ring each host belongs, and since when."""

    of: dict[str, str] = field(default_factory=dict)
    since_ms: dict[str, int] = field(default_factory=dict)


Source = Callable[[int], Iterator[Use]]
"""Returns who uses an address, as kernels or DHCP servers show it."""


class EachAddressHasOneUser(Checker):
    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self.sources: list[Source] = []
        self.stoppers: list[Callable[[str, set[tuple[str, int]]], None]] = []
        """Each stops what it runs on a host, except for these holders and addresses."""
        self.shares: dict[str, Callable[[Use, Use], bool]] = {}
        """Kind of use → whether its holder may have an address on two hosts now."""
        self.promises: list[Callable[[Host], dict[int, str]]] = []
        """Each returns the addresses that a host gives to nothing new, whatever is excused, and who uses them."""
        self.on_interfaces: dict[str, set[int]] = {}
        """Host → the spare addresses that its kernel has. Its daemon sees them there, with or without a lease."""
        self.gateways_on: Callable[[str], list[int]] = lambda host: []
        """Returns the named gateways that the kernel of a host has."""
        self.excuses: list[Callable[[Use, Use], str]] = []
        """Each says why docs/safety.md allows a new use beside an old one, if one is of its kind, or returns ""."""
        self.lapses: list[Lapse] = []
        self._uses: dict[str, Use] = {}
        """Number of the lease → its use."""
        self._returned_in: dict[str, str] = {}
        """Number of the lease → the ring in which it was told."""
        self._releases: list[Request] = []
        self._rings = _Rings()
        self._former: dict[int, set[str]] = {}
        """Address → who was ever told that they have it."""
        self._wiped: set[str] = set()
        self._forced: list[tuple[str, ...]] = []
        """The peers of each removal with --force."""
        self._reported: dict[str, dict[tuple[str, int], str]] = {}
        """Owner's host → number of a lease elsewhere and one of its addresses → the peer that has reported it."""
        self._taken = Intervals()
        """The addresses of `conflicts resolve --take`, which waits for nobody if its host leases them."""
        self._excused: set[frozenset[tuple[int, str]]] = set()
        """The pairs of holders whose common address was excused."""
        self._confirmed_twins: set[str] = set()
        """The clones and their originals that have stored something while they had heard all members."""
        self._groups: dict[int, Use] = {}
        """Address → the group that got the latest lease of it, with the host that asked."""
        self._lives: dict[str, list[tuple[int, int]]] = {}
        """Host → when each of its processes began and ended; 0 while it is running."""
        self._seen = 0
        """How many of the world's lapses are in `lapses`."""

    # ── who uses what ────────────────────────────────────────────────────────────────────────────

    def is_off(self, name: str) -> bool:
        host = self.world.hosts.get(name)
        return host is not None and not host.up and not host.wanted

    def users(self, span: Range) -> Iterator[Use]:
        """Everybody who uses an address of this span now."""
        for use in list(self._uses.values()):
            if use.span.intersect(span) is not None and not self.is_off(self._known_by(use)):
                yield use
        for address in range(*span):
            for source in self.sources:
                yield from (use for use in source(address) if not self.is_off(use.host))

    def small_ranges(self) -> list[Cidr]:
        """The ranges in which addresses run short. Larger ones take too long to look through."""
        return [cidr for cidr in self.world.ranges if cidr.size <= SMALL]

    def on(self, host: str) -> list[Use]:
        """The containers and blocks of a host."""
        return [use for use in self._uses.values() if use.host == host]

    def held(self, holder: str) -> list[Use]:
        return [use for use in self._uses.values() if use.holder == holder]

    def stop(self, use: Use) -> None:
        """A container ends without a release: its machine reboots, or an operator stops it."""
        if use.lease is not None:
            self._uses.pop(use.lease.lease, None)

    @override
    def asked(self, request: Request) -> None:
        verb = request.verb
        if isinstance(verb, RemovePeers) and verb.force:
            self._forced.append(verb.peers)
        if releases(verb) or isinstance(verb, RemoveMachine):
            self._releases.append(request)
            for number, use in list(self._uses.items()):
                if self._ends(request, use):
                    del self._uses[number]

    @override
    def acted(self, host: Host, event: Event | None, effects: list[Effect]) -> None:
        """Note a `--take` that was carried out while another host uses the address."""
        if not (isinstance(event, Asked) and isinstance(event.verb, Resolve) and event.verb.take):
            return
        replies = (effect for effect in effects if isinstance(effect, Reply) and effect.request == event.request)
        if any(isinstance(reply.answer, ResolvedReport) for reply in replies):
            span = Range(event.verb.start, event.verb.end)
            self._taken.add(*span)
            for use in self.users(span):
                if use.host not in ("", host.name):
                    hosts, now = frozenset([use.host]), self.world.loop.now
                    self.lapses.append(Lapse("a wrong --take", hosts, Intervals([use.span]), "", now))

    def _ends(self, request: Request, use: Use) -> bool:
        """Whether somebody has stopped to use an address before this request."""
        assert use.lease is not None
        if isinstance(request.verb, Release) and request.verb.address not in (None, use.span.start):
            return False
        if use.host:
            return use.host == request.host and frees(request.verb, use.lease)
        if use.lease.is_renamed and request.verb == Release(use.holder) and request.host != use.lease.host:
            return False  # an id alone means only the devices of that host (S7)
        # Without its pool, a device has an ordinary lease. `leave` lists it, and an operator can drop it.
        is_dropped = (
            use.lease.class_ == STATIC and self._known_by(use) == request.host and frees(request.verb, use.lease)
        )
        return is_dropped or ends(request.verb, use.lease)

    @override
    def answered(self, request: Request) -> None:
        for verb, leased in answers(request):
            lease = leased.lease
            if lease.class_ == "group" and leased.new:
                group = self._groups[lease.at] = Use("group", lease.id, request.host, lease.span)
                self._meets(group, (use for use in self.users(lease.span) if use.lease is not None))
            if lease.class_ == "group" or lease.id.startswith(SPARE):
                continue  # their kernels say when they are used
            use = self._use(request.host, lease)
            since = (release for release in self._releases if release.open or release.asked_ms >= request.asked_ms)
            if lease.lease in self._uses and isinstance(verb, ClaimAddress) and lease.id.startswith(BRIDGE):
                self._uses[lease.lease] = use._replace(lease=replace(lease, class_=STATIC))  # no list has to name it
            if lease.lease in self._uses or any(self._ends(release, use) for release in since):
                continue
            self.begins(use)
            self._meets(use, self._leased_groups(use))
            if use.host and leased.new and (not isinstance(verb, ClaimAddress) or verb.is_new):
                self._check_promises(use)
            self._uses[lease.lease] = use
            self._returned_in[lease.lease] = self._ring(request.host)
            self._former.setdefault(lease.at, set()).add(lease.id)

    def _use(self, host: str, lease: Lease) -> Use:
        if lease.id.startswith(PRINTER) or lease.is_renamed:
            return Use("device", lease.id, "", lease.span, lease)
        if kind := lasting_class(lease.id):
            return Use(kind, lease.id, "", lease.span, lease)
        return Use(BLOCK if lease.class_ == BLOCK else "container", lease.id, host, lease.span, lease)

    def begins(self, new: Use) -> None:
        """Somebody begins to use addresses. Fail if anybody else uses one of them."""
        self._meets(new, self.users(new.span))

    def _leased_groups(self, new: Use) -> Iterator[Use]:
        """The groups that have leased these addresses, and cannot know of the new holder. They may be down."""
        for address in (at for at in self._groups if at in new.span):
            group = self._groups[address]
            change = self.world.hosts[group.host].disk.durable.register.get(address)
            is_held = change is not None and change.held and change.lease.id == group.holder
            if is_held and self._excuse(address, new, group):
                yield group

    def _meets(self, new: Use, others: Iterable[Use]) -> None:
        for old in others:
            shared = new.span.intersect(old.span)
            assert shared is not None
            pair = frozenset((shared.start, use.lease.lease if use.lease else use.holder) for use in (new, old))
            # A group that moves to another host is no new holder, and no conflict may keep it from a takeover.
            if self._agree(new, old) or (new.kind == "group" and old.lease is not None and pair in self._excused):
                continue
            if not self.world.excuse(self._excuse(shared.start, new, old)):
                self.fail(f"{address_text(shared.start)} is used by the {new}, and by the {old}")
            self._excused.add(pair)

    def promised(self, host: Host) -> dict[int, str]:
        """The addresses of all `promises` of a host."""
        return {address: user for promise in self.promises for address, user in promise(host).items()}

    def _check_promises(self, new: Use) -> None:
        """A new container or block has the address of another one. Fail if its host had reason to wait."""
        for address, user in self.promised(self.world.hosts[new.host]).items():
            if address in new.span and address not in self._taken:
                self.fail(f"{address_text(address)} is used by the {new}, and by the {user}")
        for old in self.users(new.span):
            if old.lease is None or old.host in ("", new.host):
                continue
            address = max(new.span.start, old.span.start)
            both = f"{address_text(address)} is used by the {new}, and by the {old}"
            if self._is_reported(new.host, old.host, old.lease, address):
                self.fail(f"{both}, which was reported")
            lapses = [lapse for lapse in self.lapses if address in lapse.addresses]
            rests = len(lapses) == 1 and old.host in lapses[0].hosts and self.world.loop.now < lapses[0].rests_until_ms
            if rests and self.ring_of(new) == self.ring_of(old) and not self.world.doubts.copies:
                self.fail(f"{both}, which had no time to object")

    def _is_reported(self, owner: str, holder: str, lease: Lease, address: int) -> bool:
        """Whether a host has told the owner of a lease, and still would."""
        host = self.world.hosts[holder]
        peer = self._reported.get(owner, {}).get((lease.lease, address))
        goes_on = peer == host.settings.peer and lease.lease in host.disk.durable.leases
        return goes_on and address not in self._taken

    def _note_report(self, owner: Host, conflict: Conflict) -> None:
        ring = owner.peer.ring if owner.peer is not None else None
        known = owner.disk.durable.members.get(conflict.source)
        if any(lapse.why == WRONG_OFF and lapse.peer == conflict.source for lapse in self.lapses) and not (
            known is not None and known.standing.gone
        ):
            return  # the operator's word that it is off arrives later
        for use in self.on(name_of(conflict.source)):
            if ring is not None and use.lease is not None and conflict.start <= use.span.start < conflict.end:
                for piece in ring.ranges_of(owner.settings.peer, *use.span):
                    for address in (at for at in range(*piece) if not self._is_unanswered(owner, at)):
                        self._reported.setdefault(owner.name, {})[use.lease.lease, address] = conflict.source

    def _is_unanswered(self, owner: Host, address: int) -> bool:
        """Whether a host has leased an address already, and the answer still waits for its disk."""
        leases = owner.peer.leases.values() if owner.peer is not None else ()
        return any(address in lease.span and lease.lease not in self._uses for lease in leases)

    @override
    def crashed(self, host: Host) -> None:
        self._reported.pop(host.name, None)  # its last record may be lost
        if lives := self._lives.get(host.name):
            lives[-1] = lives[-1][0], self.world.loop.now

    def _agree(self, new: Use, old: Use) -> bool:
        """Whether two uses of one address are no conflict."""
        if new.holder == old.holder and new.kind == old.kind:
            is_shared = self.shares.get(new.kind)
            return new.host == old.host or new.kind == OFFER or (is_shared is not None and is_shared(new, old))
        if {new.kind, old.kind} == {"machine", OFFER}:
            machine, offer = (new, old) if new.kind == "machine" else (old, new)
            return offer.holder.startswith(machine_of(machine.holder))
        if {new.kind, old.kind} == {BLOCK, "container"} and new.host == old.host:
            block, inside = (new, old) if new.kind == BLOCK else (old, new)
            assert inside.lease is not None
            return block.span.covers(inside.lease.block.range)
        return False

    @override
    def settled(self) -> None:
        """No host shows a conflict any more. So two users of an address would stay, and nobody would know."""
        unnoticed = [lapse.addresses for lapse in self.lapses if lapse.noticed_ms is None]
        managed = self.world.members()[0].disk.durable.ranges  # without those of a ring that was given up
        ranges = (whole for whole in self.small_ranges() if whole.start in managed)
        for first, second in combinations((use for whole in ranges for use in self.users(whole.range)), 2):
            shared = first.span.intersect(second.span)
            if shared is None or self._agree(first, second) or self.ring_of(first) != self.ring_of(second):
                continue
            if not any(shared.start in addresses for addresses in (self._taken, *unnoticed)):
                self.fail(
                    f"{address_text(shared.start)} is used by the {first}, and by the {second}: no host shows that"
                )

    # ── tier B and known limits ──────────────────────────────────────────────────────────────────

    def _excuse(self, address: int, new: Use, old: Use) -> str:
        """Why nobody could know that the address has a holder, or ""."""
        for excuse in self.excuses:
            if why := excuse(new, old):
                return why
        hosts = {self._known_by(new), self._known_by(old)}
        offering = {use.host for use in (new, old) if use.kind == OFFER}
        serving = {use.host for use in (new, old) if use.kind == "group" or (use.lease and use.lease.ticket)}
        for lapse in self.lapses:
            # The DHCP server of a host that was removed by mistake goes on with all that it has offered.
            # So do its groups and its addresses by routes: the others end groups and add ranges without asking it.
            goes_on = offering | serving if lapse.why == WRONG_OFF else offering
            concerned = address in lapse.addresses or goes_on & lapse.hosts
            if concerned and hosts & lapse.hosts and not self.heard(lapse.noticed_ms, *lapse.hosts):
                return lapse.why
        issuers = {self._issuer(use, address) for use in (new, old)}
        is_from_twins = (hosts | issuers) & self.world.doubts.copies.keys() or self._granted_by_twins(address, issuers)
        if is_from_twins and self.world.doubts.excuses_lease(address):
            return "a copy of a disk is in use"
        if any(use.kind in ("group", OFFER) and self._twin_has_answered(use, address) for use in (new, old)):
            return "a clone has answered for its twin"
        joined = (use.host for use in (new, old) if use.host in self._rings.since_ms)
        are_heard = all(self.heard(self._rings.since_ms[host], host) for host in joined)
        joins = any(
            self._rings.of.get(use.host, self._ring(use.host)) != self._ring(use.host) for use in (new, old) if use.host
        )
        if joins or self.ring_of(new) != self.ring_of(old) or not are_heard:
            return "two rings"
        # Container engines never use an id again.
        again = new.host in self._wiped and new.holder in self._former.get(address, ())
        return "an id was used again after a disk was lost" if again else ""

    def _issuer(self, use: Use, address: int) -> str:
        """The host that has made the lease of a use."""
        if use.lease is not None:
            return use.host or use.lease.host
        change = self.world.hosts[use.host].disk.durable.register.get(address)
        return change.lease.host if use.kind in ("group", OFFER) and change is not None else use.host

    def _granted_by_twins(self, address: int, hosts: set[str]) -> bool:
        """Whether two hosts each own an address by their disk, while twins may both have granted it."""
        both = (self.world.hosts[name] for name in hosts if name)
        owners = {host.name for host in both if any(address in mine for mine in owned_by(host.disk.durable, host))}
        doubts = self.world.doubts
        return bool(doubts.copies) and doubts.excuses(address, address + 1) and len(hosts) == 2 and owners == hosts

    def _twin_has_answered(self, use: Use, address: int) -> bool:
        """Whether only the twin of a host knows that a use has to end, and the host cannot be heard."""
        doubts = self.world.doubts
        hosts = self.world.hosts
        name = use.host
        if name not in doubts.copies or self.heard(doubts.copied_ms, name):
            return False
        own = hosts[name].disk.durable.register.get(address)
        twins = hosts[doubts.copies[name]].disk.durable.register.get(address)
        if own is None or twins is None or twins.stamp <= own.stamp:
            return False
        has_agreed = twins.lease.is_ending and not own.lease.is_ending  # it may hear of the release only later
        has_ended = has_agreed or not twins.held or twins.lease.lease != own.lease.lease
        if use.kind == OFFER:
            return has_ended or twins.lease.mac != own.lease.mac
        return doubts.copies[name] in self._confirmed_twins and (has_ended or twins.lease.mode != own.lease.mode)

    def _known_by(self, use: Use) -> str:
        """The only host that knows of a use, or "" if all may know it. They learn of a device soon after its claim."""
        if use.kind != "device" or use.lease is None:
            return use.host
        registrations = [host.disk.durable.register.get(use.span.start) for host in self.world.hosts.values()]
        if any(registration is not None and registration.lease.id == use.holder for registration in registrations):
            return ""
        return use.lease.host

    def heard(self, since_ms: int | None, *hosts: str) -> bool:
        """Whether these hosts could be heard for long enough since then, and since the last fault.

        A host that is down cannot be heard. One that has been running for long enough was heard, whatever came later.
        """
        now = self.world.loop.now
        if since_ms is None or now < max(since_ms, self.world.calm_since) + HEARD_MS:
            return False
        return all(
            any((end_ms or now) >= max(start_ms, since_ms) + HEARD_MS for start_ms, end_ms in self._lives.get(name, ()))
            for name in hosts
        )

    def has_joined(self, host: str, other: str) -> bool:
        """Whether a host has changed to the ring of another one, and could be heard there."""
        return self._ring(host) == self._ring(other) and self.heard(self._rings.since_ms.get(host), host)

    @override
    def restarted(self, host: Host) -> None:
        self._lives.setdefault(host.name, []).append((self.world.loop.now, 0))

    def _ring(self, host: str) -> str:
        return self.world.hosts[host].disk.durable.meta.get("cluster", "")

    def ring_of(self, use: Use) -> str:
        if use.host:
            return self._ring(use.host)
        assert use.lease is not None
        return self._returned_in.get(use.lease.lease, self._ring(use.lease.host))

    @override
    def committed(self, host: Host, changes: tuple[Change, ...]) -> None:
        if host.name in self.world.doubts.copies and (
            host.fenced or not host.disk.durable.meta.get(keys.ISSUED_AFTER.name)
        ):
            self._confirmed_twins.add(host.name)
        ring = self._ring(host.name)
        before = self._rings.of.get(host.name, ring)
        if ring and before and ring != before:
            self._rings.since_ms[host.name] = self.world.loop.now
        if ring:
            self._rings.of[host.name] = ring

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        for change in changes:
            if isinstance(change, PutRound) and change.round.done:
                self._removed(host, change)
            elif isinstance(change, PutConflict) and _is_dispute(event):
                self._note_report(host, change.conflict)
            elif isinstance(change, BeginAnew) or (isinstance(change, PutMeta) and change.key == "fenced"):
                for lapse in self.lapses:
                    if lapse.peer == host.settings.peer and lapse.noticed_ms is None:
                        lapse.noticed_ms = self.world.loop.now

    def _removed(self, coordinator: Host, change: PutRound) -> None:
        """An operator said that a host is off. If it is not, its addresses get other holders, as do those it issues.

        With --force, the same holds for what it had granted to a member that did not answer.
        """
        for reports in self._reported.values():  # that word counts more than earlier reports
            for key in [key for key, peer in reports.items() if peer in change.round.targets]:
                del reports[key]
        is_forced = any(change.round.targets == peers for peers in self._forced)
        for host in self.world.hosts.values():
            is_target = host.settings.peer in change.round.targets
            if self.is_off(host.name) or not (is_target or (is_forced and self._is_silent(coordinator, host))):
                continue
            why, noticed_ms = (WRONG_OFF, None) if is_target else ("a wrong --force", self.world.loop.now)
            taken = Intervals(change.round.taken)
            rests_ms = self.world.loop.now + coordinator.settings.quarantine_ms // 2  # clocks can run too fast
            self.lapses.append(Lapse(why, frozenset([host.name]), taken, host.settings.peer, noticed_ms, rests_ms))

    def _is_silent(self, coordinator: Host, host: Host) -> bool:
        network = self.world.network
        cut = network.is_cut(coordinator.name, host.name) or network.is_cut(host.name, coordinator.name)
        return not host.up or host.paused_until > self.world.loop.now or cut

    @override
    def wiped(self, host: Host) -> None:
        """A disk was emptied or put back. Copies elsewhere may name an earlier holder of an address."""
        self._wiped.add(host.name)
        for lapse in self.world.doubts.lapses[self._seen :]:
            self.lapses.append(Lapse(lapse.why, frozenset([lapse.host]), lapse.addresses, lapse.peer))
        self._seen = len(self.world.doubts.lapses)


def _is_dispute(event: Event | None) -> bool:
    message = event.message if isinstance(event, Received) else None
    return isinstance(message, Envelope) and isinstance(message.body, Dispute)
