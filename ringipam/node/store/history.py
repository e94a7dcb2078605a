"""Reads the audit log, which records who granted which range to whom. Works while a daemon is writing to it."""

import sqlite3
from collections.abc import Iterator
from pathlib import Path
from socket import AF_INET6, inet_pton

from ringipam.api.views import HistoryReport, TransferReport
from ringipam.core.durable import Recorded
from ringipam.errors import StoreError
from ringipam.model.address import address_text
from ringipam.model.locations import DATABASE
from ringipam.node.store import schema
from ringipam.node.store.connection import opened
from ringipam.node.store.tables import read_recorded, row_sum


def history(directory: Path, address: int) -> HistoryReport:
    """Return the log entries for ranges that contain `address`, oldest first.

    May be called from any thread. Raises StoreError if there is no database, or if an entry is damaged.
    """
    database = directory / DATABASE
    if not database.exists():
        raise StoreError(f"there is no database {database}: name its directory with --data-dir")
    try:
        with opened(database) as db:
            if not schema.is_ours(db) or not schema.is_current(db):
                raise StoreError(f"{database} is not a database of this version of ringipam")
            return HistoryReport(address_text(address), [_report(line) for line in _lines(db, address)])
    except (sqlite3.Error, ValueError, TypeError, OSError) as error:
        raise StoreError(f"cannot read the audit log in {database}: {error}") from None


def _report(line: Recorded) -> TransferReport:
    return TransferReport(
        at_ms=line.at_ms,
        first=address_text(line.start),
        last=address_text(line.end - 1),
        before=line.before,
        owner=line.claim.owner,
        epoch=line.claim.epoch,
        version=line.claim.version,
        writer=line.claim.writer,
        source=line.source,
    )


def _lines(db: sqlite3.Connection, address: int) -> Iterator[Recorded]:
    """Yield the log entries for ranges that contain `address`.

    Addresses are compared in packed form, as parsing every entry in full would take ten times as long.
    """
    wanted = address.to_bytes(16, "big")
    for row in db.execute("SELECT * FROM history ORDER BY number"):
        if _packed(row[2]) <= wanted <= _packed(row[3]):
            if row_sum("history", row[:-1]) != row[-1]:
                raise ValueError(f"line {row[0]} is damaged; see `ringipam check`")
            yield read_recorded(*row[:-1])[1]


def _packed(text: str) -> bytes:
    return inet_pton(AF_INET6, text if ":" in text else f"::ffff:{text}")
