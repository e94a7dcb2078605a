"""A host of a simulated cluster, as the two clients that users' code takes."""

from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any, NoReturn, override

from anyio.lowlevel import checkpoint

from ringipam.api.interface import USUAL_TIMEOUT
from ringipam.api.request import Verb
from ringipam.client.blocking import Client, each_event
from ringipam.client.concurrent import AsyncClient
from ringipam.errors import RequestError
from sim.clients.daemon import SimulatedDaemon, SimulatedEvents, needs_real_host
from sim.clients.guests import Guests
from sim.clients.turns import Turns
from sim.play.site import Site, answer_of
lazy from ringipam import results


class Host(Client):
    """A host of a Cluster. It is a `ringipam.Client`, so your code can take it in place of a real one.

    A request lets simulated time pass until it is answered. `connect_guest` and `disconnect_guest` decide as on a real
    host, but keep the links in memory, and write no `resolv_conf`. A method that needs the kernel, the files or the
    HTTP server of a real host raises RequestError: `routes`, `tunnels`, `metrics`, `history`, `audit`, `add_token`
    and `dns_names`.
    """

    _daemon: SimulatedDaemon

    def __init__(self, site: Site, name: str, guests: Guests, turns: Turns) -> None:
        self._daemon = SimulatedDaemon(site, name, guests)
        self._site = site
        self.name = name
        self.async_client: AsyncClient = _AsyncHost(site, name, guests, turns)
        """The same host for asyncio and trio. Concurrent calls wait side by side in simulated time."""

    @override
    def __repr__(self) -> str:
        return f"<Host {self.name}>"

    @override
    def events(
        self, after: int | None = 0, *, follow: bool = True, interval: float = 1.0, timeout: float = USUAL_TIMEOUT
    ) -> Iterator[results.EventDict]:
        """Iterate over the host's events, like `Client.events`. Simulated time passes while it waits.

        Raises RequestError if it has waited for 10 minutes, as a test would otherwise never end.
        """
        return each_event(SimulatedEvents(self._daemon, after, follow, interval, timeout))

    @override
    def metrics(self) -> NoReturn:
        """Raise RequestError, as only the HTTP server of a daemon has metrics."""
        raise needs_real_host("metrics")

    def crash(self) -> None:
        """Kill the daemon. Requests raise DaemonUnreachableError until `restart`. Its guests keep their links."""
        self._site.world.crash(self.name)

    def restart(self) -> None:
        """Start the daemon again from its disk. A daemon that runs is killed first."""
        if self.name in self._site.retired:
            raise RequestError(f"{self.name} is not in the cluster any more")
        self.crash()
        self._site.world.hosts[self.name].wanted = True
        self._site.world.restart(self.name)


class _AsyncHost(SimulatedDaemon, AsyncClient):
    def __init__(self, site: Site, name: str, guests: Guests, turns: Turns) -> None:
        super().__init__(site, name, guests)
        self._turns = turns

    @override
    def __repr__(self) -> str:
        return f"<AsyncClient of {self._name}>"

    @override
    async def _ask_core(self, verb: Verb) -> Any:
        return answer_of(await self._turns.ask(self._name, verb))

    @override
    async def _sleep(self, ms: int) -> None:
        await self._turns.sleep(ms)

    @override
    def _slept_ms(self) -> int:
        return 0  # its sleeps let no time pass

    @override
    async def _blocking[T](self, function: Callable[[], T]) -> T:
        await checkpoint()
        return function()

    @override
    def events(
        self, after: int | None = 0, *, follow: bool = True, interval: float = 1.0, timeout: float = USUAL_TIMEOUT
    ) -> AsyncIterator[results.EventDict]:
        return SimulatedEvents(self, after, follow, interval, timeout)

    @override
    async def metrics(self) -> NoReturn:
        raise needs_real_host("metrics")
