"""Admits guests, and keeps the table of their rules. releases.py removes their links.

    no guests ── a guest is admitted, or the start finds a link ──▶ has guests, until the next start

A host without guests runs no program, and its releases look for no link. The caller wires its guest itself
(client/wiring.py), between two admissions. An admission waits for the releases that have begun before it. So either a
release finds the link, or the second admission finds that the lease has ended, and the caller removes the link.
"""

from __future__ import annotations

import shutil
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager, suppress
from math import inf

import trio

from ringipam.api.guest import AdmitGuest, AdmittedReport, DescribeGuest
from ringipam.api.leases import Leases
from ringipam.errors import InUseError, NotFoundError, NotReadyError, RequestError
from ringipam.features.guests import table
from ringipam.features.guests.releases import GuestsAsker
from ringipam.host import Host
from ringipam.host.upkeep import PlanReader, Problems, answer_to, running
from ringipam.kernel import nftables
from ringipam.kernel.namespaces import has_mark
from ringipam.kernel.netlink import Changes
from ringipam.kernel.own_table import OwnTable
from ringipam.kernel.workers import in_worker
from ringipam.model.config import parse_endpoint
from ringipam.model.lease import BLOCK, CONTAINER, MACHINE, STATIC, USER, Lease

PAUSE_S, RETRY_S = 0.1, 5.0
"""The least time between two looks at the table, and the time after a failure."""
MTU_DEFAULT = 1500


@asynccontextmanager
async def open_host(host: Host) -> AsyncIterator[None]:
    keeper = TableKeeper(host)
    asker = GuestsAsker(host.asker, host.node)
    asker.find_guests()
    if asker.has_guests and host.config.routes != "off":
        keeper.is_wanted.set()
    host.asker = asker
    host.views[AdmitGuest] = Reception(host, keeper, asker).admit
    async with running(keeper.keep, asker.follow_lasting_leases):
        yield


class TableKeeper:
    """Writes the table for the first guest, and again when the ranges change or another program removes it."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._table = OwnTable(f"{nftables.MARK}{parse_endpoint(host.config.listen_on)[1]}-guests")
        self._written = ""
        self._writing = trio.Lock()
        self._problems = Problems()
        host.warn_by(lambda: list(self._problems.values()))
        self.is_wanted = trio.Event()

    def _content(self) -> str:
        routing = self._host.routing
        return table.content(self._host.node.ranges, routing.unrouted if routing else ())

    async def ensure(self) -> None:
        """Return once the table fits the ranges. Raises NotReadyError."""
        if self._written != self._content() and not await self._write():
            raise NotReadyError("; ".join(self._problems.values()))
        self.is_wanted.set()

    async def _write(self) -> bool:
        async with self._writing:
            with self._problems.reporting("rules for the guests"):
                content = self._content()
                await in_worker(self._table.keep, content)
                self._written = content
                return True
            self._written = ""
            return False

    async def keep(self) -> None:
        await self.is_wanted.wait()
        watch = self._host.node.watch(lambda peer: (peer.state.ranges.all, peer.shared.plan))
        self._host.on_routing.append(watch.wake)
        with ExitStack() as stack:
            changes = None
            with suppress(OSError):  # the kernel has no nftables, which `_write` reports
                changes = stack.enter_context(Changes(nftables.RULES, nftables.NETLINK_NETFILTER))
            while True:
                watch.take()
                if changes is not None:
                    changes.any()
                is_done = await self._write()
                await trio.sleep(PAUSE_S)
                deadline = inf if is_done else (trio.current_time() + RETRY_S)
                with watch.until_changed(deadline):
                    if changes:
                        await trio.lowlevel.wait_readable(changes)
                    else:
                        await trio.sleep_forever()


class Reception:
    """Decides whether leases can go to a guest of this host, and tells the guest's settings."""

    def __init__(self, host: Host, keeper: TableKeeper, asker: GuestsAsker) -> None:
        self._host = host
        self._keeper = keeper
        self._asker = asker
        self._plan = PlanReader(host.node)

    async def admit(self, request: AdmitGuest) -> AdmittedReport:
        self._check_host(request.caller)
        self._asker.has_guests = True
        await self._asker.wait_for_releases(set(request.leases.values()))
        leases = [await self._checked(number, holder) for number, holder in request.leases.items()]
        settings = [await answer_to(self._host.node, DescribeGuest(lease)) for lease in leases]
        self._asker.note_admitted(leases)
        await self._keeper.ensure()
        servers = (server for setting in settings for server in setting.name_servers)
        return AdmittedReport(
            mtu=min(setting.mtu or MTU_DEFAULT for setting in settings),
            name_servers=list(dict.fromkeys(servers)),
            search_domain=next((setting.search_domain for setting in settings if setting.search_domain), None),
        )

    def _check_host(self, caller: str) -> None:
        if not has_mark(caller):
            raise RequestError(
                f"the caller is not in the network namespace of the host {self._host.config.name}: connect the guest"
                " from a process there"
            )
        if self._host.config.routes == "off":
            raise RequestError(
                "this host runs with --routes off, or may not change routes, so it connects no guests: start it as"
                " root, without that option"
            )
        if not self._keeper.is_wanted.is_set() and shutil.which("nft") is None:
            raise RequestError("the rules for guests need the program nft: install nftables")

    async def _checked(self, number: str, holder: str) -> Lease:
        held = await answer_to(self._host.node, Leases(holder, own=True))
        lease = next((lease for lease in held.leases if lease.lease == number), None)
        if lease is None:
            raise NotFoundError(
                f"this lease of {holder} was released, or belongs to another host: allocate an address on this host"
            )
        if lease.host != self._host.config.name:
            raise RequestError(f"packets for {lease.address} go to {lease.host}, which has leased it: connect it there")
        if lease.class_ == BLOCK:
            raise RequestError(f"{lease.subnet} is a block, and a guest has single addresses: allocate one")
        for name, pool in (await self._plan.read()).pool.items():
            if lease.at in pool.subnet.range and (pool.announce or not pool.managed):
                raise RequestError(
                    f"{lease.address} lies in the pool {name}, which is on a LAN: bridge the guest to that LAN, with"
                    " the settings from `guest`"
                )
        if lease.via or lease.class_ not in (CONTAINER, STATIC, USER, MACHINE):
            raise InUseError(f"{lease.address} is in use by {lease.via or lease.id}: allocate an address for the guest")
        return lease
