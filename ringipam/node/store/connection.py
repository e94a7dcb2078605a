"""Connects to a SQLite database, with the settings that all of its users need."""

import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import quote

BUSY_S = 2.0
"""How long to wait while another program is writing to the database."""
ERRORS = sqlite3.Error, UnicodeDecodeError
"""What a damaged database raises. SQLite's own message can quote bytes that are not UTF-8."""


def connect(path: Path, mode: str) -> sqlite3.Connection:
    """Connect to an existing database. `mode` is `ro` or `rw`."""
    uri = f"file://{quote(bytes(path.absolute()))}?mode={mode}"  # `as_uri` would load an HTTP client
    return sqlite3.connect(uri, uri=True, timeout=BUSY_S, isolation_level=None, check_same_thread=False)


@contextmanager
def opened(path: Path, mode: str = "ro") -> Iterator[sqlite3.Connection]:
    """Connect during the `with` block. A transaction that is still open at its end is rolled back."""
    with closing(connect(path, mode)) as db:
        if mode == "rw":
            prepare_to_write(db)
        yield db


def prepare_to_write(db: sqlite3.Connection) -> None:
    pragma(db, "synchronous = FULL")  # every commit is synced before it returns
    pragma(db, "recursive_triggers = ON")  # otherwise `INSERT OR REPLACE` would not run the delete triggers


def pragma(db: sqlite3.Connection, text: str) -> Any:
    """Run a PRAGMA, and return the first value of its answer, if it has one."""
    return next(db.execute(f"PRAGMA {text}"), [None])[0]
