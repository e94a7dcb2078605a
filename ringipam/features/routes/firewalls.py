"""Keeps the firewalls of this host open for the cluster's containers while other programs change them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from typing import NamedTuple

import trio

from ringipam.address import Cidr
from ringipam.kernel import firewall, nftables
from ringipam.kernel.netlink import Changes

in_thread = partial(trio.to_thread.run_sync, abandon_on_cancel=True)


class Opening(NamedTuple):
    """What may pass: see `firewall.admit`."""

    port: int
    ranges: Sequence[Cidr]
    hosts: Sequence[Cidr]
    devices: Sequence[str]


class Firewalls:
    def __init__(self) -> None:
        self._changes: Changes | None = None
        self._iptables: Opening | None = None
        self._nftables: Opening | None = None
        """What the rules of each were made for."""
        self._closed: dict[nftables.Table, str] = {}
        self._ranges: Sequence[Cidr] = ()

    def warnings(self) -> list[str]:
        return [
            f"the nftables table {table} may drop packets between containers, and cannot be changed ({why}):"
            f" {nftables.advice(table, self._ranges)}"
            for table, why in self._closed.items()
        ]

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Notice changes of nftables during the block. Docker writes a chain anew for each container."""
        with ExitStack() as stack:
            with suppress(OSError):  # the kernel has no nftables
                self._changes = stack.enter_context(Changes(nftables.RULES, nftables.NETLINK_NETFILTER))
            yield

    async def wait_for_change(self) -> None:
        if self._changes is None:
            await trio.sleep_forever()
        else:
            await trio.lowlevel.wait_readable(self._changes.fileno())

    async def keep_iptables(self, wanted: Opening) -> None:
        """Add what is missing. Raises OSError."""
        families = {one.family for one in wanted.ranges}
        if wanted != self._iptables or not await in_thread(firewall.are_first, wanted.port, families):
            await in_thread(firewall.admit, *wanted)
            self._iptables = wanted

    async def keep_nftables(self, wanted: Opening) -> None:
        """Add what is missing. Raises OSError."""
        if self._changes is not None and (self._changes.any() or wanted != self._nftables):
            self._nftables = None  # an error is tried again
            self._closed = await in_thread(nftables.admit, *wanted)
            self._ranges = wanted.ranges
            if set(self._closed.values()) <= {nftables.OWNED}:
                self._nftables = wanted
