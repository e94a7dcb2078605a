"""A request for space is granted at most once, over repetitions and crashes (safety.md S16)."""

from typing import override

from ringipam.core.durable import Change, PutAnswered
from ringipam.core.events import Effect, Event, Received, Send
from ringipam.core.wire.links import Envelope, Hello
from ringipam.core.wire.space import Denied, Grant
from sim.checkers.base import Checker
from sim.world.cluster import BareWorld
from sim.world.host import Host


class SpaceIsGrantedOnce(Checker):
    """The record of a grant also has the number of its request, and these numbers only rise.

    A process does not grant a request that it has denied before, as the asker has moved on.
    """

    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._answered: dict[str, dict[str, int]] = {}  # donor → asker → number
        self._denied: list[
            tuple[str, str, int]
        ] = []  # of the last step, which may have granted an earlier number first
        self._greeted: dict[int, str] = {}  # link → the peer that greeted over it

    @override
    def restarted(self, host: Host) -> None:
        self._answered[host.name] = dict(host.disk.durable.answered)
        self._denied = [denied for denied in self._denied if denied[0] != host.name]

    @override
    def stepped(self, host: Host, event: Event | None, effects: list[Effect]) -> None:
        if type(event) is Received and type(event.message) is Hello:
            self._greeted[event.link] = event.message.peer
        for donor, asker, number in self._denied:
            self._answered[donor][asker] = max(number, self._answered[donor].get(asker, 0))
        self._denied.clear()
        for effect in effects:
            if type(effect) is Send and type(effect.message) is Envelope and type(effect.message.body) is Denied:
                envelope, denied = effect.message, effect.message.body
                asker = envelope.target if envelope.origin == host.settings.peer else self._greeted.get(effect.link, "")
                if asker and envelope.origin in ("", host.settings.peer):
                    self._denied.append((host.name, asker, denied.number))

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        recorded: dict[str, int] = {}
        for change in changes:
            if isinstance(change, PutAnswered):
                recorded[change.asker] = change.number
        for effect in effects:
            if isinstance(effect, Send) and isinstance(effect.message, Envelope):
                envelope = effect.message
                number = envelope.body.number if isinstance(envelope.body, Grant) else 0
                mine = number and envelope.origin in ("", host.settings.peer)
                if mine and number > max(recorded.values(), default=0):
                    self.fail(f"{host.name} grants request {number} without a record of that or a later one")
        answered = self._answered[host.name]
        for asker, number in recorded.items():
            if number <= answered.get(asker, 0):
                self.fail(f"{host.name} grants request {number} of {asker}, and has answered {answered[asker]}")
            answered[asker] = number
