"""Simulated operators, who change the address plan on different hosts, also during partitions and crashes."""

from dataclasses import replace

from ringipam.api.cluster import Apply
from ringipam.core.rng import Rng
from ringipam.model.address import address_text
from ringipam.model.plan import Plan, Pool
from sim.assembly import World
from sim.world.names import NAMES, pool_subnet

PLANNED = 250
"""The share of seeds, in per mille, in which there are pools."""
PAUSE_MS = 12_000
TAG = "edge"


class Planners:
    """Each pool is a quarter of the range. What it is for changes again and again."""

    def __init__(self, world: World, until_ms: int) -> None:
        self._world = world
        self._until_ms = until_ms
        self._rng = world.stream("the address plan")
        for host in world.hosts.values():
            if self._rng.chance(600):
                host.settings = replace(host.settings, tags=(TAG,))

    def start(self) -> None:
        self._world.act_after(self._rng.below(PAUSE_MS), self._act)

    def _act(self) -> None:
        """Apply a plan on one host, or two different ones on two hosts at the same time."""
        if self._world.loop.now >= self._until_ms:
            return
        self._world.act_after(1 + self._rng.below(2 * PAUSE_MS), self._act)
        up = [host.name for host in self._world.members() if host.up and host.has_ring]
        for name in self._rng.shuffled(up)[: self._rng.between(1, 2)]:
            self._world.ask(name, Apply(self._draw(self._rng)))

    def _draw(self, rng: Rng) -> Plan:
        pools = {}
        for name in NAMES:
            if rng.chance(700):
                quarter = pool_subnet(name, self._world.address_range)
                first = quarter.start + rng.below(min(quarter.size, 16))
                pools[name] = Pool(
                    str(quarter),
                    hosts=(TAG,) if rng.chance(400) else (),
                    exclude=(address_text(first),) if rng.chance(300) else (),
                    managed=rng.chance(850),
                )
        return Plan(pools)
