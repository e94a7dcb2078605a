"""A fenced host only serves its leases. It issues, grants and promises nothing, and does not write to the ring (S23).

The same holds for a host that waits after its start until all members have said what they know of its history (S12).
"""

from typing import override

from ringipam.core.durable import Change, PutLease, PutMeta, PutTokens
from ringipam.core.events import Asked, DeadlinePassed, Effect, Event, Received, Send
from ringipam.core.peer import Peer
from ringipam.core.wire.links import Envelope, Recall
from ringipam.core.wire.rounds import LeaveConfirmed, PromiseRemoval
from ringipam.core.wire.space import Grant
from sim.checkers.base import Checker, restored
from sim.world.cluster import BareWorld
from sim.world.host import Host

WAITS = "not all members have said what they know of its history"


class FencedIssuesNothing(Checker):
    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._held: dict[str, str] = {}  # host → why nothing is issued there
        self._heard: dict[str, set[str]] = {}  # host → who has said since its start what it knows of its history
        self._leases: dict[str, set[str]] = {}

    @override
    def restarted(self, host: Host) -> None:
        stored = host.disk.durable
        others = host.settings.dial or any(peer != host.settings.peer for peer in stored.members)
        waits = host.settings.verify and host.has_ring and others
        self._held[host.name] = host.fenced or (WAITS if waits else "")
        self._leases[host.name] = set(stored.leases)
        self._heard[host.name] = set()

    @override
    def stepped(self, host: Host, event: Event | None, effects: list[Effect]) -> None:
        if self._held[host.name] != WAITS:
            return
        peer, heard = host.peer, self._heard[host.name]
        match event:
            case Received(link, Envelope(body=Recall()) as envelope) if isinstance(peer, Peer):
                heard.add(envelope.origin or peer.links.peer_of(link) or "")
            case Received(_, Envelope(body=Recall())):
                self._held[host.name] = ""  # the members of another release's core cannot be read
            case _:
                pass
        if isinstance(peer, Peer):
            members = peer.state.members
            removed = {target for pledge in members.pledges.values() for target in pledge.targets}
            if heard.union(removed).issuperset(members.others()):  # a removal needs no word from its targets
                self._held[host.name] = ""

    @override
    def acted(self, host: Host, event: Event | None, effects: list[Effect]) -> None:
        held = self._held[host.name]
        if held:
            for effect in effects:
                if type(effect) is Send and type(effect.message) is Envelope:
                    self._said(host, held, effect.message)

    def _said(self, host: Host, held: str, envelope: Envelope) -> None:
        body = envelope.body
        if envelope.origin not in ("", host.settings.peer):
            return
        if type(body) in (Grant, PromiseRemoval) or (isinstance(body, LeaveConfirmed) and body.willing):
            self.fail(f"{host.name} says {body}, although it is fenced: {held}")

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        held, leases = self._held[host.name], self._leases[host.name]
        leases |= restored(changes)
        for change in changes:
            match change:
                case PutLease(lease):
                    if held and lease.lease not in leases:
                        self.fail(f"{host.name} leases {lease.address} to {lease.id}, although it is fenced: {held}")
                    leases.add(lease.lease)
                case PutTokens() if held and isinstance(event, DeadlinePassed | Asked):
                    if any(claim.writer == host.settings.peer for _, claim in change.put):
                        self.fail(f"{host.name} writes the ring on {event}, although it is fenced: {held}")
                case PutMeta("fenced", reason):
                    self._held[host.name] = reason
                case _:
                    pass
