"""In the end, the routes of every host lead to the hosts whose containers have the addresses."""

from typing import Any, override

from ringipam.core.events import Asked, Reply
from ringipam.core.peer import Peer
from ringipam.core.settings import name_of
from ringipam.features.routes.requests import FindRoutes
from ringipam.model.lease import BLOCK, CONTAINER
from ringipam.model.plan import read_documents
from sim.checkers.base import Checker
from sim.world.host import Host


class RoutesLeadToTheContainers(Checker):
    @override
    def settled(self) -> None:
        members = self.world.members()
        for host in members:
            routes = _routes(host)
            for other in members:
                if other.peer is None:
                    continue
                for lease in other.peer.leases.values():
                    matching = [(length, to) for (start, end, length), to in routes if start <= lease.at < end]
                    leads_to = max(matching, default=(0, host.name))[1]
                    if leads_to != other.name and self._owned_by(other, lease.at):
                        self.fail(f"{host.name} sends packets for {lease.address} on {other.name} to {leads_to}")
        for host in members:
            self._check_containers_among_devices(host)

    def _check_containers_among_devices(self, host: Host) -> None:
        """A pool of devices has no routes. The daemon of a host tells the others of its containers there."""
        if not isinstance(host.peer, Peer):
            return
        containers = (lease for lease in host.peer.leases.values() if lease.class_ in (CONTAINER, BLOCK))
        for lease in [lease for lease in containers if _is_among_devices(host, lease.at)]:
            host.peer.step(Asked(0, FindRoutes(())), host.clock.now(self.world.loop.now))
            if not any(lease.at in stray for stray in host.peer.state.members.me.strays):
                self.fail(f"{host.name} asks for no route to its container at {lease.address}")

    @staticmethod
    def _owned_by(host: Host, address: int) -> bool:
        """Whether the host owns the address, and may issue it. Only daemons tell others which further ones they use."""
        assert host.peer is not None
        if any(address in excluded for excluded in host.settings.excluded):
            return False
        pools = read_documents(host.peer.shared.contents).pool.values()
        if any(pool.announce and address in pool.subnet.range for pool in pools):
            return False  # it is reached in the network of the hosts, without a route
        if _is_among_devices(host, address):
            return False  # its containers are checked apart
        return host.peer.ring is not None and name_of(host.peer.ring.at(address).owner) == host.name


def _is_among_devices(host: Host, address: int) -> bool:
    assert host.peer is not None
    pools = read_documents(host.peer.shared.contents).pool.values()
    return any(not pool.managed and address in pool.subnet.range for pool in pools)


def _routes(host: Host) -> list[tuple[tuple[int, int, int], str]]:
    """The start, end and length of each prefix, and the host that it leads to."""
    assert host.peer is not None
    effects = host.peer.step(Asked(0, FindRoutes()), host.clock.now(host.world.loop.now))
    found: Any = next(effect.answer for effect in effects if isinstance(effect, Reply))
    return [((*route.prefix.range, route.prefix.prefix_len), route.host) for route in found.others]
