"""Carries out the methods of a client on a simulated host."""

from math import ceil
from typing import Any, NoReturn, override

from ringipam.api.admission import Admissions
from ringipam.api.cluster import RemovePeers
from ringipam.api.events import ShowEvents
from ringipam.api.guest import AdmitGuest, AdmittedReport, DescribeGuest
from ringipam.api.host import SpecialPlan
from ringipam.api.request import Verb
from ringipam.client.daemon import DaemonInterface
from ringipam.client.events import Events
from ringipam.errors import DaemonUnreachableError, RequestError
from ringipam.model.plan import Plan
from sim.clients.guests import Guests
from sim.clients.links import Links
from sim.play.site import Site
from sim.play.times import time_text
lazy from ringipam import results

SILENT_MS_MAX = 600_000
"""How long `events` waits for the next event while nothing else goes on. The test would hang."""
NOT_SIMULATED = ("history", "dns_names")
"""The core takes these requests, but has nothing to show without the database or the DNS server of a daemon."""


def needs_real_host(method: str) -> RequestError:
    return RequestError(
        f"a simulated host has no `{method}`, which needs the kernel, the files or the HTTP server of a real host:"
        " test that call with a daemon"
    )


class SimulatedDaemon(DaemonInterface):
    """Its coroutines are never suspended, as `Client` demands. For an event loop, override how time passes."""

    def __init__(self, site: Site, name: str, guests: Guests) -> None:
        self._site = site
        self._name = name
        self._guests = guests
        self._idle = []

    # ── how time passes ──────────────────────────────────────────────────────────────────────────

    async def _ask_core(self, verb: Verb) -> Any:
        return self._site.perform(self._name, verb)

    async def _sleep(self, ms: int) -> None:
        self._site.world.run_for(ms)

    def _slept_ms(self) -> int:
        """A clock that counts the time that `_sleep` lets pass."""
        return self._site.now_ms

    # ── requests ─────────────────────────────────────────────────────────────────────────────────

    @override
    async def _dial(self) -> NoReturn:
        raise NotImplementedError

    @override
    def _wiring(self) -> Links:
        return self._guests.on(self._name)

    @override
    async def perform(self, kind: type[Verb], /, **arguments: Any) -> Any:
        needs_daemon = kind.operation.daemon and kind not in (ShowEvents, AdmitGuest)
        if needs_daemon or kind.operation.name in NOT_SIMULATED:
            raise needs_real_host(kind.operation.name)
        return kind.result(await kind.operation.parse(arguments).send(self._ask))

    async def _ask(self, verb: Verb) -> Any:
        if isinstance(verb, ShowEvents):
            if not self._site.world.hosts[self._name].up:
                raise DaemonUnreachableError(f"the daemon of {self._name} does not answer")
            return self._site.logs.report(self._name, verb.after)
        if isinstance(verb, DescribeGuest):
            return await verb.answer(self._ask)
        if isinstance(verb, AdmitGuest):
            return await self._receive_guest(verb)
        if isinstance(verb, RemovePeers) and verb.off and not verb.dry_run:  # the user says that they stay off
            for host in self._site.world.hosts.values():
                if not host.up and any(peer == host.name or peer.startswith(f"{host.name}.") for peer in verb.peers):
                    self._site.scrap(host.name)
        return await self._ask_core(verb)

    async def _receive_guest(self, verb: AdmitGuest) -> AdmittedReport:
        admissions = Admissions(self._name, self._ask, self._read_plan, self._wiring().has_mark)
        return await admissions.settings_for(await admissions.take(verb))

    async def _read_plan(self) -> Plan:
        plan: Plan = await self._ask_core(SpecialPlan())
        return plan


class SimulatedEvents(Events):
    """Waits in simulated time, and raises RequestError after `SILENT_MS_MAX` without an event."""

    def __init__(
        self, daemon: SimulatedDaemon, after: int | None, follow: bool, interval: float, timeout: float
    ) -> None:
        timeout_s = daemon._timeout_of(timeout)
        super().__init__(daemon.perform, self._wait, after, follow, interval, timeout_s, self._seconds)
        self._daemon = daemon
        self._asked_ms = 0

    @override
    async def __anext__(self) -> results.EventDict:
        self._asked_ms = self._daemon._slept_ms()
        return await super().__anext__()

    def _seconds(self) -> float:
        return self._daemon._site.now_ms / 1_000

    async def _wait(self, seconds: float) -> None:
        if self._daemon._slept_ms() - self._asked_ms >= SILENT_MS_MAX:
            silent = time_text(SILENT_MS_MAX)
            raise RequestError(f"{self._daemon._name} had no event for {silent} of simulated time: give `follow=False`")
        await self._daemon._sleep(ceil(seconds * 1_000))
