"""No lease is made unless its caller still waits for the answer (safety.md S18)."""

from typing import override

from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress
from ringipam.api.request import Verb
from ringipam.core.durable import PutLease
from ringipam.core.events import Asked, Cancelled, Effect, Event, Persist, Reply
from ringipam.model.lease import TICKET
from sim.checkers.base import Checker
from sim.world.cluster import BareWorld
from sim.world.host import Host
from sim.world.requests import parts


class EveryLeaseWasAskedFor(Checker):
    """Tracks the pending requests of each host in the order in which the host sees them."""

    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._waiting: dict[str, dict[int, list[str]]] = {}  # host → request → ids
        self._made: set[str] = set()
        """All leases so far. A host may restore them from a replica."""

    @override
    def acted(self, host: Host, event: Event | None, effects: list[Effect]) -> None:
        waiting = self._waiting.setdefault(host.name, {})
        if type(event) is Asked:
            waiting[event.request] = [_holder(part) for part in parts(event.verb)]
        elif type(event) is Cancelled:
            waiting.pop(event.request, None)
        for effect in effects:
            kind = type(effect)
            if kind is Persist:
                for change in effect.changes:  # type: ignore[union-attr]
                    if type(change) is not PutLease or change.lease.lease in self._made:
                        continue
                    self._made.add(change.lease.lease)
                    if not any(change.lease.id in ids for ids in waiting.values()):
                        self.fail(f"{host.name} leases {change.lease.address} to {change.lease.id}, who no longer asks")
            elif kind is Reply:
                waiting.pop(effect.request, None)  # type: ignore[union-attr]

    @override
    def crashed(self, host: Host) -> None:
        self._waiting.pop(host.name, None)


def _holder(verb: Verb) -> str:
    """The id for which a request wants a lease, or "". A request with a ticket has its address by routes."""
    wants = isinstance(verb, Allocate | AllocateBlock | ClaimAddress) or TICKET in getattr(verb, "labels", ())
    return getattr(verb, "id", "") if wants else ""
