"""Reloads files when they change, so that credentials can be replaced without a restart."""

from collections.abc import Callable, Sequence
from pathlib import Path

from ringipam.errors import RingIpamError
from ringipam.log import get_logger
from ringipam.node.environment import InThread

CHECK_INTERVAL_S = 2.0
"""How often the files are checked after a change. A change is loaded once two checks in a row see the same files."""

logger = get_logger()


class ReloadedFiles[T]:
    """A value made from files, and made again when they change. If that fails, the previous value stays in use."""

    def __init__(self, what: str, files: Sequence[Path], make: Callable[[bool], T]) -> None:
        """Call `make(replacing)`, which may raise RingIpamError."""
        self._what = what
        self.files = files
        self._make = make
        self._taken = self._seen = list(map(_stamp, files))  # before they are read, so that no change is missed
        self.current = make(False)
        self.problem = ""
        """Why the present files are not in use; "" if they are."""

    async def look(self, in_thread: InThread) -> None:
        """Check the files, and load a change once it is complete, as writing several files takes a moment."""
        before = self._seen
        self._seen = list(map(_stamp, self.files))
        if self._taken == self._seen or before != self._seen:
            return
        self._taken = self._seen
        try:
            self.current = await in_thread(self._make, True)
        except RingIpamError as error:
            self.problem = f"{self._what} changed, but cannot be used; the old ones stay in use: {error.message}"
            logger.error("%s", self.problem)
        else:
            self.problem = ""
            logger.info("%s changed and are in use for new connections", self._what)


def _stamp(file: Path) -> tuple[int, int, int] | None:
    try:
        found = file.stat()
    except OSError:
        return None
    return found.st_mtime_ns, found.st_ino, found.st_size
