"""A release frees only the lease that it names, however late or often it arrives (safety.md S22, the ABA problem)."""

from typing import override

from ringipam.api.cluster import Rejoin
from ringipam.api.leases import Reconcile
from ringipam.api.request import Verb
from ringipam.core.durable import Change, DropLease, PutLease, PutRegistration
from ringipam.core.events import Asked, Effect, Event, Reply
from ringipam.model.lease import Lease, spare_pool
from sim.checkers.base import Checker, restores
from sim.world.cluster import BareWorld
from sim.world.host import Host
from sim.world.requests import frees


class ReleasesFreeTheirOwn(Checker):
    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._leases: dict[str, dict[str, Lease]] = {}
        self._since: dict[str, tuple[int, int]] = {}  # lease → its creation by the host's clock and by the world's

    @override
    def restarted(self, host: Host) -> None:
        self._leases[host.name] = dict(host.disk.durable.leases)

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        leases = self._leases[host.name]
        shared = {change.registration.lease.lease for change in changes if isinstance(change, PutRegistration)}
        for change in changes:
            if isinstance(change, PutLease):
                leases[change.lease.lease] = change.lease
                now = self.world.loop.now
                self._since.setdefault(change.lease.lease, (host.clock.now(now), now))
            elif isinstance(change, DropLease) and (restores(changes) or change.lease in shared):
                del leases[change.lease]  # it had ended before the disk was put back, or all hosts know it now
            elif isinstance(change, DropLease):
                verb = event.verb if isinstance(event, Asked) else self._rejoins(effects)
                self._look(host, verb, leases.pop(change.lease, None))

    def _rejoins(self, effects: list[Effect]) -> Verb | None:
        """The `rejoin` request that this step answers, if any. It has waited for a member to agree."""
        answered = (self.world.requests[effect.request].verb for effect in effects if isinstance(effect, Reply))
        return next((verb for verb in answered if isinstance(verb, Rejoin)), None)

    def _look(self, host: Host, verb: Verb | None, lease: Lease | None) -> None:
        if lease is None:
            self.fail(f"{host.name} frees a lease it does not hold")
        configured = getattr(verb, "configured", None)
        if spare_pool(lease.id) and configured is not None and configured.isdisjoint(range(*lease.span)):
            return  # the daemon says that it has taken this spare address down
        if verb is None or not frees(verb, lease):
            said = "a list of the living" if isinstance(verb, Reconcile) else verb  # a set has no order of its own
            self.fail(f"{host.name} frees {lease.address}, the lease {lease.lease} of {lease.id}, on {said}")
        if isinstance(verb, Reconcile):
            shown, since = self._since[lease.lease]
            age_ms = host.clock.now(self.world.loop.now) - shown
            real_ms = self.world.loop.now - since
            if abs(age_ms - real_ms) > real_ms // 10 + 1:  # the clock was set since, in either direction
                age_ms = real_ms * 11 // 10  # the most that a clock which runs fast can have counted
            if age_ms < verb.older_than_ms and (since > self.world.clocks_stepped or self.world.strict):
                older = f"a list that spares what is younger than {verb.older_than_ms} ms"
                self.fail(f"{host.name} frees {lease.address} of {lease.id}, made {age_ms} ms ago, on {older}")
