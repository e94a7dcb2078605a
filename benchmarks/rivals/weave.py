"""A stand-in for weave's allocator. It only writes and syncs what weave writes and syncs for an operation.

weave stores its lease table and its ring as one value each in a BoltDB file. Every operation encodes and saves the
whole table before the answer, and the whole ring after it, with about six calls of fdatasync in total. Where weave's
exact behaviour is unclear, the stand-in does what costs less: its encoder is msgpack, written in C, and it answers
after a single BoltDB commit, which is two of the six calls.
"""

import os
from collections.abc import Callable
from pathlib import Path
from time import perf_counter
from typing import override

import msgpack

from benchmarks.contender import Contender
from benchmarks.figures import Turn, timed
from benchmarks.load import Load, filled_id

META = b"m" * 4096
"""The page that points to the newest state. BoltDB syncs the data first, and then this page."""


class File:
    """One value. It is written as a whole and synced, followed by a page of metadata, which is synced too."""

    def __init__(self, path: Path) -> None:
        self._file = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)

    def save(self, value: bytes) -> None:
        os.pwrite(self._file, value, len(META))
        os.fdatasync(self._file)
        os.pwrite(self._file, META, 0)
        os.fdatasync(self._file)

    def close(self) -> None:
        os.close(self._file)


class WeaveStandIn(Contender):
    """One caller in the same process, which allocates for some time. Work after the answer is not counted."""

    def __init__(self, directory: Path, leases: int, name: str) -> None:
        directory.mkdir()
        self.name = name
        self._table = {filled_id(number): [number] for number in range(leases)}
        self._ring = [(token, 1, 2**10, "host1") for token in range(100)]
        self._file, self._load = File(directory / "data"), Load("weave")
        self._next = leases

    @override
    def turn(self, seconds: float) -> Turn:
        begin = perf_counter()
        allocated = self._until("allocate", lambda: perf_counter() - begin < seconds)
        took = perf_counter() - begin
        held = len(self._table)
        self._until("release", lambda: True)
        assert held > len(self._table)
        return {"allocate": timed(allocated, took)}

    @override
    def close(self) -> None:
        self._file.close()

    def _until(self, verb: str, more: Callable[[], bool]) -> list[float]:
        times: list[float] = []
        while (not times or more()) and (step := self._load.next(verb)) is not None:
            start = perf_counter()
            if step.verb == "allocate":
                self._table[step.id] = [self._next]
                self._next += 1
            else:
                del self._table[step.id]
            self._file.save(msgpack.packb(self._table))
            times.append((perf_counter() - start) * 1e3)
            for _ in range(2):
                self._file.save(msgpack.packb(self._ring))
            self._load.done(step)
        return times
