"""Remembers which containers with addresses each engine has reported, also while the daemon is down.

Container ids of two engines look alike. So a container that an engine does not list is gone only if that engine has
reported it before. If this record is lost, nothing is released: leases of containers that disappeared unnoticed stay
until somebody releases them.
"""

import json
from collections.abc import Collection, Iterable
from itertools import chain
from pathlib import Path
from typing import Annotated, Literal, NoReturn

import trio
from msgspec import DecodeError, Meta, Struct, field
from msgspec.json import decode

from ringipam.log import get_logger
from ringipam.node.store.files import replace_file
from ringipam.runtimes.engine import CONTAINER_ID

FILE = "watched.json"
RETRY_S = 5.0

logger = get_logger()


class _File(Struct):
    version: Literal[1]
    seen: dict[str, frozenset[Annotated[str, Meta(pattern=f"^{CONTAINER_ID.pattern}$")]]]
    data_ids: dict[str, str] = field(default_factory=dict)


class SeenContainers:
    """Container ids by engine. While `keep` runs, changes reach the disk soon after they are made."""

    def __init__(self, path: Path) -> None:
        """Read `path`. If the file cannot be used, log a warning and start empty."""
        self.path = path
        self._seen: dict[str, frozenset[str]] = {}
        self._data_ids: dict[str, str] = {}
        """Container → the `Identity.data_id` with which its engine has last reported it, if it has one."""
        self._changed = trio.Event()
        try:
            file = decode(path.read_bytes(), type=_File)
            self._seen, self._data_ids = file.seen, file.data_ids
        except FileNotFoundError:
            pass
        except (OSError, ValueError, RecursionError, DecodeError) as error:
            why = getattr(error, "strerror", None) or "it is damaged"
            logger.warning(
                "%s is not used: %s; addresses of containers that were removed unnoticed are not released", path, why
            )

    def of(self, engine: str) -> frozenset[str]:
        return self._seen.get(engine, frozenset())

    def has(self, socket: Path, holder: str) -> bool:
        """Whether an engine at this socket has reported a container with this full or short id."""
        there = (seen for engine, seen in self._seen.items() if engine.startswith(f"{socket} "))
        return any(container.startswith(holder) for seen in there for container in seen)

    def is_of_other_data(self, container: str, data_id: str) -> bool:
        return self._data_ids.get(container, data_id) != data_id

    def add(self, engine: str, containers: Collection[str], data_id: str) -> None:
        self._set(engine, self.of(engine).union(containers))
        if data_id and any(self._data_ids.get(container) != data_id for container in containers):
            self._data_ids |= dict.fromkeys(containers, data_id)
            self._changed.set()

    def discard(self, engine: str, containers: Iterable[str]) -> None:
        self._set(engine, self.of(engine).difference(containers))

    def _set(self, engine: str, containers: frozenset[str]) -> None:
        if containers != self.of(engine):
            self._seen[engine] = containers
            self._changed.set()

    async def keep(self) -> NoReturn:
        """Write changes until cancelled, including the last ones."""
        try:
            while True:
                await self._changed.wait()
                if not await self._write():
                    await trio.sleep(RETRY_S)
        finally:
            if self._changed.is_set():
                await self._write()

    async def _write(self) -> bool:
        self._changed = trio.Event()
        seen = {engine: sorted(containers) for engine, containers in sorted(self._seen.items()) if containers}
        containers = chain(*seen.values())
        ids = {container: self._data_ids[container] for container in containers if container in self._data_ids}
        self._data_ids = ids
        stored: dict[str, object] = {"version": 1, "seen": seen}
        if ids:
            stored["data_ids"] = ids
        content = json.dumps(stored).encode()
        try:
            with trio.CancelScope(shield=True):
                await trio.to_thread.run_sync(replace_file, self.path, content)
        except OSError as error:
            logger.warning("cannot write %s: %s", self.path, error.strerror or error)
            self._changed.set()
            return False
        return True
