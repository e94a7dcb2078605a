"""A host that knows the pool of devices never has a plan without it, although operators rename that pool (S40)."""

from typing import override

from ringipam.core.durable import Change, PutDocument
from ringipam.core.events import Effect, Event
from sim.checkers.base import Checker
from sim.world.cluster import BareWorld
from sim.world.host import Host


class RenamedPoolStaysClosed(Checker):
    """Every plan of a run has that pool (sim/runs/plans.py). Its devices need no lease, so only it protects them.

    It does not excuse a host that misses one plan, hears of the next one first, and so has a mixture of three.
    """

    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._knowing: dict[str, str] = {}
        """Host → the peer that has stored the pool there."""

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        if self._knowing.get(host.name) == host.settings.peer and _changes_plan(changes) and not _has_pool(host):
            self.fail(f"{host.name} has a part of a plan, by which it issues the addresses of devices")

    @override
    def committed(self, host: Host, changes: tuple[Change, ...]) -> None:
        if _changes_plan(changes) and _has_pool(host):
            self._knowing[host.name] = host.settings.peer

    @override
    def wiped(self, host: Host) -> None:
        self._knowing.pop(host.name, None)


def _changes_plan(changes: tuple[Change, ...]) -> bool:
    return any(isinstance(change, PutDocument) and change.name.startswith("pool/") for change in changes)


def _has_pool(host: Host) -> bool:
    return host.peer is not None and bool(host.peer.planned.pools.of_devices.size)
