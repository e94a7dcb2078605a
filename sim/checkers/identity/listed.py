"""If a fenced host leases an address that another host owns, the owner soon lists it as in doubt."""

from typing import override

from ringipam.core.peer import Peer
from ringipam.model.address import address_text
from sim.checkers.base import Checker
from sim.world.cluster import BareWorld
from sim.world.host import Host

POLL_MS = 500
REPORTED_MS = 7_000
"""A fenced host tells the owners every five seconds until they confirm."""


class DoubtfulIsListed(Checker):
    """Checks after healing. Leases of two hosts with one identity are exempt, as nobody can tell the two apart."""

    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._since: dict[tuple[str, str, int], int] = {}  # (holder, owner, address) → when they were linked

    @override
    def healed(self) -> None:
        self._poll()

    def _poll(self) -> None:
        world = self.world
        world.loop.after(POLL_MS, self._poll)
        found = {}
        for host in world.hosts.values():
            if host.up and host.fenced and host.wanted and host.name not in world.doubts.copies:
                for other, address in self._owned_elsewhere(host):
                    key = (host.settings.peer, other.settings.peer, address)
                    found[key] = self._since.get(key, world.loop.now)
                    if world.loop.now - found[key] > REPORTED_MS:
                        self._look(host, other, address)
        self._since = found

    def _owned_elsewhere(self, host: Host) -> list[tuple[Host, int]]:
        """The leased addresses of a fenced host that another host owns according to both."""
        ring = host.peer.ring if host.peer is not None else None
        if ring is None:
            return []
        linked = {
            other.settings.peer: other
            for other in self.world.members()
            if other.up and not other.fenced and self.world.network.linked(host.name, other.name)
        }
        found = []
        for lease in host.disk.durable.leases.values():
            address = lease.at
            other = linked.get(ring.at(address).owner)
            seen = other.peer.ring if other is not None and other.peer is not None else None
            if other is not None and seen is not None and seen.at(address).owner == other.settings.peer:
                found.append((other, address))
        return found

    def _look(self, host: Host, other: Host, address: int) -> None:
        text = address_text(address)
        if not _lists(other, address):
            self.fail(f"{host.name} is fenced off and leases {text}, which {other.name} owns and does not list")
        if (
            host.settings.peer in self.world.doubts.removed_alive
            and not _lists(host, address)
            and not _carries(host, address)
        ):
            self.fail(f"{host.name} was removed and leases {text}, which {other.name} owns and it does not list")


def _lists(host: Host, address: int) -> bool:
    return any(start <= address < end for start, end in host.disk.durable.conflicts)


def _carries(host: Host, address: int) -> bool:
    """Whether `conflicts` shows an address that was never this peer's own, for which it stores no conflict."""
    assert host.peer is not None
    carried = host.peer.disputes.carried() if isinstance(host.peer, Peer) else host.peer.carried()
    return any(conflict.start <= address < conflict.end for conflict in carried)
