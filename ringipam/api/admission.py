"""Decides whether leases can go to a guest of a host, and finds the guest's settings. It only asks the core.

So real hosts (features/guests/host.py) and simulated hosts admit guests alike.
"""

from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple

from ringipam.api.guest import AdmitGuest, AdmittedReport, DescribeGuest, GuestReport, held_by
from ringipam.api.moves import Callers, ListCallers, PlaceGuest
from ringipam.api.request import Ask
from ringipam.errors import InUseError, NotFoundError, RequestError
from ringipam.model.lease import BLOCK, CONTAINER, LASTING, MACHINE, STATIC, USER, Lease
from ringipam.model.plan import Plan

MTU_DEFAULT = 1500


class Admissions(NamedTuple):
    """Those of one host."""

    host: str
    ask: Ask
    read_plan: Callable[[], Awaitable[Plan]]
    has_mark: Callable[[str], bool]
    """Whether the caller with this mark is still at work."""

    async def take(self, request: AdmitGuest) -> list[Lease]:
        """Return the leases once the caller may connect them. The guest of a user or machine moves here for that."""
        leases = [await self._checked(number, holder) for number, holder in request.leases.items()]
        for lease in leases:
            if lease.class_ in LASTING:
                await self._bring_here(lease, request.caller)
        return leases

    async def settings_for(self, leases: Sequence[Lease]) -> AdmittedReport:
        settings = [await self._describe(lease) for lease in leases]
        servers = (server for setting in settings for server in setting.name_servers)
        return AdmittedReport(
            mtu=min(setting.mtu or MTU_DEFAULT for setting in settings),
            name_servers=list(dict.fromkeys(servers)),
            search_domain=next((setting.search_domain for setting in settings if setting.search_domain), None),
            knows_reach=True,
        )

    async def _checked(self, number: str, holder: str) -> Lease:
        lease = next((lease for lease in await held_by(self.ask, holder) if lease.lease == number), None)
        if lease is None:
            raise NotFoundError(
                f"this lease of {holder} was released, or belongs to another host: allocate an address on this host"
            )
        _check_is_for_a_guest(lease, self.host, await self.read_plan())
        return lease

    async def _bring_here(self, lease: Lease, caller: str) -> None:
        earlier = await self.ask(ListCallers(lease))
        assert isinstance(earlier, Callers)
        ended = tuple(mark for mark in earlier.marks if not self.has_mark(mark))
        await self.ask(PlaceGuest(lease, caller, ended))

    async def _describe(self, lease: Lease) -> GuestReport:
        report = await self.ask(DescribeGuest(lease, needs_gateway=False))
        assert isinstance(report, GuestReport)
        return report


def _check_is_for_a_guest(lease: Lease, host: str, plan: Plan) -> None:
    if lease.host != host and lease.class_ not in LASTING:
        raise RequestError(f"packets for {lease.address} go to {lease.host}, which has leased it: connect it there")
    if lease.class_ == BLOCK:
        raise RequestError(f"{lease.subnet} is a block, and a guest has single addresses: allocate one")
    for name, pool in plan.pool.items():
        if lease.at in pool.subnet.range and (pool.announce or not pool.managed):
            raise RequestError(
                f"{lease.address} lies in the pool {name}, which is on a LAN: bridge the guest to that LAN, with"
                " the settings from `guest`"
            )
    if lease.via or lease.class_ not in (CONTAINER, STATIC, USER, MACHINE):
        raise InUseError(f"{lease.address} is in use by {lease.via or lease.id}: allocate an address for the guest")
