"""Carries out tombstones: each is a file with a DEL that the CNI program stored while the daemon did not answer.

A complete file is named `del-…`; before that, its name begins with a dot. A DEL that was stored before an ADD must not
release what the ADD gets, so an ADD first carries out all files. For the same reason a file that can be neither carried
out nor removed blocks every ADD: it would be carried out later, and may concern any container.
"""

import os
import time
from collections.abc import Awaitable, Callable
from contextlib import nullcontext, suppress
from itertools import batched
from pathlib import Path

import trio

from ringipam.api.sizes import BODY_SIZE_MAX
from ringipam.errors import RingIpamError
from ringipam.kernel.shortage import SHORTAGES
from ringipam.log import get_logger
from ringipam.node.file_changes import FileChanges
from ringipam.node.store.files import read_file, sync_directory
from ringipam.node.watches import Watch
from ringipam.runtimes.cni.errors import IO_FAILURE, TRY_LATER, CniError, one_line

PREFIX = "del-"
BROKEN = "broken-"
CHECK_INTERVAL_S = 5.0
TICK_NS = 50_000_000
"""Resolution of file time stamps. A directory that changed just now may change again with the same time stamp."""
AT_ONCE = 32
"""Number of releases that are made at the same time, so that they share commits."""

_log = get_logger(__name__)


class Tombstones:
    """Carries out stored releases.

    `carry_out` makes one release durable, or raises a CniError whose `later` says whether to try again.
    `prepare` waits until the leases are known.
    """

    def __init__(
        self, directory: Path, carry_out: Callable[[bytes], Awaitable[object]], prepare: Callable[[], Awaitable[None]]
    ) -> None:
        self._prepare = prepare
        self._directory = directory
        self._carry_out = carry_out
        self._settled_ns: int | None = None
        """Modification time of the directory when it had no file to carry out. None if that must be checked again."""
        self._problem: CniError | None = None
        self._lock = trio.Lock()

    @property
    def empty(self) -> bool:
        """Whether no file is left to carry out. Costs one `stat`."""
        return not self._lock.locked() and self._settled_ns == self._changed_ns()

    async def clear(self) -> None:
        """Carry out all files. Raises CniError 5 or 11 if one could not be carried out."""
        if self.empty:
            return
        async with self._lock:
            changed_ns = self._changed_ns()
            if changed_ns != self._settled_ns:
                self._settled_ns, self._problem = None, None
                await self._replay()
                is_at_rest = self._changed_ns() == changed_ns and time.time_ns() - changed_ns > TICK_NS
                if is_at_rest and self._problem is None:
                    self._settled_ns = changed_ns
            if self._problem is not None:
                raise self._problem

    async def run(self, files: FileChanges | None = None) -> None:
        """Carry out new files within a few seconds, until cancelled. Without `files`, the directory is polled."""
        said = ""
        watch = Watch()
        with files.watching([self._directory], watch.wake) if files else nullcontext():
            while True:
                try:
                    await self.clear()
                    said = ""
                except CniError as error:
                    if error.message != said:
                        _log.warning("%s", error.message)
                    said = error.message
                if files is None or not self.empty:
                    watch.wake()
                await watch.next_round(CHECK_INTERVAL_S)

    def _changed_ns(self) -> int:
        try:
            return os.stat(self._directory).st_mtime_ns
        except FileNotFoundError:
            return 0  # no DEL has been stored yet
        except OSError:
            return -1

    async def _replay(self) -> None:
        try:
            names = sorted(await trio.to_thread.run_sync(os.listdir, self._directory))
        except FileNotFoundError:
            return
        except OSError as error:
            why = f"cannot read the releases left in {self._directory}: {error.strerror}"
            self._problem = CniError(IO_FAILURE, why, code="disk")
            return
        names = [name for name in names if name.startswith(PREFIX)]
        if names:
            await self._prepare()
        done: list[str] = []
        for batch in batched(names, AT_ONCE):
            async with trio.open_nursery() as nursery:
                for name in batch:
                    nursery.start_soon(self._replay_one, name, done)
        if done:
            await trio.to_thread.run_sync(self._remove, done)

    async def _replay_one(self, name: str, done: list[str]) -> None:
        path = self._directory / name
        try:
            await self._carry_out(await trio.to_thread.run_sync(read_file, path, BODY_SIZE_MAX, os.O_NOFOLLOW))
            done.append(name)
            return
        except FileNotFoundError:
            return
        except OSError as error:
            why = error.strerror or str(error)
            code = "disk"
            is_temporary = error.errno in SHORTAGES
        except RingIpamError as error:
            why = error.message
            code = error.code
            is_temporary = isinstance(error, CniError) and error.later
        except Exception:
            _log.exception("the release stored in %s failed", path)
            why = "a bug in ringipam"
            code = ""
            is_temporary = False
        if is_temporary:
            self._problem = CniError(TRY_LATER, f"the release stored in {path} has to wait: {why}", code=code)
        else:
            await trio.to_thread.run_sync(self._put_away, name, why)

    def _put_away(self, name: str, why: str) -> None:
        """Rename a file that can never be carried out, so that people can look at it."""
        kept = self._directory / f"{BROKEN}{name}"
        try:
            os.rename(self._directory / name, kept)
            sync_directory(self._directory)
            _log.error(
                "a file in %s is not a valid release and was renamed to %s: %s", self._directory, kept, one_line(why)
            )
        except FileNotFoundError:
            pass
        except OSError as error:
            self._problem = self._stuck(name, error)

    def _remove(self, names: list[str]) -> None:
        """Remove files durably. A file that came back after a crash would release what its container has got since."""
        try:
            for name in names:
                with suppress(FileNotFoundError):
                    os.unlink(self._directory / name)
            sync_directory(self._directory)
        except OSError as error:
            self._problem = self._stuck(names[0], error)

    def _stuck(self, name: str, error: OSError) -> CniError:
        why = f"cannot remove {self._directory / name}: {error.strerror}; while it is there no ADD is served"
        return CniError(IO_FAILURE, why, code="disk")
