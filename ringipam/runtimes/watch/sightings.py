"""Remembers which containers with addresses each engine has reported, also while the daemon is down.

Container ids of two engines look alike. So a container that an engine does not list is gone only if that engine has
reported it before. If this record is lost, nothing is released: leases of containers that disappeared unnoticed stay
until somebody releases them.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Iterable
from pathlib import Path
from typing import Annotated, Literal, NoReturn

import trio
from msgspec import DecodeError, Meta, Struct
from msgspec.json import decode

from ringipam.node.store.files import replace_file
from ringipam.runtimes.engine import CONTAINER_ID, Identity

FILE = "watched.json"
RETRY_S = 5.0

logger = logging.getLogger("ringipam")


class _File(Struct):
    version: Literal[1]
    seen: dict[str, frozenset[Annotated[str, Meta(pattern=f"^{CONTAINER_ID.pattern}$")]]]


def key_of(socket: Path, engine: Identity) -> str:
    return f"{socket} {engine.root}\n{engine.data_id}".removesuffix("\n")


class SeenContainers:
    """Container ids by `key_of` their engine. While `keep` runs, changes reach the disk soon after they are made."""

    def __init__(self, path: Path) -> None:
        """Read `path`. If the file cannot be used, log a warning and start empty."""
        self.path = path
        self._seen: dict[str, frozenset[str]] = {}
        self._changed = trio.Event()
        try:
            self._seen = decode(path.read_bytes(), type=_File).seen
        except FileNotFoundError:
            pass
        except (OSError, ValueError, RecursionError, DecodeError) as error:
            why = getattr(error, "strerror", None) or "it is damaged"
            logger.warning(
                "%s is not used: %s; addresses of containers that were removed unnoticed are not released", path, why
            )

    def of(self, engine: str) -> frozenset[str]:
        return self._seen.get(engine, frozenset())

    def with_other_data(self, engine: str) -> list[str]:
        """The other keys of an engine at the same socket and directory."""
        place = engine.partition("\n")[0]
        return [key for key in self._seen if key != engine and key.partition("\n")[0] == place]

    def has(self, socket: Path, holder: str) -> bool:
        """Whether an engine at this socket has reported a container with this full or short id."""
        there = (seen for engine, seen in self._seen.items() if engine.startswith(f"{socket} "))
        return any(container.startswith(holder) for seen in there for container in seen)

    def add(self, engine: str, containers: Iterable[str]) -> None:
        self._set(engine, self.of(engine).union(containers))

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
        content = json.dumps({"version": 1, "seen": seen}).encode()
        try:
            with trio.CancelScope(shield=True):
                await trio.to_thread.run_sync(replace_file, self.path, content)
        except OSError as error:
            logger.warning("cannot write %s: %s", self.path, error.strerror or error)
            self._changed.set()
            return False
        return True
