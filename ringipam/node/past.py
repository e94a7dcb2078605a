"""Records the leases that have ended in text files, and finds who had an address.

The files are not part of the database, so that a release does not wait for them. A crash can lose the last second.
"""

from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime
from itertools import islice
from mmap import ACCESS_READ, mmap
from pathlib import Path
from typing import BinaryIO

import trio

from ringipam.core.wire.leases import PastLease
from ringipam.forks import hide_from_children
from ringipam.model.address import address_text
from ringipam.model.lease import Lease
from ringipam.model.times import time_text
from ringipam.node import retention

DIRECTORY = "past"
FOUND_MAX = 100
FIELDS = 6
FLUSH_S = 1.0


class PastLeases:
    """Each line has the address, the number, the id and the host of a lease, and its first and last second."""

    def __init__(self, data_dir: Path) -> None:
        self._directory = data_dir / DIRECTORY
        self._file: BinaryIO | None = None
        self._day = ""
        self._added = trio.Event()

    def add(self, lease: Lease, until_ms: int) -> None:
        """Record the end of a lease. If the disk is full, nothing is recorded."""
        until = datetime.fromtimestamp(until_ms // 1000, UTC)
        texts = (str(lease.address), lease.lease, lease.id, lease.host, time_text(lease.since), time_text(until))
        with suppress(OSError):
            self._open(until).write(("\t".join(texts) + "\n").encode())
        self._added.set()

    def _open(self, now: datetime) -> BinaryIO:
        """Return the current file. There is a new one after each start, each day, and when the current one is large."""
        day = f"{now:%Y-%m-%d}"
        if self._file is None or day != self._day or self._file.tell() >= retention.FILE_SIZE_MAX:
            self.close()
            self._directory.mkdir(mode=0o700, exist_ok=True)
            retention.delete_old(((path.stem.partition("T")[0], path) for path in self._newest_first()), now)
            self._file = hide_from_children((self._directory / f"{now:%Y-%m-%dT%H%M%S}.tsv").open("ab"))
            self._day = day
        return self._file

    def close(self) -> None:
        with suppress(OSError):
            if self._file is not None:
                self._file.close()
        self._file = None

    async def keep_flushed(self) -> None:
        while True:
            await self._added.wait()
            await trio.sleep(FLUSH_S)
            self._added = trio.Event()
            self._flush()

    def _flush(self) -> None:
        with suppress(OSError):
            if self._file is not None:
                self._file.flush()

    async def find(self, address: int) -> tuple[PastLease, ...]:
        """Return who had an address, newest first. That takes up to 0.1 s, so it uses a thread."""
        self._flush()
        newest = islice(self._find(f"{address_text(address)}\t".encode()), FOUND_MAX)
        return await trio.to_thread.run_sync(lambda: tuple(newest), abandon_on_cancel=True)

    def _find(self, start: bytes) -> Iterator[PastLease]:
        """Yield the lines that begin with `start`, the last one first."""
        for path in self._newest_first():
            # The file may be deleted meanwhile, or empty.
            with (
                suppress(OSError, ValueError),
                path.open("rb") as file,
                mmap(file.fileno(), 0, access=ACCESS_READ) as data,
            ):
                at = len(data)
                while (at := data.rfind(start, 0, at)) >= 0:
                    if at == 0 or data[at - 1] == ord("\n"):
                        fields = data[at : data.find(b"\n", at)].decode(errors="replace").split("\t")
                        if len(fields) == FIELDS:  # otherwise a crash or a full disk cut it off
                            yield PastLease(*fields[1:])

    def _newest_first(self) -> list[Path]:
        return sorted(self._directory.glob("*.tsv"), reverse=True)
