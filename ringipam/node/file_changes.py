"""Wakes the tasks of the daemon when their files change, so that they need not look again and again.

A report of the kernel is only a reason to compare the files with their stamps. So this also works without reports:
while the kernel cannot watch a path, the files are compared every `POLL_S`. They are also compared once a minute, as a
network file system does not report what other machines change.
"""

import os
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import trio

from ringipam.kernel.inotify import Inotify
from ringipam.node.clock import SLOW_S, next_round_s
from ringipam.node.watches import Watch

POLL_S = 2.0
PAUSE_S = 0.25
"""The least time between two comparisons. The start of a container brings many mounts."""


class _Watched:
    def __init__(self, paths: Iterable[Path], on_change: Callable[[], None], with_content: bool) -> None:
        self.paths = list(paths)
        self.with_content = with_content
        self._on_change = on_change
        self._stamps = self._read()

    def _read(self) -> list[object]:
        return [_stamp(path, with_content=self.with_content) for path in self.paths]

    def compare(self) -> None:
        before, self._stamps = self._stamps, self._read()
        if before != self._stamps:
            self._on_change()


def _stamp(path: Path, *, with_content: bool) -> object:
    try:
        found = os.stat(path)
    except OSError as error:
        return error.errno
    content = (found.st_mtime_ns, found.st_ctime_ns, found.st_size) if with_content else None
    return found.st_dev, found.st_ino, content


class FileChanges:
    """One for each node, as a user may have only 128 instances of inotify by default."""

    def __init__(self, open_inotify: Callable[[], Inotify] = Inotify) -> None:
        self._open_inotify = open_inotify
        self._watched: list[_Watched] = []
        self._new_paths = Watch()

    @contextmanager
    def watching(
        self, paths: Iterable[Path], on_change: Callable[[], None], *, with_content: bool = True
    ) -> Iterator[None]:
        """During the block, call `on_change` when a path leads to another file or, `with_content`, that is written."""
        watched = _Watched(paths, on_change, with_content)
        self._watched.append(watched)
        self._new_paths.wake()
        try:
            yield
        finally:
            self._watched.remove(watched)

    async def until_socket(self, path: Path) -> None:
        """Wait until there is a socket at the path."""
        while not _is_socket(path):
            changed = trio.Event()
            with self.watching([path], changed.set, with_content=False):
                if not _is_socket(path):
                    await changed.wait()

    async def run(self) -> None:
        """Compare the files until cancelled."""
        while True:
            try:
                inotify = self._open_inotify()
            except OSError:
                self._compare()
                await trio.sleep_until(next_round_s(POLL_S))
            else:
                with closing(inotify):
                    await self._follow(inotify)

    async def _follow(self, inotify: Inotify) -> None:
        while True:
            period_s = SLOW_S if self._renew(inotify) else POLL_S
            self._new_paths.take()
            self._compare()
            pause_until_s = trio.current_time() + PAUSE_S
            with self._new_paths.until_changed(next_round_s(period_s)):
                await trio.lowlevel.wait_readable(inotify)
            await trio.sleep_until(pause_until_s)

    def _renew(self, inotify: Inotify) -> bool:
        """Watch the files to which the paths lead now. Returns whether the kernel watches all."""
        is_complete = True
        inotify.begin()
        for watched in self._watched:
            for path in watched.paths:
                try:
                    inotify.add(path, with_content=watched.with_content)
                except OSError:
                    is_complete = False
        inotify.end()
        return is_complete

    def _compare(self) -> None:
        for watched in self._watched:
            watched.compare()


def _is_socket(path: Path) -> bool:
    try:
        return path.is_socket()
    except OSError:  # the caller finds out why, and reports it
        return True
