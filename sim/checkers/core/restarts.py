"""A restart after any record restores the state of the running peer (S14, S19).

After each step with a record, a second peer is built from the future disk and compared with the running one.
`NoAddressPossessedTwice` compares what it possesses with the other hosts.
"""

from typing import override

from ringipam.core.durable import Change, Stored
from ringipam.core.events import Effect, Event
from ringipam.core.rng import Rng
from sim.checkers.base import Checker
from sim.world.cluster import BareWorld
from sim.world.disk import copied
from sim.world.host import Host


class RisesFromEveryRecord(Checker):
    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._ahead: dict[str, Stored] = {}

    @override
    def restarted(self, host: Host) -> None:
        self._ahead[host.name] = host.disk.read()

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        ahead = self._ahead[host.name]
        for change in changes:
            ahead.apply(change)
        if ahead.meta.get("peer", host.settings.peer) != host.settings.peer:
            return  # a restart from this disk has another identity
        now = self.world.loop.now
        try:
            risen = host.build(copied(ahead), Rng(now), now)
        except Exception as error:
            self.fail(f"{host.name} could not restart from its disk after a crash: {error!r}")
        self.world.mark("a what-if crash was recovered from")
        living = host.peer
        assert living is not None
        waits = (host.settings.verify or host.settings.copies) and not living.possessed()
        if risen.cluster != living.cluster or (risen.possessed() != living.possessed() and not waits):
            self.fail(f"{host.name} would possess {risen.possessed()} after a crash, it possesses {living.possessed()}")
        if dict(risen.leases) != dict(living.leases):
            self.fail(f"{host.name} would hold other leases after a crash")
        if risen.ring is not None:
            risen.ring.check()
            if not host.stranger and risen.space.size > living.space.size:
                self.fail(f"{host.name} would have addresses free after a crash that are in use")
