"""Keeps the table of published ports as the guests' links say (kernel/ports.py). port_table.py has the rules.

    no table ── a link has a port ──▶ a table, until a start finds no port

The kernel has told of a change before the call that made it returns. So an admission sees its caller's ports, and that
the ports of the last holder of its address have ended.
"""

import shutil
from collections.abc import Collection
from contextlib import ExitStack, suppress
from functools import partial

import trio

from ringipam.errors import NotReadyError
from ringipam.features.guests import port_table
from ringipam.host import Host
from ringipam.host.upkeep import Problems, running
from ringipam.kernel import conntrack
from ringipam.kernel.filter import nftables
from ringipam.kernel.filter.elements import SetTable, has_table
from ringipam.kernel.netlink import Changes
from ringipam.kernel.ports import Published, PublishedPorts, is_published_at
from ringipam.kernel.workers import in_worker
from ringipam.model.address import family_of
from ringipam.model.hostport import parse_endpoint

PAUSE_S, RETRY_S = 0.02, 5.0
"""The least time between two looks of the loop, and the time after a failure."""
SWEEP_PAUSE_S = 0.2
"""A sweep lists all tracked connections."""
WHAT = "published ports"


class PortKeeper:
    def __init__(self, host: Host, stack: ExitStack) -> None:
        """`stack` closes its sockets."""
        self._host = host
        self._stack = stack
        self._name = f"{nftables.MARK}{parse_endpoint(host.config.listen_on)[1]}-ports"
        self._links: PublishedPorts | None = None
        self._table: SetTable | None = None
        """None while there has been no table."""
        self._wanted: frozenset[Published] = frozenset()
        self._written: frozenset[Published] = frozenset()
        self._is_intact = True
        """Whether the table has `_written`."""
        self._writing = trio.Lock()
        self._unswept: set[int] = set()
        """The ports of UDP that have changed."""
        self._has_unswept = trio.Event()
        self._news = trio.Event()
        self._problems = Problems()
        host.warn_by(lambda: list(self._problems.values()))

    async def start(self, *, has_guests: bool) -> None:
        """Remove the ports of guests that have ended since the last run, before others can get their addresses."""
        if self._host.config.routes == "off" or shutil.which("nft") is None:
            return
        with suppress(OSError):  # the kernel has no nftables, or the daemon no right
            self._is_intact = not await in_worker(has_table, self._name)
        if has_guests or not self._is_intact:
            await self._apply()
            self._news.set()

    async def ensure(self, addresses: Collection[int]) -> None:
        """Return once just the right ports lead to these addresses. Raises NotReadyError."""
        followed = self._links, self._table
        with trio.CancelScope(shield=True):  # it takes the messages that would wake the loop
            is_done = await self._apply()
        if not is_done or followed != (self._links, self._table):
            self._news.set()
        if not is_done and any(port.address in addresses for port in self._wanted | self._written):
            raise NotReadyError(self._problems[WHAT])

    async def keep(self) -> None:
        """Look after each change of a link or of nftables, until cancelled."""
        await self._news.wait()
        async with running(self._sweep):
            while True:
                self._news = trio.Event()
                if await self._apply():
                    await trio.sleep(PAUSE_S)
                    await self._wait([changes for changes in (self._links, self._table) if changes])
                else:
                    await trio.sleep(RETRY_S)

    async def _wait(self, all_changes: Collection[Changes]) -> None:
        async def wake_by(changes: Changes) -> None:
            await trio.lowlevel.wait_readable(changes)
            self._news.set()

        async with running(*(partial(wake_by, changes) for changes in all_changes)):
            await self._news.wait()

    async def _apply(self) -> bool:
        """Returns whether the table is as it should be."""
        async with self._writing:
            with self._problems.reporting(WHAT):
                self._links = self._links or self._stack.enter_context(PublishedPorts())
                self._wanted = self._links.read()
                if self._table and self._table.any():
                    self._is_intact = False
                if not self._is_intact or (self._wanted is not self._written and self._wanted != self._written):
                    await self._write()
                self._written = self._wanted
                return True
            return False

    async def _write(self) -> None:
        changed = self._wanted ^ self._written
        can_change = self._is_intact and self._table is not None
        self._is_intact = False
        self._table = self._table or self._stack.enter_context(SetTable(self._name))
        if can_change:
            with suppress(OSError):  # a flush has come between, or the change is too large for one message
                await self._change(self._table, {port.address for port in changed})
                self._is_intact = True
        if not self._is_intact:
            await in_worker(self._table.write, port_table.content(self._wanted) if self._wanted else "")
            self._is_intact = True
            changed = self._wanted | self._written
        self._unswept.update(port.number for port, _, _ in changed if port.protocol == "udp")
        if self._unswept:
            self._has_unswept.set()

    async def _change(self, table: SetTable, addresses: Collection[int]) -> None:
        old = port_table.elements_of(port for port in self._written if port.address in addresses)
        new = port_table.elements_of(port for port in self._wanted if port.address in addresses)
        await in_worker(table.change, old - new, new - old)

    async def _sweep(self) -> None:
        """A steady flow of UDP would keep its first translation, or the lack of one, for ever."""
        while True:
            await self._has_unswept.wait()
            self._has_unswept = trio.Event()
            numbers, self._unswept = self._unswept, set()
            with self._problems.reporting("flows to published ports"):
                own = {present.interface.address for present in self._host.table.read()}
                udp = [port for port in self._written if port.port.protocol == "udp"]
                is_stale = partial(
                    _is_stale,
                    set(filter(is_published_at, own)),
                    {(port.number, address, inner) for port, address, inner in udp},
                )
                for family in set(map(family_of, own)):
                    await in_worker(conntrack.delete_flows_to, family, numbers, is_stale, abandon_on_cancel=True)
            await trio.sleep(SWEEP_PAUSE_S)


def _is_stale(own: Collection[int], targets: Collection[tuple[int, int, int]], flow: conntrack.Flow) -> bool:
    return flow.address in own and (flow.port, flow.answering_address, flow.answering_port) not in targets
