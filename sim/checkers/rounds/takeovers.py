"""Takeovers are written only in rounds that every member has promised, and members keep promises (S1, S8 to S11)."""

from typing import override

from ringipam.api.cluster import RemovePeers
from ringipam.core.durable import Change, DropPledge, DropRound, PutMember, PutMeta, PutPledge, PutRound
from ringipam.core.events import Effect, Event, Send
from ringipam.core.wire.links import Envelope
from ringipam.core.wire.members import Standing
from ringipam.core.wire.space import Grant
from ringipam.model.address import address_text
from sim.checkers.base import Checker
from sim.world.cluster import BareWorld
from sim.world.host import Host
from sim.world.requests import Request

POLL_MS = 500
CONFIRMED_MS = 6_500
"""Within this time before a takeover, every member must have said that it does not hear the target."""


class TakeoversWerePromised(Checker):
    """Forced removals proceed without members that do not answer. All other rounds wait for every member."""

    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._promised: set[tuple[str, str, int]] = set()  # member, coordinator, epoch
        self._open: dict[str, dict[int, None]] = {}  # coordinator → its rounds
        self._forced: dict[str, set[frozenset[str]]] = {}  # host → the targets of its forced removals

    @override
    def asked(self, request: Request) -> None:
        if isinstance(request.verb, RemovePeers) and request.verb.force:
            self._forced.setdefault(request.host, set()).add(frozenset(request.verb.peers))

    @override
    def restarted(self, host: Host) -> None:
        self._open[host.name] = dict.fromkeys(host.disk.durable.rounds)
        # A commit can be on the disk although the host crashed before it learned that.
        self._promised |= {(host.settings.peer, to, pledge.epoch) for to, pledge in host.disk.durable.pledges.items()}

    @override
    def committed(self, host: Host, changes: tuple[Change, ...]) -> None:
        for change in changes:
            if isinstance(change, PutPledge):
                self._promised.add((host.settings.peer, change.coordinator, change.pledge.epoch))

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        open_ = self._open[host.name]
        for change in changes:
            match change:
                case PutRound(epoch, round_) if round_.done:
                    if epoch not in open_:
                        self.fail(f"{host.name} takes over in epoch {epoch}, which it has not begun or has given up")
                    self._look(host, epoch, round_.targets)
                case PutRound(epoch, _):
                    open_[epoch] = None
                case DropRound(epoch):
                    del open_[epoch]
                case _:
                    pass

    def _look(self, host: Host, epoch: int, targets: tuple[str, ...]) -> None:
        me = host.settings.peer
        if frozenset(targets) in self._forced.get(host.name, ()):
            return
        for peer, member in host.disk.durable.members.items():
            asked = peer != me and peer not in targets and not member.standing.gone
            if asked and (peer, me, epoch) not in self._promised:
                what = f"takes over from {', '.join(targets)}" if targets else "adds a range"
                self.fail(f"{host.name} {what}, and {peer} has not promised it")


class OnlyTheSilentAreRemoved(Checker):
    """No host is removed unless an operator confirms that it is off, and, without force, no member hears it."""

    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._watched: dict[str, None] = {}  # hosts that live and are to be removed
        self._heard: dict[tuple[str, str], int] = {}  # member and target → linked since
        self._forced: set[str] = set()

    @override
    def asked(self, request: Request) -> None:
        verb = request.verb
        if not isinstance(verb, RemovePeers):
            return
        if verb.force:
            self._forced.update(verb.peers)
        alive = [host.name for host in self.world.members() if host.settings.peer in verb.peers]
        if alive and verb.off and not self._watched:
            self.world.loop.after(POLL_MS, self._poll)
        self._watched.update(dict.fromkeys(alive))

    @override
    def answered(self, request: Request) -> None:
        verb = request.verb
        if isinstance(verb, RemovePeers) and not (verb.off or verb.dry_run) and isinstance(request.answer, dict):
            self.fail(f"{request.host} removed {verb.peers}, and nobody said that it is off")

    def _poll(self) -> None:
        self.world.loop.after(POLL_MS, self._poll)
        linked = {
            (member.name, name): self._heard.get((member.name, name), self.world.loop.now)
            for name in self._watched
            for member in self.world.members()
            if member.peer is not None and member.peer.linked(self.world.hosts[name].settings.peer)
        }
        self._heard = linked

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        for change in changes:
            if (
                not isinstance(change, PutRound)
                or not change.round.done
                or self._forced.intersection(change.round.targets)
            ):
                continue
            for (member, target), since in self._heard.items():
                heard_ms = self.world.loop.now - since
                known = self.world.hosts[member].disk.durable.members
                removed = self.world.hosts[target].settings.peer in change.round.targets
                if removed and heard_ms > CONFIRMED_MS and host.settings.peer in known:
                    self.fail(f"{host.name} removes {target}, which {member} has heard for {heard_ms} ms")


