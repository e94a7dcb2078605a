"""Checks stored data for damage while no daemon is using it. Changes nothing."""

import shutil
import sqlite3
import tempfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import override

from msgspec import Struct, field

from ringipam.core.durable import Recorded, Stored
from ringipam.errors import StoreError
from ringipam.model.locations import DATABASE
from ringipam.node.store import schema
from ringipam.node.store.connection import ERRORS, opened, pragma
from ringipam.node.store.directory import LOG, Directory, refuse_foreign_log
from ringipam.node.store.files import reporting
from ringipam.node.store.invariants import Breach, breaches, notes
from ringipam.node.store.tables import Fault, Reader, Row

COMPLAINTS_MAX = 20


class Inspection(Struct):
    """The result of a check, with all data that could be read."""

    stored: Stored = field(default_factory=Stored)
    history: list[Recorded] = []
    """The audit log."""
    unusable: str = ""
    """Why nothing can be read; "" if the database is readable."""
    pages: list[str] = []
    """Damage to the file, as reported by SQLite."""
    rows: list[Fault] = []
    breaches: list[Breach] = []
    notes: list[str] = []
    """Findings that an operator should know and that are not faults."""

    @property
    def faults(self) -> list[str]:
        """All faults, one line each."""
        found = [self.unusable] if self.unusable else []
        found += [f"file: {line}" for line in self.pages]
        found += map(str, self.rows)
        found += [f"state: {breach.what}" for breach in self.breaches]
        return [" ".join(line.split()) for line in found]

    @property
    def sound(self) -> bool:
        return not self.faults


def inspect(path: Path) -> Inspection:
    """Check the data directory `path`.

    Raises StoreError if the directory does not exist, if a daemon is using it, or if another version of ringipam wrote
    it.
    """
    with closing(Directory.acquire(path, existing=True)):
        return inspect_locked(path)


def inspect_locked(path: Path) -> Inspection:
    """Like `inspect`, for a caller that has already locked the directory.

    This works on a temporary copy, because SQLite creates files next to a database even to read it, and damaged data
    must be left unchanged.
    """
    with reporting(f"cannot read {path / DATABASE}"), tempfile.TemporaryDirectory(prefix="ringipam-") as name:
        refuse_foreign_log(path)
        for file in (DATABASE, LOG):
            if (path / file).exists():
                shutil.copyfile(path / file, Path(name, file))
        return _inspected(Path(name, DATABASE))


def _inspected(database: Path) -> Inspection:
    if not database.exists() or not database.stat().st_size:
        return Inspection(unusable=f"the database {'is empty' if database.exists() else 'is missing'}")
    with opened(database) as db:
        db.text_factory = lambda raw: raw.decode(errors="replace")  # damaged text is read, and its checksum reveals it
        try:
            schema.refuse_kept(db)
            if schema.is_earlier(db):
                raise StoreError("an earlier release wrote the database: start the daemon once, which upgrades it")
            version = schema.version(db) if schema.is_ours(db) else 0
        except ERRORS as error:
            return Inspection(unusable=f"the database cannot be read: {error}")
        if version < 1:
            return Inspection(unusable="the file is not a ringipam database")
        if not schema.VERSION <= version <= schema.newest():
            advice = "use that one" if version > schema.VERSION else "start the daemon once, which brings it up to date"
            age = "a newer" if version > schema.VERSION else "an older"
            raise StoreError(f"{age} ringipam wrote the database (schema {version}, not {schema.newest()}): {advice}")
        return _read(db)


def _read(db: sqlite3.Connection) -> Inspection:
    try:
        pragma(db, "cell_size_check = ON")
        verdicts = [schema.changed_definitions(db)]
        verdicts += (row[0] for row in db.execute(f"PRAGMA integrity_check({COMPLAINTS_MAX})"))
    except ERRORS as error:
        verdicts = [str(error)]
    reader = _Salvager(db)
    stored = reader.state()
    return Inspection(
        stored,
        reader.history(),
        pages=[line for verdict in verdicts for line in verdict.splitlines() if line != "ok"],
        rows=reader.faults,
        breaches=[] if reader.faults else breaches(stored),
        notes=notes(stored),
    )


class _Salvager(Reader):
    @override
    def rows(self, table: str) -> Iterator[Row]:
        """Yield all rows that can be read. After a damaged page, the remaining rows are read from the end."""
        seen: set[Row] = set()
        for order in ("ASC", "DESC"):
            try:
                for row in self.db.execute(f"SELECT * FROM {table} ORDER BY 1 {order}"):
                    if row not in seen:
                        seen.add(row)
                        yield row
                return
            except ERRORS as error:
                if order == "ASC":
                    self.faults.append(Fault(table, None, f"only a part of it can be read: {error}"))
