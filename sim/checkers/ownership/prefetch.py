"""A donor grants its last address only for a waiting request, never ahead of need (safety.md S17)."""

from typing import override

from ringipam.core.durable import Change
from ringipam.core.events import Effect, Event, Received, Send
from ringipam.core.wire.links import Envelope
from ringipam.core.wire.space import Grant, SpaceRequest
from sim.checkers.base import Checker
from sim.world.host import Host


class PrefetchLeavesSome(Checker):
    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        if not isinstance(event, Received) or not isinstance(event.message, Envelope):
            return
        request = event.message.body
        if not isinstance(request, SpaceRequest) or request.urgent:
            return
        assert host.peer is not None
        for effect in effects:
            body = effect.message.body if isinstance(effect, Send) and isinstance(effect.message, Envelope) else None
            granted = isinstance(body, Grant) and body.number == request.number
            if granted and not host.peer.space.count(request.start, request.end, at_most=1):
                self.fail(f"{host.name} gave its last addresses of a range to a host that prefetches")
