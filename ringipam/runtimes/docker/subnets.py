"""Warns of a Docker network with `--subnet` in which other containers get addresses too.

Such a container cannot reach the network: the network's containers look for its address on their own bridge.
"""

from collections.abc import Iterable
from contextlib import suppress

import trio

from ringipam.api.leases import LeaseList, Leases
from ringipam.errors import RingIpamError
from ringipam.log import get_logger
from ringipam.model.address import Cidr
from ringipam.model.lease import BLOCK, LeaseFilter
from ringipam.node.clock import next_round_s
from ringipam.server.questions import planned_pools, ranges
from ringipam.server.routes import Asker

LOOK_S = 5.0
"""How often the plan is read while a network has named its subnet."""

_log = get_logger(__name__)


class NamedSubnets:
    def __init__(self, asker: Asker) -> None:
        self._asker = asker
        self._named: set[Cidr] = set()
        self._shared: dict[Cidr, str] = {}
        """Subnet → its warning."""
        self._changed = trio.Event()

    def notices(self) -> list[str]:
        return [text for subnet, text in self._shared.items() if subnet in self._named]

    def add(self, subnets: Iterable[Cidr]) -> None:
        if new := set(subnets) - self._named:
            self._named |= new
            self._changed.set()

    def discard(self, subnet: Cidr) -> None:
        self._named.discard(subnet)

    async def watch(self) -> None:
        """Look after each new subnet, and regularly while there is one, until cancelled."""
        while True:
            self._changed = trio.Event()
            with suppress(RingIpamError):  # the plan is not known yet, or the node is shutting down
                shared = await self._find_shared() if self._named else []
                self._shared = {subnet: self._shared.get(subnet) or _warn(subnet) for subnet in shared}
            with trio.move_on_at(next_round_s(LOOK_S)) if self._named else trio.CancelScope():
                await self._changed.wait()

    async def _find_shared(self) -> list[Cidr]:
        """A pool or a block keeps others out. The only range of a family is meant to be shared."""
        kept = [pool.subnet for pool in (await planned_pools(self._asker, 0)).values()]
        found = [subnet for subnet in self._named if not any(pool.range.covers(subnet.range) for pool in kept)]
        if not found:
            return []
        blocks = await self._asker.ask(Leases(own=True, where=LeaseFilter(class_=BLOCK)))
        assert isinstance(blocks, LeaseList)
        kept = [lease.block for lease in blocks.leases]
        all_ranges = await ranges(self._asker)
        return [
            subnet
            for subnet in sorted(found, key=lambda subnet: subnet.start)
            if not any(block.range.covers(subnet.range) for block in kept)
            and any(cidr.range.covers(subnet.range) for cidr in all_ranges)
            and [cidr for cidr in all_ranges if cidr.family == subnet.family] != [subnet]
        ]


def _warn(subnet: Cidr) -> str:
    groups = str(subnet).replace(":", ".").replace("/", ".").split(".")
    name = "docker-" + "-".join(group for group in groups if group)
    text = (
        f"a Docker network has --subnet {subnet}, and no pool covers it. Other containers can get addresses there,"
        " and cannot reach this network then. To keep them out, run"
        f""" `printf '[pool.{name}]\\ncidr = "{subnet}"\\n' | ringipam apply - --merge --yes`"""
    )
    _log.warning("%s", text)
    return text
