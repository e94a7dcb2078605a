"""Finds addresses in the cluster's ranges that this host reaches by another route, such as that of an operator.

A route of ours would cut them off, and end the session of an operator who works from there. The addresses
come from open connections, name servers and the gateways of other programs' routes. The kernel does not report
connections, so they are polled: on a calm host, only their counters. For a while after the ring has changed, they are
also checked before each new route.
"""

from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from functools import cache

import trio

from ringipam.api.views import Why
from ringipam.errors import RingIpamError
from ringipam.host import Host
from ringipam.host.strangers import name_servers
from ringipam.host.upkeep import answer_to
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import reaches_elsewhere
from ringipam.kernel.sockets import NETLINK_SOCK_DIAG, connected_addresses
from ringipam.model.address import Cidr, address_text
from ringipam.node.clock import next_round_s

LOOK_S = 5.0
"""How often open connections are checked."""
CAREFUL_S = 10.0
"""For so long after a change of the ring, new prefixes can still cover what had no route."""
FOREIGN_MAX = 512
"""How many addresses routes leave out."""
ASKED_MAX = 64
"""How many addresses are looked up at once."""
NAMED_MAX = 5
"""How many addresses a warning names."""


class Foreign:
    def __init__(self, host: Host) -> None:
        self._host = host
        self.addresses: dict[int, None] = {}
        """They stay here until a restart, as the operator may come again."""
        self._containers: set[int] = set()
        """Addresses that would be among them, but are leased."""
        self.name_servers: frozenset[int] = frozenset()
        """As of the last look."""
        self._look_s = 0.0
        self._careful_until_s = 0.0

    def look_soon(self) -> None:
        self._look_s = 0.0

    def expect_new_routes(self) -> None:
        self._careful_until_s = trio.current_time() + CAREFUL_S
        self.look_soon()

    def is_due(self, *, have_prefixes_moved: bool) -> bool:
        now = trio.current_time()
        return now >= self._look_s or (have_prefixes_moved and now < self._careful_until_s)

    def keep_only(self, is_managed: Callable[[int], bool]) -> None:
        """Forget the addresses whose range is retired."""
        for address in list(self.addresses):
            if not is_managed(address):
                del self.addresses[address]

    async def look(
        self, ranges: Collection[Cidr], gateways: Callable[[], Iterable[int]], near: Callable[[], Iterable[Cidr]]
    ) -> bool:
        """Return whether there are new ones. `near` returns the networks of the hosts. Raises OSError."""
        self._look_s = next_round_s(LOOK_S)
        known = len(self.addresses)
        netlink = self._host.table.netlink
        near = cache(near)
        with Netlink(NETLINK_SOCK_DIAG) as sockets:
            self.name_servers = frozenset(name_servers())
            used = connected_addresses(sockets).union(gateways(), self.name_servers)
        found = {
            address
            for address in used - self.addresses.keys()
            if any(address in managed.range and reaches_elsewhere(netlink, address, managed) for managed in ranges)
            and not any(address in network.range for network in near())
        }
        self._containers &= found
        if found <= self._containers:
            return False
        limit = trio.CapacityLimiter(ASKED_MAX)

        async def note(address: int) -> None:
            with suppress(RingIpamError):
                async with limit:
                    answer = await answer_to(self._host.node, Why(address))
                # A host that does not answer may have a container that is the name server.
                if answer.leases or (answer.missing and address in self.name_servers):
                    self._containers.add(address)
                    return
            self.addresses[address] = None

        async with trio.open_nursery() as nursery:
            for address in sorted(found - self._containers)[: FOREIGN_MAX - known]:
                nursery.start_soon(note, address)
        return len(self.addresses) > known

    def warnings(self) -> Iterator[str]:
        if named := ", ".join(map(address_text, list(self.addresses)[:NAMED_MAX])):
            yield (
                f"this host talks to {named}, which lies in the cluster's ranges and is no container. Routes leave"
                " that address out until a restart. Exclude its network, or choose another range"
            )
