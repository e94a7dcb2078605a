"""A host of a simulated cluster, as the client that users' code takes."""

from __future__ import annotations

from collections.abc import Iterator
from math import ceil
from typing import TYPE_CHECKING, Any, NoReturn

from ringipam.api.cluster import RemovePeers
from ringipam.api.events import ShowEvents
from ringipam.api.guest import DescribeGuest
from ringipam.api.interface import USUAL_TIMEOUT
from ringipam.api.request import Verb
from ringipam.api.views import History
from ringipam.client.blocking import Client
from ringipam.client.daemon import DaemonInterface
from ringipam.client.events import Events
from ringipam.errors import DaemonUnreachableError, RequestError
from sim.play.site import Site
from sim.play.times import time_text

if TYPE_CHECKING:
    from ringipam import results

SILENT_MS_MAX = 600_000
"""How long `events` waits for the next event. Nobody else can cause one meanwhile, so the test would hang."""


def _needs_real_host(method: str) -> RequestError:
    return RequestError(
        f"a simulated host has no `{method}`, which needs the kernel, the files or the HTTP server of a real host:"
        " test that call with a daemon"
    )


class _SimulatedDaemon(DaemonInterface):
    """Its coroutines are never suspended, as `Client` demands."""

    def __init__(self, site: Site, name: str) -> None:
        self._site = site
        self._name = name
        self._idle = []

    async def _dial(self) -> NoReturn:
        raise NotImplementedError

    async def _ask(self, verb: Verb) -> Any:
        if isinstance(verb, ShowEvents):
            if not self._site.world.hosts[self._name].up:
                raise DaemonUnreachableError(f"the daemon of {self._name} does not answer")
            return self._site.logs.report(self._name, verb.after)
        if isinstance(verb, DescribeGuest):
            return await verb.answer(self._ask)
        if isinstance(verb, RemovePeers) and verb.off and not verb.dry_run:  # the user says that they stay off
            for host in self._site.world.hosts.values():
                if not host.up and any(peer == host.name or peer.startswith(f"{host.name}.") for peer in verb.peers):
                    self._site.scrap(host.name)
        return self._site.perform(self._name, verb)

    async def perform(self, kind: type[Verb], /, **arguments: Any) -> Any:
        if kind is History or (kind.operation.daemon and kind is not ShowEvents):
            raise _needs_real_host(kind.operation.name)
        return kind.result(await kind.operation.parse(arguments).send(self._ask))


class Host(Client):
    """A host of a Cluster. It is a `ringipam.Client`, so your code can take it in place of a real one.

    A request lets simulated time pass until it is answered. A method that needs the kernel, the files or the HTTP
    server of a real host raises RequestError: `connect_guest`, `disconnect_guest`, `routes`, `tunnels`, `metrics`,
    `history`, `audit` and `add_token`.
    """

    def __init__(self, site: Site, name: str) -> None:
        self._daemon = _SimulatedDaemon(site, name)
        self._site = site
        self.name = name

    def __repr__(self) -> str:
        return f"<Host {self.name}>"

    def events(
        self, after: int | None = 0, *, follow: bool = True, interval: float = 1.0, timeout: float = USUAL_TIMEOUT
    ) -> Iterator[results.EventDict]:
        """Iterate over the host's events, like `Client.events`. Simulated time passes while it waits.

        Raises RequestError if it has waited for 10 minutes, as a test would otherwise never end.
        """
        site, daemon = self._site, self._daemon
        asked_ms = site.now_ms

        async def sleep(seconds: float) -> None:
            if site.now_ms - asked_ms >= SILENT_MS_MAX:
                silent = time_text(SILENT_MS_MAX)
                raise RequestError(f"{self.name} had no event for {silent} of simulated time: give `follow=False`")
            site.world.run_for(ceil(seconds * 1_000))

        def blocking(events: Events) -> Iterator[results.EventDict]:
            nonlocal asked_ms
            while True:
                asked_ms = site.now_ms
                try:
                    events.__anext__().send(None)  # it is never suspended
                except StopIteration as returned:
                    yield returned.value
                except StopAsyncIteration:
                    return

        timeout_s = daemon._timeout_of(timeout)
        events = Events(daemon.perform, sleep, after, follow, interval, timeout_s, lambda: site.now_ms / 1_000)
        return blocking(events)

    def connect_guest(self, *arguments: object, **keywords: object) -> NoReturn:
        """Raise RequestError. The kernel of the machine that runs the test stays as it is."""
        raise _needs_real_host("connect_guest")

    def disconnect_guest(self, *arguments: object, **keywords: object) -> NoReturn:
        """Raise RequestError, like `connect_guest`."""
        raise _needs_real_host("disconnect_guest")

    def metrics(self) -> NoReturn:
        """Raise RequestError, as only the HTTP server of a daemon has metrics."""
        raise _needs_real_host("metrics")

    def crash(self) -> None:
        """Kill the daemon. Requests raise DaemonUnreachableError until `restart`."""
        self._site.world.crash(self.name)

    def restart(self) -> None:
        """Start the daemon again from its disk. A daemon that runs is killed first."""
        if self.name in self._site.retired:
            raise RequestError(f"{self.name} is not in the cluster any more")
        self.crash()
        self._site.world.hosts[self.name].wanted = True
        self._site.world.restart(self.name)
