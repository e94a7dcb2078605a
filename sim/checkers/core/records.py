"""All changes of a step are one durable record, and no other effect comes before it (safety.md S19).

Only what keeps virtual addresses up may pass a record, and only one on which no group depends (S43). The core lists the
changes that may be passed. This checker lists those that must not be, so a mistake would have to be made twice.
"""

from collections.abc import Collection
from typing import override

from ringipam.core import durable
from ringipam.core.events import Effect, Event, Persist, Reply, Send
from ringipam.core.wire.links import Envelope, Message
from ringipam.core.wire.members import Standing
from sim.checkers.base import Checker
from sim.world.host import Host

PASSING = frozenset(("Beat", "Support", "NewerVoters", "GiveUp", "HandOver", "GroupsToKeep", "GroupsOfPlan"))
"""By name, as the feature may be missing."""
PROBES = frozenset(("Ping", "Ack", "PingRequest"))
KEYS = frozenset(("boots", "cluster", "fenced", "introduced", "known before", "vote", "voters out", "promised range"))
DOCUMENTS = "group/", "voters/", "searched/", "pinned/", "drained/", "adding/"


class OneRecordAStep(Checker):
    @override
    def acted(self, host: Host, event: Event | None, effects: list[Effect]) -> None:
        for effect in effects[1:]:
            if type(effect) is Persist:
                what = type(event).__name__ if event is not None else "the start"
                self.fail(f"{host.name} asks for a record behind other effects of {what}")
        for effect in effects:
            if what := _wrongly_marked(host, effect):
                self.fail(f"{host.name} lets {what}")


def _wrongly_marked(host: Host, effect: Effect) -> str:
    match effect:
        case Persist(changes, passable=True):
            assert host.peer is not None
            found = (change for change in changes if _concerns_groups(change, host.peer.planned.group_at))
            return next((f"beats pass a record with {change}" for change in found), "")
        case Send(_, message, passes, meanwhile) if passes or meanwhile:
            early = meanwhile or message
            return "" if _may_pass(early, host.settings.peer) else f"a message pass records: {early}"
        case Reply(_, answer, passes=True) if type(answer).__name__ not in PASSING:
            return f"an answer pass records: {answer}"
        case _:
            return ""


def _may_pass(message: Message, sender: str) -> bool:
    if not isinstance(message, Envelope):
        return False
    kind, is_relayed = type(message.body).__name__, message.origin not in ("", sender)
    return is_relayed or kind in PASSING or (kind in PROBES and getattr(message.body, "position", None) is None)


def _concerns_groups(change: durable.Change, addresses: Collection[int]) -> bool:
    match change:
        case durable.PutMeta(key) | durable.DropMeta(key):
            return key in KEYS
        case durable.PutDocument(name):
            return name.startswith(DOCUMENTS)
        case durable.PutMember(_, _, standing):
            return standing is not Standing.MEMBER
        case durable.PutLease(lease):
            return any(at in lease.span for at in addresses)
        case durable.PutRegistration(registration):
            return registration.address in addresses
        case _:
            return isinstance(change, (durable.PutBoot, durable.PutRange, durable.BeginAnew))