class PromisesAreKept(Checker):
    """No host grants space to a peer that leaves, has gone, or whose removal the host has promised."""

    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._pledges: dict[str, dict[str, tuple[str, ...]]] = {}  # host → coordinator → targets
        self._standing: dict[str, dict[str, Standing]] = {}

    @override
    def restarted(self, host: Host) -> None:
        stored = host.disk.durable
        self._pledges[host.name] = {peer: pledge.targets for peer, pledge in stored.pledges.items()}
        self._standing[host.name] = {peer: member.standing for peer, member in stored.members.items()}

    @override
    def acted(self, host: Host, event: Event | None, effects: list[Effect]) -> None:
        """Check grants against the promises and members from before this step."""
        for effect in effects:
            envelope = effect.message if isinstance(effect, Send) else None
            if not isinstance(envelope, Envelope) or envelope.origin not in ("", host.settings.peer):
                continue
            if isinstance(envelope.body, Grant):
                for segment in envelope.body.segments:
                    self._look(host, segment.claim.owner, segment.start)

    def _look(self, host: Host, owner: str, start: int) -> None:
        barred = any(owner in targets for targets in self._pledges[host.name].values())
        if barred or self._standing[host.name].get(owner, Standing.MEMBER) is not Standing.MEMBER:
            self.fail(f"{host.name} grants {address_text(start)} to {owner}, which is leaving or being removed")

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        pledges, standing = self._pledges[host.name], self._standing[host.name]
        for change in changes:
            match change:
                case PutPledge(coordinator, pledge):
                    pledges[coordinator] = pledge.targets
                case DropPledge(coordinator):
                    pledges.pop(coordinator, None)
                case PutMember(peer, _, level):
                    standing[peer] = level
                case _:
                    pass


class EpochsAndStandingsGoOn(Checker):
    """The highest epoch of a host never falls, and a peer that has gone is never a member again (S9, S10)."""

    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._epoch: dict[str, int] = {}  # peer → the highest epoch on its disk
        self._standing: dict[tuple[str, str], Standing] = {}  # (observer, peer) → standing

    @override
    def wiped(self, host: Host) -> None:
        peer = host.settings.peer
        self._epoch.pop(peer, None)
        for key in [key for key in self._standing if key[0] == peer]:
            del self._standing[key]

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        me = host.settings.peer
        if host.name in self.world.doubts.copies:
            return  # two disks of one peer
        for change in changes:
            match change:
                case PutMeta("epoch", text):
                    if int(text) <= self._epoch.get(me, 0):
                        self.fail(f"{host.name} goes back from epoch {self._epoch[me]} to {text}")
                case PutMember(peer, _, standing):
                    before = self._standing.get((me, peer), Standing.MEMBER)
                    if standing.value < before.value:
                        self.fail(f"{host.name} takes {peer} for {standing.name}, who was {before.name}")
                case _:
                    pass

    @override
    def committed(self, host: Host, changes: tuple[Change, ...]) -> None:
        me = host.settings.peer
        for change in changes:
            match change:
                case PutMeta("epoch", text):
                    self._epoch[me] = int(text)
                case PutMember(peer, _, standing):
                    self._standing[me, peer] = standing
                case _:
                    pass


class NothingStaysSuspended(Checker):
    """Once all removals are over, no member is bound and no range is suspended."""

    @override
    def settled(self) -> None:
        for host in self.world.members():
            stored = host.disk.durable
            open_ = [epoch for epoch, round_ in stored.rounds.items() if not round_.done]
            if open_ or stored.pledges:
                self.fail(f"{host.name} has rounds {open_} open, and is bound by {stored.pledges}")
            if stored.suspended:
                self.fail(f"{host.name} is suspended from {stored.suspended}, and no removal is under way")
