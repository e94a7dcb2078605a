"""Keeps the lines of the audit log in files, and reads them page by page.

The files are not part of the database, so that no request waits for them. A crash can lose the last second. Each file
has a number, which orders the files even if the clock is set back, and the day of its lines.
"""

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

import trio

from ringipam.model.counts import count_text
from ringipam.node import retention

DIRECTORY = "audit"
FLUSH_S = 1.0
WAITING_MAX = 1_000
PAGE_LINES, PAGE_SIZE = 1_000, 4 << 20
FILE_NAME = re.compile(r"([0-9]{6,12})-([0-9]{4}-[0-9]{2}-[0-9]{2})\.jsonl")
START = b'{"at":"'
"""Each line begins with this, and then with its time."""


class File(NamedTuple):
    number: int
    day: str
    path: Path


class Position(NamedTuple):
    number: int
    offset: int


class Page(NamedTuple):
    lines: list[bytes]
    end: Position
    is_full: bool


class LogFiles:
    def __init__(self, data_dir: Path) -> None:
        self._directory = data_dir / DIRECTORY
        self._file: File | None = None
        self._size = 0
        self._day = ""
        """The day of the waiting lines."""
        self._waiting: list[str] = []
        self._added = trio.Event()
        self._lost = 0
        self._problem = ""

    def add(self, day: str, line: str) -> None:
        if day != self._day or len(self._waiting) >= WAITING_MAX:
            self.flush()
            self._day = day
        self._waiting.append(line)
        self._added.set()

    def flush(self) -> None:
        """Write the waiting lines. If the disk fails, they are lost, and `warnings` says so."""
        lines, self._waiting = self._waiting, []
        if not lines:
            return
        try:
            self._append("".join(f"{line}\n" for line in lines).encode())
        except OSError as error:
            self._lost += len(lines)
            self._problem = error.strerror or str(error)

    def warnings(self) -> list[str]:
        if not self._lost:
            return []
        return [f"the audit log has lost {count_text(self._lost, 'line')} since the daemon started: {self._problem}"]

    def _append(self, data: bytes) -> None:
        file = self._file
        is_full = self._size + len(data) > retention.FILE_SIZE_MAX
        if file is None or file.day != self._day or is_full or not file.path.exists():
            file = self._begin_file()
        with open(file.path, "ab") as out:
            out.truncate(self._size)  # a full disk may have left half a line
            out.write(data)
        self._size += len(data)

    def _begin_file(self) -> File:
        """There is a new file after each start, each day, and when the current one is large."""
        self._directory.mkdir(mode=0o700, exist_ok=True)
        files = self._files()
        number = max((file.number for file in (*files, self._file) if file is not None), default=0) + 1
        retention.delete_old(((file.day, file.path) for file in reversed(files)), datetime.now(UTC))
        path = self._directory / f"{number:06}-{self._day}.jsonl"
        path.touch(0o600)
        self._file = File(number, self._day, path)
        self._size = 0
        return self._file

    def _files(self) -> list[File]:
        """Oldest first."""
        named = ((FILE_NAME.fullmatch(path.name), path) for path in self._directory.glob("*.jsonl"))
        return sorted(File(int(name[1]), name[2], path) for name, path in named if name)

    async def keep_flushed(self) -> None:
        while True:
            await self._added.wait()
            await trio.sleep(FLUSH_S)
            self._added = trio.Event()
            self.flush()
            if self._file is not None:
                await trio.to_thread.run_sync(_sync, self._file.path, abandon_on_cancel=True)

    async def read(self, after: Position, since: str) -> Page:
        """Return the lines after a position whose time is `since` or later. That can take a second, in a thread."""
        self.flush()
        return await trio.to_thread.run_sync(self._read, after, since, abandon_on_cancel=True)

    def _read(self, after: Position, since: str) -> Page:
        lines = []
        size = 0
        end = after
        earliest = START + since.encode()
        for line, end in self._lines(after, since[:10]):
            if line >= earliest:
                lines.append(line)
                size += len(line)
                if len(lines) >= PAGE_LINES or size >= PAGE_SIZE:
                    return Page(lines, end, is_full=True)
        return Page(lines, end, is_full=False)

    def _lines(self, after: Position, first_day: str) -> Iterator[tuple[bytes, Position]]:
        """Yield each whole line with the position behind it."""
        for file in self._files():
            if file.number >= after.number and file.day >= first_day:
                with suppress(FileNotFoundError), file.path.open("rb") as lines:  # it may have become too old
                    offset = lines.seek(after.offset if file.number == after.number else 0)
                    for line in lines:
                        if not line.endswith(b"\n"):
                            break
                        offset += len(line)
                        yield line, Position(file.number, offset)


def _sync(path: Path) -> None:
    with suppress(OSError), path.open("rb") as file:
        os.fsync(file.fileno())
