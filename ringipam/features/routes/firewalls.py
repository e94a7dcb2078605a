"""Keeps the firewalls of this host open for the cluster's containers while other programs change them."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

import trio

from ringipam.host.upkeep import Problems
from ringipam.kernel import firewall, nftables
from ringipam.kernel.netlink import Changes
from ringipam.model.address import Cidr

WAIT_S = 0.5
"""How soon it is noticed that something has to pass."""
LOOK_S = 5.0
"""How often the rules are checked."""
IDLE_SHARE = 4
"""If nftables change all the time, the pause between two looks is this many times as long as a look."""

in_thread = partial(trio.to_thread.run_sync, abandon_on_cancel=True)


class Opening(NamedTuple):
    """What may pass: see `firewall.admit`."""

    port: int
    ranges: Sequence[Cidr]
    hosts: Sequence[Cidr]
    devices: Sequence[str]


class Firewalls:
    def __init__(self, problems: Problems) -> None:
        self.wanted: Opening | None = None
        self._problems = problems
        self._closed: dict[nftables.Table, str] = {}
        self._ranges: Sequence[Cidr] = ()

    def warnings(self) -> list[str]:
        return [
            f"the nftables table {table} may drop packets between containers, and cannot be changed ({why}):"
            f" {nftables.advice(table, self._ranges)}"
            for table, why in self._closed.items()
        ]

    async def keep_iptables(self) -> None:
        """Add what is missing, until cancelled."""
        done = None
        while True:
            if (wanted := self.wanted) and wanted.devices:
                with self._problems.reporting("firewall"):
                    families = {one.family for one in wanted.ranges}
                    if wanted != done or not await in_thread(firewall.are_first, wanted.port, families):
                        await in_thread(firewall.admit, *wanted)
                        done = wanted
            await trio.sleep(LOOK_S if self.wanted else WAIT_S)

    async def keep_nftables(self) -> None:
        """Add what is missing after each change, until cancelled. Docker writes a chain anew for each container."""
        try:
            changes = Changes(nftables.RULES, nftables.NETLINK_NETFILTER)
        except OSError:  # the kernel has no nftables
            return
        done = None
        with changes:
            while True:
                while not (wanted := self.wanted):
                    await trio.sleep(WAIT_S)
                begun_s = trio.current_time()
                with self._problems.reporting("nftables"):
                    if changes.any() or wanted != done:
                        done = None  # an error is tried again
                        self._closed, self._ranges = await in_thread(nftables.admit, *wanted), wanted.ranges
                        if set(self._closed.values()) <= {nftables.OWNED}:
                            done = wanted
                await trio.sleep(min(LOOK_S, IDLE_SHARE * (trio.current_time() - begun_s)))
                with trio.move_on_after(LOOK_S):
                    await trio.lowlevel.wait_readable(changes)
