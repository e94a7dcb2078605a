"""Follows what container engines call their running containers, for DNS.

An event is only a reason to read the list of containers again, so an event that is lost does no lasting harm.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from pathlib import Path

import trio

from ringipam.kernel.addresses import addresses_behind_veths
from ringipam.kernel.workers import in_worker
from ringipam.model.endpoint import Endpoint
from ringipam.runtimes.apiclient import ApiError
from ringipam.runtimes.engine import Engine, Running

PAUSE_S = 0.2
AGAIN_S = 1.0
"""The list can lag behind an event, so it is read a second time."""
RETRY_S = 3.0
"""Between two attempts to reach an engine, and between two lists of one that sends no events."""
LOOK_S = 60.0

Names = Mapping[int, Endpoint]
"""Address → the names of the container that has it."""


class ContainerNames:
    def __init__(self, sockets: Iterable[Path]) -> None:
        self._sockets = list({os.path.realpath(path): path for path in sockets}.values())
        self._names: dict[Path, Names] = {}
        self._problems: dict[Path, str] = {}

    def notices(self) -> list[str]:
        return [f"DNS lacks the names of the containers of {path}: {why}" for path, why in self._problems.items()]

    async def follow(self, note: Callable[[Names], None]) -> None:
        """Call `note` once all engines were read, and after each change."""

        def note_all() -> None:
            if len(self._names) == len(self._sockets):
                note({address: found for each in self._names.values() for address, found in each.items()})

        try:
            note_all()
            async with trio.open_nursery() as nursery:
                for path in self._sockets:
                    nursery.start_soon(self._follow, Engine(path), note_all)
        finally:
            self._names, self._problems = {}, {}

    async def _follow(self, engine: Engine, note: Callable[[], None]) -> None:
        known: dict[Running, Names] = {}
        changed = trio.Event()

        async def listen() -> None:
            while True:
                with suppress(ApiError):
                    async with engine.changes() as changes:
                        changed.set()  # for what has happened since the last list
                        async for _ in changes:
                            changed.set()
                changed.set()
                await trio.sleep(RETRY_S)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(listen)
            while True:
                pause_s = AGAIN_S if changed.is_set() or engine.path not in self._names else LOOK_S
                changed = trio.Event()
                known = await self._read(engine, known)
                names = {address: found for each in known.values() for address, found in each.items()}
                if names != self._names.get(engine.path):
                    self._names[engine.path] = names
                    note()
                await trio.sleep(PAUSE_S)
                with trio.move_on_after(pause_s if all(known.values()) else RETRY_S):
                    await changed.wait()

    async def _read(self, engine: Engine, known: Mapping[Running, Names]) -> dict[Running, Names]:
        """Return the containers that have addresses. One that could not be inspected has no names yet."""
        try:
            found = {one: known.get(one, {}) for one in await engine.running() if one.addresses}
        except ApiError as error:
            self._problems.pop(engine.path, None)
            if os.path.exists(engine.path):  # otherwise it is not installed, or was stopped
                self._problems[engine.path] = str(error)
            return await _still_running(known)
        self._problems.pop(engine.path, None)
        for one in [one for one, names in found.items() if not names]:
            with trio.move_on_after(RETRY_S), suppress(ApiError):
                found[one] = await engine.names(one.id)
        return found


async def _still_running(known: Mapping[Running, Names]) -> dict[Running, Names]:
    """Containers can outlive their engine, so the kernel is asked."""
    with suppress(OSError):
        there = await in_worker(addresses_behind_veths) if known else set()
        return {one: names for one, names in known.items() if one.addresses & there}
    return dict(known)
