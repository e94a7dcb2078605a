"""Only one ring is ever formed, however many hosts start at once (safety.md S5)."""

from typing import override

from ringipam.core.durable import Change, PutMeta
from sim.checkers.base import Checker
from sim.world.cluster import BareWorld
from sim.world.host import Host


class OneRingIsFormed(Checker):
    """Looks at disks only, as a ring that was never durable was not formed."""

    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._first = ("", "")  # the cluster and the first host that had it

    @override
    def committed(self, host: Host, changes: tuple[Change, ...]) -> None:
        if any(isinstance(change, PutMeta) and change.key == "cluster" for change in changes):
            self._look(host)

    @override
    def crashed(self, host: Host) -> None:
        self._look(host)

    def _look(self, host: Host) -> None:
        if host.stranger:
            return
        cluster = host.disk.durable.meta.get("cluster", "")
        if not cluster:
            return
        if not self._first[0]:
            self._first = cluster, host.name
        if cluster != self._first[0]:
            self.fail(f"{host.name} is of cluster {cluster}, {self._first[1]} of cluster {self._first[0]}")
