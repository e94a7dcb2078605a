"""Gives simulated hosts the daemon's part in virtual addresses."""

from typing import Any

from support.verbs import submit

from ringipam.api.leases import ClaimAddress
from ringipam.errors import RingIpamError
from ringipam.features.virtual.requests import GroupsToKeep, KeepGroups
from sim.assembly import World
from sim.features.virtual.daemon import Kernels
from sim.world.requests import Request

LEASE_MS = 2_000
"""How often a daemon leases the addresses of groups (features/virtual/host.py)."""


class Daemons(Kernels):
    """Each host also leases the addresses of its groups inside the cluster's ranges, as its daemon does."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._lease_ms: dict[str, int] = {}

    def answered(self, request: Request) -> None:
        super().answered(request)
        now = self.world.loop.now
        if isinstance(request.verb, KeepGroups) and now >= self._lease_ms.get(request.host, 0):
            self._lease_ms[request.host] = now + LEASE_MS
            self.world.loop.after(1, self._lease, request.host, request.answer)

    def _lease(self, host: str, answer: Any) -> None:
        if isinstance(answer, GroupsToKeep) and self.world.hosts[host].up:
            for holder, address, prefix_len in answer.unleased:
                claim = ClaimAddress(holder, address, prefix_len, 10_000)
                submit(self.world, host, claim, may_fail=RingIpamError)  # a daemon tries again
