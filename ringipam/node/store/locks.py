"""Tells other processes that the database is open, whatever the program around the host does with its files.

SQLite tells them by POSIX locks. A process loses those when it closes any descriptor of the file, as after a copy of
its data directory. The next process that opens the database then believes that it is alone. It truncates the index of
the log, which kills our process with SIGBUS, and it may delete the log with the latest commits.

So we hold the same locks a second time, as locks of an open file description. Only closing our descriptor ends those.
SQLite's file format fixes their places (sqlite.org/walformat.html).
"""

import errno
import fcntl
import os
import struct
from contextlib import ExitStack
from pathlib import Path

from ringipam.forks import hidden_descriptor

FLOCK = struct.Struct("hhqqi4x")
"""The kind of lock, what its start counts from, the start, the length, and a process."""
SHARED_BYTES = (1 << 30) + 2, 510
"""In the database: the start and length of what each connection locks for reading."""
IN_USE_BYTES = 128, 1
"""The same in the index of the log."""


def hold_locks(database: Path, held: ExitStack) -> None:
    """Lock a database that SQLite has open in WAL mode, until `held` is closed. Raises OSError.

    Close `held` just before the connection. SQLite merges and deletes the log only if nobody else has these locks.
    """
    for path, (start, length) in ((database, SHARED_BYTES), (Path(f"{database}-shm"), IN_USE_BYTES)):
        descriptor = held.enter_context(hidden_descriptor(os.open(path, os.O_RDONLY)))
        try:
            fcntl.fcntl(descriptor, fcntl.F_OFD_SETLK, FLOCK.pack(fcntl.F_RDLCK, os.SEEK_SET, start, length, 0))
        except OSError as error:
            if error.errno != errno.EINVAL:  # a sandbox may lack such locks
                raise
