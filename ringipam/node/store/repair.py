"""Repairs stored data if no data is lost by it. Otherwise saves what can be read.

The ring, the leases and the promises of a peer are never guessed, because an address could then be issued twice. A peer
that has lost any of them must start as a new peer, as after the loss of its disk.
"""

import json
import sqlite3
from collections.abc import Callable, Iterator
from contextlib import closing
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import NamedTuple

from ringipam.core import keys
from ringipam.core.durable import Change
from ringipam.model.counts import count_text
from ringipam.model.lease import GROUP, Lease, as_claimed
from ringipam.model.locations import DATABASE
from ringipam.node.store import schema
from ringipam.node.store.connection import ERRORS, opened, pragma
from ringipam.node.store.directory import IF_ALONE, LOG, MARKER, Directory
from ringipam.node.store.files import replace_file, reporting, sync_directory
from ringipam.node.store.inspection import Inspection, inspect_locked
from ringipam.node.store.tables import TABLES
from ringipam.node.store.transaction import write

ROUNDS_MAX = 100
"""The maximum number of repairs, as each one may reveal another fault."""

Ask = Callable[[str], bool]
Say = Callable[[str], None]


class Repair(NamedTuple):
    """A repair that loses no data."""

    what: str
    carry_out: Callable[[sqlite3.Connection], None]


def repair(path: Path, now: datetime, ask: Ask, say: Say) -> bool:
    """Copy the data directory `path`, then make the repairs that `ask` agrees to. Returns whether the data is sound.

    Raises StoreError if a daemon is using the directory, or if it cannot be read, copied or written.
    """
    with closing(Directory.acquire(path, existing=True)), reporting(f"cannot repair {path}"):
        found = inspect_locked(path)
        if found.sound:
            say("sound: there is nothing to repair")
            return True
        for fault in found.faults:
            say(fault)
        stamp = f"{now:%Y%m%dT%H%M%SZ}"
        say(f"a copy of the unrepaired data is in {_keep(path.absolute(), stamp)}")
        found, was_declined = _mend(path, found, ask, say)
        if found.sound:
            say("sound: the daemon can be started")
            return True
        saved = _salvage(path.absolute(), found, stamp)
        why = "as repairs were declined" if was_declined else "which cannot be repaired without guessing"
        say(f"{count_text(len(found.faults), 'fault remains', 'faults remain')}, {why}")
        say(f"all readable data, with {count_text(len(found.stored.leases), 'lease')}, was saved to {saved}")
        if was_declined:
            say("to make these repairs, repeat the command with --yes")
            return False
        if lasting := _lasting(found):
            say(
                f'it has {count_text(len(lasting), "lease")} of users, machines and devices under "lasting": if'
                " there is no other host, apply your plan without `standby`, and claim each lease before anything"
                " gets an address"
            )
        say(
            f"to continue: move {path} away, start the daemon again, which makes it a new peer, and do what"
            f" `ringipam status` says about {found.stored.meta.get('peer', 'the old one')}. {IF_ALONE}"
        )
        return False


def _keep(path: Path, stamp: str) -> Path:
    """Copy the data as it was found. The copy is on disk when this returns."""
    kept = path.with_name(f"{path.name}.before-repair-{stamp}")
    kept.mkdir(mode=0o700)  # fails if it exists
    for name in (DATABASE, LOG, MARKER):
        if (path / name).exists():
            replace_file(kept / name, (path / name).read_bytes())
    sync_directory(kept.parent)
    return kept


def _salvage(path: Path, found: Inspection, stamp: str) -> Path:
    """Save all readable leases as JSON, next to the data directory."""
    saved = path.with_name(f"{path.name}.salvaged-{stamp}.json")
    stored = found.stored
    data = {
        "peer": stored.meta.get(keys.PEER.name),
        "ranges": list(map(str, stored.cidrs)),
        "faults": found.faults,
        "leases": [lease.as_json() for _, lease in sorted(stored.leases.items())],
        "lasting": [lease.as_json() for lease in _lasting(found)],
    }
    replace_file(saved, json.dumps(data, indent=2, ensure_ascii=False).encode())
    return saved


def _lasting(found: Inspection) -> list[Lease]:
    """The leases that all hosts know, apart from those of groups, which follow from the plan."""
    changes = (change for _, change in sorted(found.stored.register.items()))
    return [as_claimed(change.lease) for change in changes if change.held and change.lease.class_ != GROUP]


# ── repairs ───────────────────────────────────────────────────────────────────────────────────────


def _mend(path: Path, found: Inspection, ask: Ask, say: Say) -> tuple[Inspection, bool]:
    """Return what is left after the repairs, and whether one was declined."""
    refused: set[str] = set()
    was_declined = False
    for _ in range(ROUNDS_MAX):
        mend = next((mend for mend in _mends(found) if mend.what not in refused), None)
        if mend is None:
            break
        refused.add(mend.what)  # so it is not repeated if it does not help
        if not ask(mend.what):
            was_declined = True
            continue
        try:
            with opened(path / DATABASE, "rw") as db:
                mend.carry_out(db)
                pragma(db, "wal_checkpoint(TRUNCATE)")
        except ERRORS as error:
            say(f"the repair failed: {error}")
        found = inspect_locked(path)
    return found, was_declined


def _mends(found: Inspection) -> Iterator[Repair]:
    if found.unusable:
        return
    if found.pages and not found.rows:
        yield Repair("all rows are intact, but the file is damaged: rewrite it", _write_anew)
    if any(fault.table == "history" for fault in found.rows) and not found.pages:
        numbers = [fault.row for fault in found.rows if fault.table == "history" and isinstance(fault.row, int)]
        what = (
            f"drop {count_text(len(numbers), 'damaged entry', 'damaged entries')} of the audit log, which ringipam"
            " itself does not need"
        )
        yield Repair(what, partial(_drop_lines, numbers))
    if not found.pages:
        for table in TABLES:
            # A wrong checksum could also mean that a row is outdated, or that a row is missing.
            if [fault.miscounted for fault in found.rows if fault.table == table] == [True]:
                what = f"all rows of {table} are intact, but their count is wrong: correct it"
                yield Repair(what, partial(schema.recompute_sum, table=table))
    for breach in found.breaches:
        if breach.mend:
            yield Repair(f"repair this: {breach.what}", partial(_commit, breach.mend))


def _drop_lines(numbers: list[int], db: sqlite3.Connection) -> None:
    db.execute("BEGIN IMMEDIATE")
    db.executemany("DELETE FROM history WHERE number = ?", [(number,) for number in numbers])
    schema.recompute_sum(db, "history")
    db.execute("COMMIT")


def _commit(changes: tuple[Change, ...], db: sqlite3.Connection) -> None:
    db.execute("BEGIN IMMEDIATE")
    write(db, changes)
    db.execute("COMMIT")


def _write_anew(db: sqlite3.Connection) -> None:
    """Replace the database by a new one with the same rows, in one transaction."""
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as new:
        schema.migrate(new)
        if schema.version(db) == schema.AFTER_PROMISE:
            schema.note_promise(new)
        for table in (*TABLES, "history"):
            for row in db.execute(f"SELECT * FROM {table}"):
                new.execute(f"INSERT INTO {table} VALUES ({', '.join('?' * len(row))})", row)
        new.backup(db)
