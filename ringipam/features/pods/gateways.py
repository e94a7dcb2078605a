"""Gives back this host's gateways in the pools of namespaces. Otherwise each node that ever ran a pod would keep one.

    in use ── the last lease of the subnet ends, and no interface has the address ──▶ spare ── 30 s ──▶ released
       ▲                                                                                │
       └──────────── a lease begins or ends in the subnet, or an interface has it ──────┘

A gateway must never be released while a pod uses it. An ADD gets the gateway and the pod's lease in one record, so the
lease covers the time until `ptp` has put the gateway on an interface. A DEL ends the lease before `ptp` removes the
interface: the 30 s cover that, and the time until the daemon looks at the interfaces again. They begin anew at a start.
"""

from typing import override

from ringipam.core.part import Part
from ringipam.core.peer import Peer
from ringipam.features.pods.stays import Stays
from ringipam.model.address import Range
from ringipam.model.lease import Lease, is_cni_gateway

IDLE_MS = 30_000
LOOK_MS = 2_000


class IdleGateways(Part):
    def __init__(self, peer: Peer, stays: Stays) -> None:
        super().__init__(peer.state)
        self._releases = peer.releases
        self._stays = stays
        self._spare: dict[str, tuple[Range, int]] = {}
        """The number of each spare gateway's lease → its subnet, and when to release it."""
        self._looking = self.timers.new(self._look, LOOK_MS, slows=True)
        self.shared.on_news.append(lambda _: self.enter())

    @override
    def enter(self) -> None:
        """Nothing is watched while the plan has no table of namespaces."""
        if self._stays.namespaces:
            self._looking.within(LOOK_MS)

    def _look(self) -> None:
        now, before = self.effects.now, self._spare
        self._spare = {}
        for gateway in self._in_pools():
            subnet = gateway.block.range
            if gateway in self._releases.spare_gateways(subnet):
                _, due_ms = before.get(gateway.lease, (subnet, now + IDLE_MS))
                if now < due_ms:
                    self._spare[gateway.lease] = subnet, due_ms
                else:
                    self._releases.drop(gateway)
        if self._spare:
            self.leases.on_change.add(self._note_lease)
            self._looking.nudge()
        else:
            self.leases.on_change.discard(self._note_lease)
        if not self._stays.namespaces:
            self._looking.stop()

    def _in_pools(self) -> list[Lease]:
        """A gateway can be older than its pool, or than the pool's size. So its subnet need not be the pool's."""
        names = {name for entry in self._stays.namespaces for name in entry.pools}
        pools = [pool.subnet.range for name, pool in self.pools.all.items() if name in names]
        return [gateway for gateway in filter(is_cni_gateway, self.leases) if any(gateway.at in pool for pool in pools)]

    def _note_lease(self, lease: Lease) -> None:
        """A pod can come and go between two looks."""
        self._spare = {
            number: (subnet, due_ms) for number, (subnet, due_ms) in self._spare.items() if lease.at not in subnet
        }
