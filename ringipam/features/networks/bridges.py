"""Lets the containers on a bridge reach the rest of their network.

Docker gets the whole subnet of a network on each host, so that a container in two networks uses the right interface.
Its containers then look for every member on their own bridge. So the host answers for those that are elsewhere (proxy
ARP).
"""

from contextlib import suppress

import trio

from ringipam.host.upkeep import Problems
from ringipam.kernel.addresses import AddressTable, networks
from ringipam.kernel.announce import Announcer
from ringipam.kernel.links import INSIDE, answer_for_others, links
from ringipam.kernel.netlink import ADDRESSES, Changes
from ringipam.model.address import Cidr
from ringipam.model.networks import Networks
from ringipam.node.watches import Watch

PAUSE_S = 0.05


class Bridges:
    def __init__(self, table: AddressTable, problems: Problems) -> None:
        self._table, self._problems = table, problems
        self._networks = Networks()
        self._own: list[tuple[Cidr, int]] = []
        """The IPv4 subnets of this host's interfaces."""
        self._bridges: dict[int, Cidr] = {}
        """Each interface that has the subnet of a network → that subnet."""
        self._news = Watch()

    @property
    def any(self) -> bool:
        return bool(self._bridges)

    def follow(self, wanted: Networks) -> None:
        """It looks again only if an interface of this host may be concerned."""
        before, self._networks = self._networks, wanted
        is_same = self._on_bridges(wanted) == self._bridges
        if bool(before) != bool(wanted) or not is_same:
            self._news.wake()

    def _on_bridges(self, wanted: Networks) -> dict[int, Cidr]:
        return {device: subnet for subnet, device in self._own if subnet in wanted.around(subnet.start)}

    async def keep(self) -> None:
        """Look after each new address of this host, until cancelled. Without networks it only sleeps."""
        while True:
            self._news.take()
            with self._news.until_changed():
                if not self._networks:
                    self._bridges = {}
                    await trio.sleep_forever()
                with Changes(ADDRESSES) as changes:
                    while True:
                        changes.any()
                        with self._problems.reporting("bridges of networks"):
                            self._look()
                        await trio.sleep(PAUSE_S)
                        await trio.lowlevel.wait_readable(changes)

    def _look(self) -> None:
        self._own = [(subnet, device) for subnet, device in networks(self._table.read()) if subnet.family == 4]
        found = self._on_bridges(self._networks)
        if found.keys() - self._bridges.keys():
            there = links(self._table.netlink)
            # On a bridge with a card, the host would answer for the whole LAN.
            inner = {link.number for link in there if link.kind == "bridge"}
            inner -= {link.bridge for link in there if link.kind not in INSIDE}
            for device in inner.intersection(found) - self._bridges.keys():
                answer_for_others(self._table.netlink, device)
        self._bridges = found

    def announce(self, address: int) -> None:
        """Say that a released address is behind the host. Its next container may be on another one."""
        for device in (device for device, subnet in self._bridges.items() if address in subnet.range):
            with suppress(OSError), Announcer() as announcer:  # neighbours then find out in 40 s
                announcer.announce(device, address)
