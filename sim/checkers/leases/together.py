"""Addresses that are requested together are leased in one record or not at all, even over crashes."""

from collections import Counter
from typing import override

from ringipam.api.leases import AllLeased, AllocateAll, ClaimAddress
from ringipam.core.durable import Change, PutLease
from ringipam.core.events import Effect, Event, Reply
from ringipam.model.lease import outlives_host
from sim.checkers.base import Checker
from sim.world.cluster import BareWorld
from sim.world.host import Host
from sim.world.requests import parts


class NothingIsHalfDone(Checker):
    """Checks each record with a lease for a request of several addresses, and the disk after a crash."""

    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._known: dict[str, set[str]] = {}  # host → its current leases and some former ones
        self._new: dict[str, list[frozenset[str]]] = {}  # host → leases made together that may not be durable yet
        self._held: list[set[str]] = []  # the new leases of each record whose answer waits for a copy (safety.md S45)

    @override
    def restarted(self, host: Host) -> None:
        durable = host.disk.durable.leases
        for together in self._new.pop(host.name, ()):
            if not together.isdisjoint(durable) and not together.issubset(durable):
                self.fail(f"{host.name} came back with a part of the leases {sorted(together)}, made together")
        self._known[host.name] = set(durable)

    @override
    def wiped(self, host: Host) -> None:
        self._new.pop(host.name, None)

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        new = [change.lease for change in changes if type(change) is PutLease]
        if not new:
            return
        known = self._known[host.name]
        new = [lease for lease in new if lease.lease not in known]
        known.update(lease.lease for lease in new)
        numbers = {lease.lease for lease in new}
        complete: set[str] = set()
        for effect in effects:
            if type(effect) is Reply and isinstance(effect.answer, AllLeased):
                leased = effect.answer.leased
                verb = self.world.requests[effect.request].verb
                made = frozenset(part.lease.lease for part in leased if part.new)
                is_one_record = any(made <= record for record in (numbers, *self._held))
                if not isinstance(verb, AllocateAll) or len(leased) != len(verb.requests) or not is_one_record:
                    self.fail(f"{host.name} answers {verb} with {effect.answer}, and leased {sorted(numbers)}")
                if made & numbers:
                    complete |= made
                    self._new.setdefault(host.name, []).append(made)
        for lease in new:
            if lease.lease in complete or not self._only_together(host.name, lease.id):
                continue
            if not self._awaits_copy(host, lease.id):
                self.fail(f"{host.name} leases {lease.address} to {lease.id}, who asked for several addresses or none")
            self._held.append(numbers)
            self._new.setdefault(host.name, []).append(frozenset(numbers))

    def _awaits_copy(self, host: Host, holder: str) -> bool:
        """Whether a request of this id has all its leases, and one of its leases is a claim."""
        assert host.peer is not None
        for verb in self.world.asked_for(host.name, holder):
            wanted = Counter(getattr(part, "id", "") for part in parts(verb))
            leases = [lease for lease in host.peer.leases.values() if lease.id in wanted]
            claimed = {part.address for part in parts(verb) if isinstance(part, ClaimAddress)}
            is_complete = wanted <= Counter(lease.id for lease in leases) and claimed <= {lease.at for lease in leases}
            if is_complete and any(map(outlives_host, leases)):
                return True
        return False

    def _only_together(self, host: str, holder: str) -> bool:
        """Whether all pending requests for this id are for several addresses."""
        asked = self.world.asked_for(host, holder)
        return bool(asked) and all(isinstance(verb, AllocateAll) for verb in asked)

    @override
    def committed(self, host: Host, changes: tuple[Change, ...]) -> None:
        waiting = self._new.get(host.name)
        if not waiting:
            return
        durable = {change.lease.lease for change in changes if type(change) is PutLease}
        for together in [together for together in waiting if not together.isdisjoint(durable)]:
            if not together <= durable:
                self.fail(f"a part of the leases {sorted(together)}, made together on {host.name}, is durable")
            waiting.remove(together)
