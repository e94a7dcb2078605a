"""Stores what each engine has last said of its running containers, for a daemon that starts before the engine answers.

The file is only a hint: no address depends on it, and an engine's answer replaces it.
"""

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import NoReturn

import trio
from msgspec import DecodeError, Struct, json

from ringipam.kernel.workers import in_worker
from ringipam.model.endpoint import Endpoint
from ringipam.node.boot_id import boot_id
from ringipam.node.store.files import replace_file
from ringipam.runtimes.engine import Running

FILE = "container-names.json"
PAUSE_S = 1.0
"""The least time between two writes."""

Containers = Mapping[Running, Mapping[int, Endpoint]]


class _File(Struct):
    boot: str
    engines: dict[str, list[tuple[Running, dict[int, Endpoint]]]]


class LastNames:
    def __init__(self, path: Path) -> None:
        """Read `path`, or start empty if that fails. Blocks."""
        self._path = path
        self._file = _File(boot_id(), {})
        self._changed = trio.Event()
        with suppress(OSError, ValueError, RecursionError, DecodeError):
            file = json.decode(path.read_bytes(), type=_File)
            is_current = file.boot == self._file.boot
            self._file.engines = file.engines if is_current else {socket: [] for socket in file.engines}

    def of(self, socket: Path) -> Containers | None:
        """Return None if nothing is stored, as after release 0.7."""
        containers = self._file.engines.get(str(socket))
        return None if containers is None else dict(containers)

    def put(self, socket: Path, containers: Containers) -> None:
        if containers != self.of(socket):
            self._file.engines[str(socket)] = [(running, dict(names)) for running, names in containers.items()]
            self._changed.set()

    async def keep(self) -> NoReturn:
        """Write changes until cancelled, including the last ones."""
        try:
            while True:
                await self._changed.wait()
                await self._write()
                await trio.sleep(PAUSE_S)
        finally:
            if self._changed.is_set():
                await self._write()

    async def _write(self) -> None:
        self._changed = trio.Event()
        with trio.CancelScope(shield=True):
            try:
                await in_worker(replace_file, self._path, json.encode(self._file))
            except OSError:  # the node reports a failing disk
                self._changed.set()
