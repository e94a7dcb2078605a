"""Runs simulated hosts with the daemon's part in virtual addresses, to see who uses an address."""

from __future__ import annotations

from typing import Any

from ringipam.api.cluster import Apply
from ringipam.api.leases import Allocate, ClaimAddress, Leased
from ringipam.api.request import Answer, Verb
from ringipam.api.views import ShowConflicts
from ringipam.features.virtual.requests import GroupsToKeep, KeepGroups
from ringipam.model.lease import Lease
from ringipam.model.plan import Group, Plan
from sim.cluster import Request, World
from sim.virtual import Kernels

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
        if isinstance(answer, GroupsToKeep):
            for holder, address, prefix_len in answer.unleased:
                self.world.ask(host, ClaimAddress(holder, address, prefix_len, 10_000))


def answer(world: World, host: str, verb: Verb, limit_ms: int = 40_000) -> Answer:
    request = world.ask(host, verb)
    world.run_until(lambda: not request.open, limit_ms)
    return request.answer


def leased(found: object) -> Lease:
    assert isinstance(found, Leased), found
    return found.lease


def apply(world: World, host: str, **groups: Group) -> None:
    """Make these the only groups of the plan."""
    applied = answer(world, host, Apply(Plan(group=groups)))
    assert isinstance(applied, dict), applied


def allocate_all(world: World, *hosts: str) -> dict[str, str]:
    """Allocate on these hosts until they find no free address. Returns each new address with its holder."""
    found: dict[str, str] = {}
    for host in hosts:
        while isinstance(got := answer(world, host, Allocate(f"{host}-{len(found)}", None, 5_000)), Leased):
            found[str(got.lease.address)] = got.lease.id
    return found


def in_doubt(world: World, host: str) -> list[str]:
    """The first address of each conflict that a host shows."""
    found: Any = answer(world, host, ShowConflicts())
    return [conflict["first"] for conflict in found["conflicts"]]
