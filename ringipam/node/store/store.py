"""The durable state of a node, in SQLite.

When `commit` returns, the changes are on disk. A failed commit is never retried: after a failed sync, the kernel may
treat lost pages as written (safety.md S14). `reopen` then reads what is really on the disk.
"""

import sqlite3
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from ringipam.core import keys
from ringipam.core.durable import Change, Stored
from ringipam.errors import StoreError
from ringipam.node.store import earlier, schema
from ringipam.node.store.connection import ERRORS, connect, opened, pragma, prepare_to_write
from ringipam.node.store.directory import Directory, new_peer_advice
from ringipam.node.store.locks import hold_locks
from ringipam.node.store.tables import Reader
from ringipam.node.store.transaction import write

CHECKPOINT_PAGES = 1_000
"""The log is merged into the database when it reaches this many pages of 4 KiB (benchmarks/commit.py)."""
LOG_SIZE = CHECKPOINT_PAGES * (4096 + 24)
"""The size that the log reaches, in bytes. Each page has a header."""

REASONS = {
    "SQLITE_FULL": "the disk is full",
    "SQLITE_IOERR_SHMSIZE": "the disk is full",
    "SQLITE_READONLY": "it is read-only",
    "SQLITE_BUSY": "another program has it locked",
    "SQLITE_CANTOPEN": "it cannot be opened",
    "SQLITE_PERM": "access is denied",
    "SQLITE_IOERR": "input/output error",
}
"""Explanations by SQLite's error name, or its first two parts."""
DAMAGED = ("SQLITE_CORRUPT", "SQLITE_NOTADB", "SQLITE_FORMAT")


