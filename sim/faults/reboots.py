"""Machines that lose power, in runs with all features.

Such a machine gets a new boot id, and its kernel has no addresses. Its containers have ended without a release, and
some start again. Blocks, and the addresses of devices and virtual machines, stay in use without a new request.
"""

from dataclasses import replace
from typing import override

from ringipam.api.leases import Allocate
from ringipam.model.lease import BLOCK, STATIC, Lease
from sim.assembly import World
from sim.checkers.base import Checker
from sim.checkers.holders.use import EachAddressHasOneUser
from sim.faults import mistakes, operators
from sim.faults.fault import A, Fault, Kind, crash_for
from sim.world.host import Host
from sim.world.names import BRIDGE, OTHERS

LATER, RESTARTS = 500, 600
"""The shares, in per mille, of a host's later crashes that are reboots too, and of containers that start again."""
TIMEOUT_MS = 8_000
START_MS = 3_000
"""Containers start within this time after their daemon."""


class _Reboots(Checker):
    """Checks nothing. It turns crashes into reboots, so these meet all other faults."""

    def __init__(self, world: World, uses: EachAddressHasOneUser) -> None:
        super().__init__(world)
        self._uses = uses
        self._rng = world.stream("reboots")
        self._stopped: dict[str, list[Lease]] = {}
        """Host that has rebooted → the leases of the containers that wait for its daemon."""

    @override
    def crashed(self, host: Host) -> None:
        if host.name in self._stopped and not self._rng.chance(LATER):
            return
        stopped = self._stopped.setdefault(host.name, [])
        host.settings = replace(host.settings, boot_id=f"{host.name}-{self.world.new_uid(self._rng)}")
        for use in self._uses.on(host.name):
            if use.lease is not None and use.kind != BLOCK and not use.holder.startswith(BRIDGE):
                self._uses.stop(use)
                if not (use.lease.ticket or use.holder.startswith(OTHERS)) and self._rng.chance(RESTARTS):
                    stopped.append(use.lease)
        self.world.rebooted(host)

    @override
    def restarted(self, host: Host) -> None:
        while stopped := self._stopped.get(host.name):
            lease = stopped.pop()
            verb = Allocate(lease.id, lease.block, TIMEOUT_MS)
            self.world.loop.after(1 + self._rng.below(START_MS), self.world.ask, host.name, verb)


def _reboot(world: World, fault: Fault) -> bool:
    """All machines lose power, or one does and comes back with an empty or an old disk."""
    if world.features is None:
        return False
    if not any(isinstance(checker, _Reboots) for checker in world.checkers):
        world.watch(_Reboots(world, world.features.uses))
    match fault.for_ms % 3:
        case 0:
            for name in list(world.hosts):
                crash_for(world, name, 1 + world.stream(f"power of {name}").below(fault.for_ms))
            return True
        case 1:
            world.ask(fault.hosts[0], Allocate(f"{BRIDGE}-kept-{fault.at_ms}", None, START_MS, class_=STATIC))
            world.loop.after(START_MS, operators.lose_disk_now, world, fault)
            return False  # nothing has failed yet
        case _ if world.keeps_assumptions:
            return crash_for(world, fault.hosts[0], fault.for_ms)
        case _:
            return mistakes.KINDS["rollback"].strike(world, fault)


KINDS: dict[str, Kind] = {
    "reboot": Kind(
        A,
        _reboot,
        "with `--features`: all machines reboot, or one does with an empty disk, or beyond tier A an old one",
        None,
        apart=True,
        mixed=True,
    )
}
