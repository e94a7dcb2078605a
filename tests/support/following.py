"""Lets a kernel's routes and a tunnel's peers follow one peer, in the steps of the daemon."""

from collections.abc import Callable

from ringipam.core.settings import name_of
from ringipam.core.wire.members import Tunnel
from ringipam.features.routes.entries import Entries, NextHop
from ringipam.features.routes.requests import FindRoutes, TunnelHost
from ringipam.features.routes.table import RouteTable
from ringipam.features.routes.tunnel_peers import Peers
from ringipam.kernel.netlink import Netlink
from ringipam.model.address import Cidr
from support.solo import Solo


class Follower:
    """The routes to a host lead into the interface whose number `devices` has for its name."""

    def __init__(self, solo: Solo, netlink: Netlink, devices: dict[str, int]) -> None:
        self._solo, self._number = solo, 0
        self.on_pause: Callable[[], None] = lambda: None
        self.table = RouteTable(netlink, self._pause, lambda: True)
        self.entries = Entries("me", self.table)
        self.entries.replan(lambda host, *_: NextHop((devices[host], None)), [])
        self.peers = Peers()
        self._owners: dict[Cidr, str] = {}
        self._hosts = [TunnelHost(name, name, "", Tunnel(1, 6783, key_of(name)), True) for name in devices]

    async def _pause(self) -> None:
        self.on_pause()

    async def follow(self) -> None:
        answer = self._solo.structs[self._solo.ask(FindRoutes(since=self._number))]
        self._number = answer.number
        for prefix, host in self.entries.take(answer).items():
            self._owners.pop(prefix, None)
            self._owners.update({prefix: name_of(host)} if host else {})
            self.peers.moved.add(prefix)
        for prefix in list(self.entries.due):
            self.entries.pass_on(prefix)
        self.peers.changes(bytes(32), self._hosts, self._owners, {}, 0.0)
        await self.table.settle(answer.ranges, (), lambda _: False, is_exported=False)


def key_of(host: str) -> bytes:
    return host.encode().ljust(32, b".")
