"""Follows what container engines call their running containers, and which of them are unhealthy, for DNS.

An event is only a reason to read a list of containers again, so an event that is lost does no lasting harm. The
unhealthy containers are listed apart from the running ones: Podman reports every health check, and its whole list is
slow.
"""

import os
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from pathlib import Path

import trio

from ringipam.kernel.addresses import addresses_behind_veths
from ringipam.kernel.workers import in_worker
from ringipam.model.endpoint import Endpoint
from ringipam.runtimes.apiclient import ApiError
from ringipam.runtimes.engine import Engine, Running, UntilSocket, at_once, is_about_health

PAUSE_S = 0.2
AGAIN_S = 1.0
"""The list can lag behind an event, so it is read a second time."""
HEALTH_AGAIN_S = 0.2
"""The same for health. Podman 4.3 reports a check before it stores the result."""
RETRY_S = 3.0
"""Between two attempts to reach an engine, and between two lists of one that sends no events."""
LOOK_S = 60.0

Names = Mapping[int, Endpoint]
"""Address → the names of the container that has it."""


class ContainerNames:
    def __init__(self, sockets: Iterable[Path], until_socket: UntilSocket = at_once) -> None:
        self._until_socket = until_socket
        self._sockets = list({os.path.realpath(path): path for path in sockets}.values())
        self._followers: list[_Follower] = []

    def notices(self) -> list[str]:
        return [
            f"DNS lacks the names of the containers of {follower.engine.path}: {follower.problem}"
            for follower in self._followers
            if follower.problem
        ]

    async def follow(self, note: Callable[[Names], None]) -> None:
        """Call `note` once all engines were read, and after each change."""

        def note_all() -> None:
            names: dict[int, Endpoint] = {}
            for follower in self._followers:
                if follower.names is None:
                    return
                names |= follower.names
            note(names)

        self._followers = [_Follower(Engine(path, self._until_socket), note_all) for path in self._sockets]
        try:
            note_all()
            async with trio.open_nursery() as nursery:
                for follower in self._followers:
                    nursery.start_soon(follower.run)
        finally:
            self._followers = []


class _Pace:
    """Says when to read a list: after an event, once more a moment later, and rarely without events."""

    def __init__(self, again_s: float) -> None:
        self._again_s = again_s
        self._changed = trio.Event()
        self._may_lag = True
        """Whether the latest reading has followed an event."""

    def wake(self) -> None:
        self._changed.set()

    async def wait(self, *, has_failed: bool) -> None:
        pause_s = self._again_s if self._may_lag else LOOK_S
        await trio.sleep(PAUSE_S)
        with trio.move_on_after(RETRY_S if has_failed else pause_s):
            await self._changed.wait()
        self._may_lag = self._changed.is_set()
        self._changed = trio.Event()


class _Follower:
    """Follows the containers of one engine."""

    def __init__(self, engine: Engine, on_change: Callable[[], None]) -> None:
        self.engine = engine
        self.names: Names | None = None
        """None until both lists were read."""
        self.problem = ""
        self._on_change = on_change
        self._running: dict[Running, Names] | None = None
        self._unhealthy: set[str] | None = None
        self._running_pace = _Pace(AGAIN_S)
        self._health_pace = _Pace(HEALTH_AGAIN_S)

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            for task in (self._listen, self._follow_running, self._follow_health):
                nursery.start_soon(task)

    async def _listen(self) -> None:
        while True:
            with suppress(ApiError):
                async with self.engine.changes() as changes:
                    self._wake_both()  # for what has happened since the last lists
                    async for event in changes:
                        if is_about_health(event):
                            self._health_pace.wake()
                        else:
                            self._wake_both()
            self._wake_both()
            await trio.sleep(RETRY_S)
            if not (self.names or self.problem):  # containers can outlive their engine
                await self.engine.until_there()

    def _wake_both(self) -> None:
        self._running_pace.wake()
        self._health_pace.wake()

    async def _follow_running(self) -> None:
        while True:
            self._running = await self._read_running(self._running or {})
            self._publish()
            await self._running_pace.wait(has_failed=not all(self._running.values()))

    async def _follow_health(self) -> None:
        """While the engine does not answer, its last word holds."""
        while True:
            has_failed = False
            try:
                self._unhealthy = await self.engine.unhealthy()
            except ApiError:
                self._unhealthy = self._unhealthy or set()
                has_failed = os.path.exists(self.engine.path)
            self._publish()
            await self._health_pace.wait(has_failed=has_failed)

    def _publish(self) -> None:
        if self._running is None or self._unhealthy is None:
            return
        names = {
            address: endpoint._replace(is_unhealthy=container.id in self._unhealthy)
            for container, endpoints in self._running.items()
            for address, endpoint in endpoints.items()
        }
        if names != self.names:
            self.names = names
            self._on_change()

    async def _read_running(self, known: Mapping[Running, Names]) -> dict[Running, Names]:
        """Return the containers that have addresses. One that could not be inspected has no names yet."""
        try:
            running = await self.engine.running()
        except ApiError as error:
            is_there = os.path.exists(self.engine.path)  # otherwise it is not installed, or was stopped
            self.problem = str(error) if is_there else ""
            return await _still_running(known)
        self.problem = ""
        found = {container: known.get(container, {}) for container in running if container.addresses}
        for container in [container for container, names in found.items() if not names]:
            with trio.move_on_after(RETRY_S), suppress(ApiError):
                found[container] = await self.engine.names(container.id)
        return found


async def _still_running(known: Mapping[Running, Names]) -> dict[Running, Names]:
    """Containers can outlive their engine, so the kernel is asked."""
    with suppress(OSError):
        there = await in_worker(addresses_behind_veths) if known else set()
        return {container: names for container, names in known.items() if container.addresses & there}
    return dict(known)
