"""The data directory: locks it for one process, and detects missing files."""

import fcntl
import os
from contextlib import ExitStack, suppress
from hashlib import blake2b
from operator import attrgetter
from pathlib import Path
from shutil import disk_usage

from ringipam.errors import StoreError
from ringipam.forks import hidden_descriptor
from ringipam.model.locations import DATABASE
from ringipam.node.store.files import replace_file, reporting, sync_directory

LOG = f"{DATABASE}-wal"
LOCK = "lock"
MARKER = "initialised"

MARKER_TEXT = """\
This directory contains a ringipam database, ringipam.db. If that file is missing, the node no longer knows which
addresses it has issued, and must not start with its old identity: move the whole directory away instead.
"""

IF_ALONE = "If there is no other host, claim all addresses that are in use before anything gets a new one"

WITHOUT_LOG = b"\x01\x01"
"""The versions of the file format in the header of a database that is not in WAL mode."""

RESERVE_SHARE = 64
"""Room for the log is reserved only if the disk has this many times as much free space."""
ZEROS = bytes(4096)
"""One page. After larger writes, the kernel would cache the log in larger units, which are slower to sync."""

_identity = attrgetter("st_ino", "st_dev")


def sign_of(directory: Path) -> str:
    """Return the name of a file that the daemon of a directory has open. It fits however long the path is."""
    return f"ringipam-{blake2b(bytes(directory.resolve()), digest_size=16).hexdigest()}"


def refuse_foreign_log(directory: Path) -> None:
    """Raise StoreError if a log lies beside a backup, which has none. SQLite would silently apply it."""
    database, log = directory / DATABASE, directory / LOG
    if _has_content(database) and _has_content(log):
        with database.open("rb") as file:
            header = file.read(20)
        if header.startswith(b"SQLite format 3") and header[18:] == WITHOUT_LOG:
            raise StoreError(
                f"{log} belongs to another database, as {DATABASE} is a backup. If nothing was issued since,"
                f" move {LOG} away; otherwise move the whole directory away, and start as a new peer"
            )


def _has_content(file: Path) -> bool:
    return file.exists() and file.stat().st_size > 0


def new_peer_advice(directory: Path) -> str:
    """Return what an operator should do about a database that cannot be used."""
    return (
        f"nothing was changed; to continue as a new peer, move {directory} away, start again, and do what"
        f" `ringipam status` says about the old peer. {IF_ALONE}"
    )


class Directory:
    """A data directory, locked until `close` or until the process ends."""

    def __init__(self, path: Path, locks: ExitStack) -> None:
        self.path = path
        self.database = path / DATABASE
        self.log = path / LOG
        self._marker = path / MARKER
        self.initialised = self._marker.exists()
        """Whether a peer was ever created in this directory."""
        self._locks = locks
        self._sign: int | None = None
        """An open file that is deleted at once. Its name says which directory this process uses (backup.py)."""
        self._in_use: list[tuple[str, tuple[int, int]]] = []
        """The paths of the database and its log, each with the inode and device that it had."""

    @classmethod
    def acquire(cls, path: Path, *, existing: bool = False) -> Directory:
        """Lock the directory, and create it if necessary. With `existing`, it must exist and is not changed.

        Raises StoreError if it cannot be used, or if another process has locked it.
        """
        with reporting(f"cannot use the data directory {path}"), ExitStack() as locks:
            if not path.is_dir():
                if existing:
                    raise StoreError(f"there is no data directory {path}: name it with --data-dir")
                path.mkdir(mode=0o700, parents=True)
                sync_directory(path.parent)
            if not existing or (path / LOCK).exists():
                locks.enter_context(
                    hidden_descriptor(_locked(path, os.O_RDONLY if existing else os.O_CREAT | os.O_RDWR))
                )
            itself = locks.enter_context(hidden_descriptor(os.open(path, os.O_RDONLY)))
            try:
                fcntl.flock(itself, fcntl.LOCK_EX | fcntl.LOCK_NB)  # somebody may have deleted the file
            except BlockingIOError:
                raise _in_use(path, "") from None
            except OSError:
                pass  # not every file system locks directories
            return cls(path, locks.pop_all())

    def close(self) -> None:
        self._locks.close()

    def prepare(self) -> None:
        """Create an empty database file in a new directory.

        Raises StoreError if a database that was in use is missing or empty. SQLite itself would silently create a new
        database, and would delete the log of an empty one.
        """
        size = self.database.stat().st_size if self.database.exists() else None
        if size:
            if not self._in_use:  # later, closing the file could end the locks that SQLite holds for this process
                refuse_foreign_log(self.path)
            return
        if self.initialised or _has_content(self.log):
            what = "is missing" if size is None else "is empty"
            raise StoreError(f"{self.database} {what}, but was in use before: {new_peer_advice(self.path)}")
        if size is None:
            self.database.touch(0o600, exist_ok=False)

    def remember_files(self) -> None:
        """Remember the identity of the open files, for `displaced`."""
        if self._sign is None:
            with suppress(OSError):  # the disk may be full
                sign = self.path / sign_of(self.path)
                self._sign = os.open(sign, os.O_CREAT | os.O_RDONLY, 0o600)
                self._locks.enter_context(hidden_descriptor(self._sign))
                sign.unlink()
        self._in_use = [(path, _identity(os.stat(path))) for path in (str(self.database), str(self.log))]

    def displaced(self, *, with_log: bool = True) -> bool:
        """Return whether an open file is no longer at its path: deleted, moved, replaced, or hidden by a mount."""
        try:
            for path, identity in self._in_use if with_log else self._in_use[:1]:
                if _identity(os.stat(path)) != identity:
                    return True
        except OSError:
            return True
        return False

    def reserve_log(self, size: int) -> None:
        """Extend the log to `size` bytes with zeros, which SQLite takes for its end. A failure costs only speed.

        A sync is faster if it need not allocate blocks. `fallocate` would leave that work to the first write.
        """
        with suppress(OSError):
            if disk_usage(self.path).free < RESERVE_SHARE * size:
                return
            descriptor = os.open(self.log, os.O_WRONLY | os.O_APPEND)  # so that no commit can be overwritten
            try:
                for _ in range(os.fstat(descriptor).st_size, size, len(ZEROS)):
                    os.write(descriptor, ZEROS)
                os.fsync(descriptor)
            finally:
                os.close(descriptor)  # SQLite holds no lock on this file

    def mark(self) -> None:
        """Record on disk that this directory has a peer. From now on, a missing or empty database means lost data."""
        sync_directory(self.path)
        replace_file(self._marker, MARKER_TEXT.encode())
        self.initialised = True


def _in_use(path: Path, holder: str) -> StoreError:
    who = f"process {holder}" if holder.isdigit() else "another process"
    return StoreError(f"the data directory {path} is in use by {who}: stop it, or give another --data-dir")


def _locked(path: Path, mode: int) -> int:
    """Lock the directory and return the file descriptor that holds the lock.

    The lock file is never removed, as that would race with the next process.
    """
    lock = os.open(path / LOCK, mode, 0o600)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        holder = os.pread(lock, 32, 0).decode("ascii", "replace").strip()
        os.close(lock)
        raise _in_use(path, holder) from None
    except OSError:
        os.close(lock)
        raise
    if mode & os.O_RDWR:
        os.ftruncate(lock, 0)
        os.pwrite(lock, f"{os.getpid()}\n".encode(), 0)
    return lock
