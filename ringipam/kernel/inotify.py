"""Lets the kernel report when a path may lead to another file, or that file has changed: see inotify(7).

The kernel watches files, and not paths. So each directory and symbolic link on the way to a file is watched, too. If a
name is missing, its directory reports new names. A mount can hide any path, and /proc reports those.
"""

import ctypes
import errno
import os
import select
import stat
from contextlib import ExitStack, suppress
from pathlib import Path

MODIFY, ATTRIB = 0x2, 0x4
MOVED_FROM, MOVED_TO = 0x40, 0x80
CREATE, DELETE = 0x100, 0x200
DELETE_SELF, MOVE_SELF = 0x400, 0x800
DONT_FOLLOW, MASK_ADD = 0x2000000, 0x20000000
GONE = DELETE_SELF | MOVE_SELF
NAMES = CREATE | DELETE | MOVED_FROM | MOVED_TO
LINKS_MAX = 40
"""How many symbolic links the kernel follows in one path."""


class Inotify:
    """Its descriptor is readable after a change."""

    def __init__(self) -> None:
        """Raises OSError, as when this user has too many instances."""
        self._libc = ctypes.CDLL(None, use_errno=True)
        self._watches: set[int] = set()
        self._outdated: set[int] = set()
        with ExitStack() as stack:
            self._events = _checked(self._libc.inotify_init1(os.O_CLOEXEC | os.O_NONBLOCK))
            stack.callback(os.close, self._events)
            mounts = os.open("/proc/self/mountinfo", os.O_RDONLY)
            stack.callback(os.close, mounts)
            self._both = stack.enter_context(select.epoll())
            self._both.register(self._events, select.EPOLLIN)
            self._both.register(mounts, select.EPOLLIN | select.EPOLLET)  # it is always readable
            self.close = stack.pop_all().close

    def fileno(self) -> int:
        return self._both.fileno()

    def begin(self) -> None:
        """Take all reports. Only the paths that are added between this and `end` stay watched."""
        self._both.poll(0)
        with suppress(BlockingIOError):
            while True:
                os.read(self._events, 65_536)
        self._outdated, self._watches = self._watches, set()

    def end(self) -> None:
        for watch in self._outdated - self._watches:
            self._libc.inotify_rm_watch(self._events, watch)

    def add(self, path: Path, *, with_content: bool) -> None:
        """Watch a path. The content of a directory is its names. Raises OSError if changes would go unnoticed."""
        reached = "/"
        names = list(reversed(path.absolute().parts))
        links = 0
        while names and links <= LINKS_MAX:
            step = os.path.normpath(os.path.join(reached, names.pop()))
            try:
                mode = os.lstat(step).st_mode
            except FileNotFoundError:
                self._watch(reached, NAMES)
                if os.path.lexists(step):
                    raise  # it has come before the watch
                return
            except PermissionError, NotADirectoryError:
                return
            try:
                self._watch(step, _events_of(mode, with_content=with_content and not names))
            except PermissionError:
                self._watch(reached, NAMES | ATTRIB)
            if stat.S_ISLNK(mode):
                names += reversed(Path(os.readlink(step)).parts)
                links += 1
            else:
                reached = step

    def _watch(self, path: str, events: int) -> None:
        mask = events | DONT_FOLLOW | MASK_ADD
        self._watches.add(_checked(self._libc.inotify_add_watch(self._events, os.fsencode(path), mask)))


def _events_of(mode: int, *, with_content: bool) -> int:
    if stat.S_ISDIR(mode):  # with ATTRIB, it would report that of all its files
        return GONE | NAMES if with_content else GONE
    # While a file is open, its deletion changes only its number of links.
    return GONE | ATTRIB | MODIFY if with_content else GONE | ATTRIB


def _checked(result: int) -> int:
    if result < 0:
        number = ctypes.get_errno() or errno.EIO
        raise OSError(number, os.strerror(number))
    return result
