"""No address ever has two leases in a cluster, and a leased block covers all its addresses."""

from typing import override

from ringipam.core.durable import Change, DropLease, PutLease
from ringipam.core.events import Effect, Event
from ringipam.model.lease import BLOCK, Lease
from sim.checkers.base import Checker
from sim.world.cluster import BareWorld
from sim.world.host import Host


class NoAddressLeasedTwice(Checker):
    """Tracks the leases of every host: those in memory while it is up, those on disk while it is down."""

    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._at: dict[int, dict[str, str]] = {}  # address → host → lease
        self._of: dict[str, dict[str, Lease]] = {}  # host → number → lease
        self._blocks: dict[tuple[str, str], Lease] = {}  # host and number → a leased block

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        if host.stranger:
            return
        for change in changes:
            if type(change) is PutLease:
                self._put(host, change.lease)
            elif type(change) is DropLease:
                self._drop(host.name, change.lease)

    @override
    def crashed(self, host: Host) -> None:
        self._reload(host)

    @override
    def restarted(self, host: Host) -> None:
        self._reload(host)

    def _reload(self, host: Host) -> None:
        for number in list(self._of.get(host.name, {})):
            self._drop(host.name, number)
        if host.stranger:
            return
        if not host.up and not host.wanted:
            return  # dead for good with its containers
        for lease in host.disk.durable.leases.values():
            self._put(host, lease)

    def _put(self, host: Host, lease: Lease) -> None:
        address = lease.at
        holders = self._at.setdefault(address, {})
        if holders and host.name not in holders and not self.world.doubts.excuses_lease(address):
            other = next(iter(holders))
            self.fail(f"{lease.address} is leased on {host.name} (to {lease.id}) and on {other}")
        if host.name in holders and holders[host.name] != lease.lease:
            self.fail(f"{lease.address} is leased twice on {host.name}")
        for (other, _), block in self._blocks.items():
            self._look(other, block, host.name, lease)
        if lease.class_ == BLOCK:
            self._blocks[host.name, lease.lease] = lease
            for other, mine in self._of.items():
                for held in mine.values():
                    self._look(host.name, lease, other, held)
        holders[host.name] = lease.lease
        self._of.setdefault(host.name, {})[lease.lease] = lease

    def _drop(self, host: str, number: str) -> None:
        self._blocks.pop((host, number), None)
        lease = self._of.get(host, {}).pop(number, None)
        if lease is not None and lease.at in self._at:
            self._at[lease.at].pop(host, None)
            if not self._at[lease.at]:
                del self._at[lease.at]

    def _look(self, owner: str, block: Lease, host: str, lease: Lease) -> None:
        """Inside a leased block only its host issues addresses, and only to requests that name it or a part of it.

        A block that was ever in doubt is exempt, as its host may have lost the range and still list the block.
        """
        address, held = lease.at, block.block.range
        named = owner == host and lease.class_ != BLOCK and held.covers(lease.block.range)
        if lease.lease == block.lease or address not in held or named:
            return
        if not self.world.doubts.excuses_conflict(address, address + 1):
            self.fail(
                f"{lease.address} is leased on {host} (to {lease.id}), and {owner} leases {block.subnet} as a block"
            )