class Store:
    """The database of a data directory that this process has locked.

    Its methods may be called from any thread, but not concurrently.
    """

    def __init__(self, directory: Directory) -> None:
        self._directory = directory
        self._db: sqlite3.Connection | None = None
        self._locks = ExitStack()
        self._failed = False
        """Whether a commit has failed. The database is then read-only until `reopen`."""
        self._examined: Stored | None = None
        """The state that was read when the database was opened. `load` or `commit` clears it."""

    @classmethod
    def open(cls, directory: Path) -> Store:
        """Lock the directory and open its database, or create both.

        If this raises StoreError, the database is unchanged.
        """
        if sqlite3.sqlite_version_info < schema.SQLITE_MIN:
            needed = ".".join(map(str, schema.SQLITE_MIN))
            raise StoreError(f"SQLite {needed} or newer is needed, this Python has {sqlite3.sqlite_version}")
        store = cls(Directory.acquire(directory))
        try:
            store._open()
        except BaseException:
            store.close()
            raise
        return store

    def load(self) -> Stored:
        """Return the whole state. Raises StoreError if it is damaged or cannot be read."""
        self._connection()
        examined, self._examined = self._examined, None
        return self.last_committed() if examined is None else examined

    def last_committed(self) -> Stored:
        """Return the state as of the last successful commit, even if a later one has failed. Raises StoreError.

        SQLite makes a commit visible only after it has synced it.
        """
        try:
            return self._read(self._connection(failed=True))
        except ERRORS as error:
            raise self._as_store_error(error) from None

    def commit(self, changes: Sequence[Change]) -> None:
        """Make all `changes` durable, in order, or none of them.

        Raises StoreError, also if the database files were deleted or moved. No further commit is possible then until
        `reopen`.
        """
        db = self._connection()
        self._examined = None
        try:
            db.execute("BEGIN IMMEDIATE")
            write(db, changes)
            self.verify_files()
            db.execute("COMMIT")
            self._mark_if_used(db)
        except BaseException as error:
            self._roll_back()
            if isinstance(error, (sqlite3.Error, OSError, ValueError, OverflowError)):
                raise self._as_store_error(error) from None
            raise

    def reserve_log(self) -> None:
        """Give the log its full size now. Otherwise each of the next 300 or so commits has to extend the file."""
        self._directory.reserve_log(LOG_SIZE)

    @property
    def files(self) -> tuple[Path, Path]:
        """The paths of the database and its log."""
        return self._directory.database, self._directory.log

    def verify_files(self) -> None:
        """Raise StoreError if the database or its log is no longer at its path, because a restart would not find it."""
        if self._directory.displaced():
            raise self._displaced() if self._directory.displaced(with_log=False) else self._without_log()

    def reopen(self) -> None:
        """Open the database again, as after a restart. Raises StoreError if it cannot be used.

        The old connection stays open until its log is merged into the database. If the log file was deleted, its data
        exists nowhere else, and `ringipam backup` can still read it from the open file.
        """
        if self._directory.displaced(with_log=False):
            raise self._displaced()
        if self._db is not None:
            try:
                self._checkpoint(self._db)
            except (sqlite3.Error, StoreError) as error:
                failure = self._as_store_error(error)
                raise self._without_log(f" ({failure.message})") if self._directory.displaced() else failure from None
        self._disconnect()
        self._open()

    def close(self) -> None:
        """Merge the log into the database and unlock the directory."""
        self._disconnect()
        self._directory.close()

    # ── opening ──────────────────────────────────────────────────────────────────────────────────

    def _open(self) -> None:
        try:
            self._directory.prepare()
            earlier.migrate(self._directory)
            self._examine()
            self._db = connect(self._directory.database, "rw")
            self._make_ready(self._db)
            hold_locks(self._directory.database, self._locks)
            self._mark_if_used(self._db)  # the process may have ended right after its first commit
            self._directory.remember_files()
            self._failed = False
        except (StoreError, OSError, *ERRORS) as error:
            self._disconnect()
            raise self._as_store_error(error) from None

    def _mark_if_used(self, db: sqlite3.Connection) -> None:
        if (
            not self._directory.initialised
            and db.execute("SELECT 1 FROM meta WHERE key = ?", (keys.PEER.name,)).fetchall()
        ):
            self._directory.mark()

    def _examine(self) -> None:
        """Check the database over a read-only connection.

        A writable connection would merge the log into a damaged database when it is closed.
        """
        with opened(self._directory.database) as db:
            pragma(db, "cell_size_check = ON")
            if (verdict := pragma(db, "quick_check(1)")) != "ok":
                raise self._damaged(verdict)
            try:
                schema.check(db, new=not self._directory.initialised)
            except StoreError as error:
                raise StoreError(f"cannot use {self._directory.database}: {error.message}") from None
            if what := schema.changed_definitions(db):
                raise self._damaged(what)
            if schema.is_current(db):
                self._examined = self._read(db)
                # It may be a copy of a database in use, without its log.
                if self._directory.initialised and keys.PEER.name not in self._examined.meta:
                    raise self._damaged("it is empty, but was in use before")

    def _read(self, db: sqlite3.Connection) -> Stored:
        reader = Reader(db)
        stored = reader.state()
        if faults := reader.faults:
            more = f", and {len(faults) - 1} more" if len(faults) > 1 else ""
            raise self._damaged(f"{faults[0]}{more}; `ringipam check` lists all")
        return stored

    def _make_ready(self, db: sqlite3.Connection) -> None:
        """Create or migrate the tables, and make sure that everything that can be read is on disk."""
        if pragma(db, "journal_mode = WAL") != "wal":
            raise StoreError(f"cannot use {self._directory.database}: its file system has no support for SQLite's WAL")
        prepare_to_write(db)
        pragma(db, f"wal_autocheckpoint = {CHECKPOINT_PAGES}")
        schema.migrate(db)
        self._checkpoint(db)

    def _checkpoint(self, db: sqlite3.Connection) -> None:
        """Merge the log into the database and sync it.

        After a crash or a failed sync, the log may be readable without being on disk. Only data on disk may be loaded.
        """
        if pragma(db, "wal_checkpoint(TRUNCATE)"):
            raise StoreError(f"cannot use {self._directory.database}: another program is reading it: stop that first")

    def _roll_back(self) -> None:
        """Undo the open transaction, and refuse commits until `reopen`."""
        self._failed = True
        try:
            self._connection(failed=True).rollback()
        except sqlite3.Error:
            self._disconnect()  # otherwise it would show uncommitted changes

    def _connection(self, *, failed: bool = False) -> sqlite3.Connection:
        """Return the open connection. With `failed`, it is also returned after a failed commit."""
        if self._db is None or (self._failed and not failed):
            raise StoreError(f"{self._directory.database} is closed after a failure")
        return self._db

    def _disconnect(self) -> None:
        if self._db is not None:
            self._locks.close()
            self._db.close()
            self._db = self._examined = None

    # ── failures ─────────────────────────────────────────────────────────────────────────────────

    def _as_store_error(self, error: Exception) -> StoreError:
        """Return `error` as a StoreError that an operator can understand."""
        if isinstance(error, StoreError):
            return error
        name: str = getattr(error, "sqlite_errorname", "")
        short = "_".join(name.split("_")[:2])
        is_undecodable = not name and isinstance(error, (sqlite3.OperationalError, UnicodeDecodeError))
        if short in DAMAGED or is_undecodable:
            return self._damaged(str(error))
        reason = REASONS.get(name) or REASONS.get(short) or getattr(error, "strerror", None) or str(error)
        detail = f" ({name})" if name else ""
        return StoreError(f"cannot use {self._directory.database}: {reason.lower()}{detail}")

    def _displaced(self) -> StoreError:
        return StoreError(
            f"{self._directory.database} was deleted, moved or replaced while in use: do not stop this daemon; put the"
            " same files back or, if they are deleted, save them with"
            f" `ringipam backup FILE --data-dir {self._directory.path}`"
        )

    def _without_log(self, obstacle: str = "") -> StoreError:
        """It proposes no backup: the daemon will issue again, so that a start from that copy would not be safe."""
        return StoreError(
            f"{self._directory.log} was deleted, moved or replaced while in use: do not stop this daemon before it has"
            f" saved that file's data by itself, and says that the disk works again{obstacle}"
        )

    def _damaged(self, what: str) -> StoreError:
        shown = f"{' '.join(what.split()):.300}"  # SQLite quotes unreadable data, on several lines
        advice = new_peer_advice(self._directory.path)
        return StoreError(f"{self._directory.database} is damaged ({shown}): first try `ringipam repair`; {advice}")
