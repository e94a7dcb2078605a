"""Follows what container engines call their running containers, and which of them are unhealthy, for DNS.

An event is only a reason to read a list of containers again, so an event that is lost does no lasting harm. The
unhealthy containers are listed apart from the running ones: Podman reports every health check, and its whole list is
slow.

Containers can outlive their engine, and the daemon can start before the engine answers. The stored names then hold for
the containers that the kernel still has (last_names.py). If none are stored, nothing is reported for a while, so that
the other hosts keep the names that they have.
"""

import os
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from pathlib import Path

import trio

from ringipam.kernel.addresses import addresses_behind_veths
from ringipam.kernel.links import links
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.workers import in_worker
from ringipam.model.docker import BRIDGES
from ringipam.model.endpoint import Endpoint
from ringipam.runtimes.apiclient import ApiError
from ringipam.runtimes.engine import Engine, UntilSocket, at_once, is_about_health
from ringipam.runtimes.last_names import FILE, Containers, LastNames

PAUSE_S = 0.2
AGAIN_S = 1.0
"""The list can lag behind an event, so it is read a second time."""
HEALTH_AGAIN_S = 0.2
"""The same for health. Podman 4.3 reports a check before it stores the result."""
RETRY_S = 3.0
"""Between two attempts to reach an engine, and between two lists of one that sends no events."""
LOOK_S = 60.0
STORED_AFTER_S = 2.0
"""If an engine hangs, its stored names are reported after this time."""
UNKNOWN_S = 60.0
"""How long an engine is awaited whose containers may be running, if no names are stored."""

Names = Mapping[int, Endpoint]
"""Address → the names of the container that has it."""


class ContainerNames:
    def __init__(self, sockets: Iterable[Path], data_dir: Path, until_socket: UntilSocket = at_once) -> None:
        self._data_dir = data_dir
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
        """Call `note` once all engines were read or given up, and after each change."""

        def note_all() -> None:
            names: dict[int, Endpoint] = {}
            for follower in self._followers:
                if follower.names is None:
                    return
                names |= follower.names
            note(names)

        last = await in_worker(LastNames, self._data_dir / FILE)
        self._followers = [_Follower(Engine(path, self._until_socket), last, note_all) for path in self._sockets]
        try:
            note_all()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(last.keep)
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

    def __init__(self, engine: Engine, last: LastNames, on_change: Callable[[], None]) -> None:
        self.engine = engine
        self.names: Names | None = None
        """None until both lists were read."""
        self.problem = ""
        self._on_change = on_change
        self._last = last
        self._stored: Containers = {}
        self._is_awaited = False
        self._running: Containers | None = None
        self._unhealthy: set[str] | None = None
        self._running_pace = _Pace(AGAIN_S)
        self._health_pace = _Pace(HEALTH_AGAIN_S)

    async def run(self) -> None:
        stored = self._last.of(self.engine.path)
        self._is_awaited = stored is None and await in_worker(_may_have_containers, self.engine.path)
        self._stored = await _still_running(stored or {})
        async with trio.open_nursery() as nursery:
            for task in (self._listen, self._follow_running, self._follow_health, self._stop_waiting):
                nursery.start_soon(task)

    async def _stop_waiting(self) -> None:
        await trio.sleep(UNKNOWN_S if self._is_awaited else STORED_AFTER_S)
        if self._is_awaited:
            self._is_awaited = False
            self._last.put(self.engine.path, {})  # the next start does not wait again
        if self._running is None:
            self._running = self._stored
        self._unhealthy = self._last_unhealthy()
        self._publish()

    def _last_unhealthy(self) -> set[str]:
        if self._unhealthy is not None:
            return self._unhealthy
        stored = self._stored.items()
        return {container.id for container, names in stored if any(found.is_unhealthy for found in names.values())}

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
            known = self._stored if self._running is None else self._running
            self._running = await self._read_running(known)
            self._publish()
            await self._running_pace.wait(has_failed=not all(self._running.values()))

    async def _follow_health(self) -> None:
        """While the engine does not answer, its last word holds."""
        while True:
            has_failed = False
            try:
                self._unhealthy = await self.engine.unhealthy()
            except ApiError:
                self._unhealthy = self._last_unhealthy()
                has_failed = os.path.exists(self.engine.path)
            self._publish()
            await self._health_pace.wait(has_failed=has_failed)

    def _publish(self) -> None:
        if self._running is None or self._unhealthy is None or self._is_awaited:
            return
        containers = {
            container: _with_health(endpoints, is_unhealthy=container.id in self._unhealthy)
            for container, endpoints in self._running.items()
        }
        if containers or self._last.of(self.engine.path):
            self._last.put(self.engine.path, containers)
        names = {address: endpoint for endpoints in containers.values() for address, endpoint in endpoints.items()}
        if names != self.names:
            self.names = names
            self._on_change()

    async def _read_running(self, known: Containers) -> Containers:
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
        self._is_awaited = False
        return found


def _with_health(names: Names, *, is_unhealthy: bool) -> Names:
    return {address: endpoint._replace(is_unhealthy=is_unhealthy) for address, endpoint in names.items()}


def _may_have_containers(socket: Path) -> bool:
    """Whether a bridge has containers that this engine may name. A stopped Docker leaves no socket. Blocks."""
    with suppress(OSError), Netlink() as netlink:
        there = links(netlink)
        used = {link.bridge for link in there if link.kind == "veth" and link.peer_netns_id is not None}
        bridges = [link.name for link in there if link.number in used]
        if os.path.exists(socket):
            return bool(bridges) and os.access(socket, os.W_OK)
        return "docker" in socket.name and any(map(BRIDGES.fullmatch, bridges))
    return False


async def _still_running(known: Containers) -> Containers:
    """Containers can outlive their engine, so the kernel is asked."""
    with suppress(OSError):
        there = await in_worker(addresses_behind_veths) if known else set()
        return {container: names for container, names in known.items() if container.addresses & there}
    return known
