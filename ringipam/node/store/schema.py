"""The database schema: the SQL definitions of all tables, and migrations from older versions.

The tables can also be read with the sqlite3 shell. Addresses are text, ranges are given by their first and last
address, `since` of a lease is RFC 3339, columns that end in `_ms` are milliseconds since 1970, and lists and labels are
JSON.

Every row ends with its checksum, `sum`. The table `sums` holds the number of rows of each table and the XOR of their
checksums, so that a missing row is detected. Triggers update it within each transaction.
"""

import sqlite3
from contextlib import closing
from functools import cache, reduce
from itertools import chain
from operator import xor

from ringipam.errors import StoreError
from ringipam.node.store.connection import pragma

SQLITE_MIN = (3, 37, 0)
"""The first version with STRICT tables."""

APPLICATION_ID = 0x5249504D
"""“RIPM” in the header of the database, which `file` and other programs can show."""
EARLIER_IDS = (0x52495034, 0x52495036)
"""“RIP4” and “RIP6”: release 0.1 had one database for each address family (node/store/earlier.py)."""
KEPT_ID = 0x5249504B
"""“RIPK”: a database as it was before a migration. No release opens it, as its addresses may belong to others now."""

_XOR = "(total | {0}.sum) - (total & {0}.sum)"
"""SQLite has no XOR operator."""


def _new(table: str, columns: str, options: str = "STRICT, WITHOUT ROWID") -> tuple[str, ...]:
    return (
        f"CREATE TABLE {table} ({columns}) {options}",
        f"INSERT INTO sums VALUES ('{table}', 0, 0)",
        f"""CREATE TRIGGER {table}_row_added AFTER INSERT ON {table} BEGIN
            UPDATE sums SET rows = rows + 1, total = {_XOR.format("NEW")} WHERE name = '{table}'; END""",
        f"""CREATE TRIGGER {table}_row_gone AFTER DELETE ON {table} BEGIN
            UPDATE sums SET rows = rows - 1, total = {_XOR.format("OLD")} WHERE name = '{table}'; END""",
    )


# Tables with small rows that are found by primary key only have no ROWID. A commit then writes one page, not two.
MIGRATIONS: tuple[tuple[str, ...], ...] = (
    (
        """CREATE TABLE sums (name TEXT PRIMARY KEY, rows INTEGER NOT NULL, total INTEGER NOT NULL)
            STRICT, WITHOUT ROWID""",
        *_new("meta", "key TEXT PRIMARY KEY, value TEXT NOT NULL, sum INTEGER NOT NULL"),
        *_new("ranges", "first TEXT PRIMARY KEY, prefix_len INTEGER NOT NULL, sum INTEGER NOT NULL"),
        *_new(
            "tokens",
            """first TEXT PRIMARY KEY, epoch INTEGER NOT NULL, version INTEGER NOT NULL, owner TEXT NOT NULL,
            writer TEXT NOT NULL, sum INTEGER NOT NULL""",
        ),
        *_new(
            "leases",
            """lease TEXT PRIMARY KEY, id TEXT NOT NULL, address TEXT NOT NULL, prefix_len INTEGER NOT NULL,
            subnet TEXT NOT NULL, class TEXT NOT NULL, host TEXT NOT NULL, since TEXT NOT NULL, labels TEXT NOT NULL,
            sum INTEGER NOT NULL""",
        ),
        *_new("peers", "peer TEXT PRIMARY KEY, address TEXT NOT NULL, standing TEXT NOT NULL, sum INTEGER NOT NULL"),
        *_new(
            "paxos",
            """the_only INTEGER PRIMARY KEY CHECK (the_only = 1), promised_round INTEGER NOT NULL,
            promised_proposer TEXT NOT NULL, accepted_round INTEGER, accepted_proposer TEXT, cluster TEXT,
            members TEXT, ranges TEXT, sum INTEGER NOT NULL""",
            options="STRICT",
        ),
        *_new("answered", "asker TEXT PRIMARY KEY, number INTEGER NOT NULL, sum INTEGER NOT NULL"),
        *_new(
            "quarantine",
            """first TEXT PRIMARY KEY, last TEXT NOT NULL, until_ms INTEGER NOT NULL, strict INTEGER NOT NULL,
            sum INTEGER NOT NULL""",
        ),
        *_new(
            "conflicts",
            """first TEXT NOT NULL, last TEXT NOT NULL, peers TEXT NOT NULL, since_ms INTEGER NOT NULL,
            source TEXT NOT NULL, sum INTEGER NOT NULL, PRIMARY KEY (first, last)""",
        ),
        *_new("boots", "nonce TEXT PRIMARY KEY, first INTEGER NOT NULL, sum INTEGER NOT NULL"),
        *_new("published", "number INTEGER PRIMARY KEY, head INTEGER NOT NULL, sum INTEGER NOT NULL", options="STRICT"),
        *_new(
            "positions",
            """peer TEXT PRIMARY KEY, nonce TEXT NOT NULL, number INTEGER NOT NULL, head INTEGER NOT NULL,
            sum INTEGER NOT NULL""",
        ),
        *_new(
            "pledges",
            "coordinator TEXT PRIMARY KEY, epoch INTEGER NOT NULL, targets TEXT NOT NULL, sum INTEGER NOT NULL",
        ),
        *_new(
            "rounds",
            """epoch INTEGER PRIMARY KEY, targets TEXT NOT NULL, done INTEGER NOT NULL, taken TEXT NOT NULL,
            sum INTEGER NOT NULL""",
            options="STRICT",
        ),
        *_new("suspended", "first TEXT PRIMARY KEY, last TEXT NOT NULL, sum INTEGER NOT NULL"),
        *_new(
            "history",
            """number INTEGER PRIMARY KEY, at_ms INTEGER NOT NULL, first TEXT NOT NULL, last TEXT NOT NULL,
            was TEXT NOT NULL, epoch INTEGER NOT NULL, version INTEGER NOT NULL, owner TEXT NOT NULL,
            writer TEXT NOT NULL, source TEXT NOT NULL, sum INTEGER NOT NULL""",
            options="STRICT",
        ),
    ),
    (
        *_new(
            "replicas",
            """peer TEXT PRIMARY KEY, number INTEGER NOT NULL, of_commit INTEGER NOT NULL, machine TEXT NOT NULL,
            current_ms INTEGER NOT NULL, sum INTEGER NOT NULL""",
        ),
        *_new(
            "copies",
            """peer TEXT NOT NULL, lease TEXT NOT NULL, id TEXT NOT NULL, address TEXT NOT NULL,
            prefix_len INTEGER NOT NULL, subnet TEXT NOT NULL, class TEXT NOT NULL, host TEXT NOT NULL,
            since TEXT NOT NULL, labels TEXT NOT NULL, sum INTEGER NOT NULL, PRIMARY KEY (peer, lease)""",
        ),
        *_new(
            "register",
            """address TEXT PRIMARY KEY, epoch INTEGER NOT NULL, version INTEGER NOT NULL, owner TEXT NOT NULL,
            writer TEXT NOT NULL, number INTEGER NOT NULL, lease TEXT NOT NULL, held INTEGER NOT NULL,
            sum INTEGER NOT NULL""",
        ),
        *_new(
            "awaited",
            "coordinator TEXT PRIMARY KEY, epoch INTEGER NOT NULL, targets TEXT NOT NULL, sum INTEGER NOT NULL",
        ),
        *_new("documents", "name TEXT PRIMARY KEY, versions TEXT NOT NULL, sum INTEGER NOT NULL"),
    ),
)
"""`MIGRATIONS[n]` upgrades version n to version n + 1. Only append to this list."""

VERSION = len(MIGRATIONS)
"""The version to which a start migrates."""
AFTER_PROMISE = 3
"""The version from a host's first promise on (core/documents/floor.py). It has the tables of version 2.

Releases before 0.7 refuse such a database: they would break the promise, and read only a part of a large plan.
A further migration needs an empty one before it, for this version.
"""


def newest() -> int:
    """Return the newest version that this release can use."""
    return max(VERSION, AFTER_PROMISE)


def is_current(db: sqlite3.Connection) -> bool:
    """Whether the database can be used without a migration."""
    return VERSION <= version(db) <= newest()


def note_promise(db: sqlite3.Connection) -> None:
    """Raise the version for a promise, within the open transaction."""
    if version(db) < AFTER_PROMISE:
        pragma(db, f"user_version = {AFTER_PROMISE}")


def check(db: sqlite3.Connection, *, new: bool) -> None:
    """Raise StoreError if `migrate` cannot use this database. With `new`, it may be empty. Changes nothing."""
    found = version(db)
    if new and not (found or _application(db) or db.execute("SELECT 1 FROM sqlite_schema").fetchone()):
        return
    refuse_kept(db)
    if not is_ours(db) or found < 1:
        raise StoreError("it is not a ringipam database")
    if found > newest():
        raise StoreError(
            f"a newer ringipam wrote it (schema {found}; this one supports up to {newest()}): install the newer one"
        )


def refuse_kept(db: sqlite3.Connection) -> None:
    """Raise StoreError if the database is the copy that a migration left behind."""
    if _application(db) == KEPT_ID:
        raise StoreError("it is a copy from before an upgrade, and its addresses may belong to other hosts now")


def is_earlier(db: sqlite3.Connection) -> bool:
    """Whether release 0.1 wrote the database."""
    return _application(db) in EARLIER_IDS


def changed_definitions(db: sqlite3.Connection) -> str:
    """Return which table definitions differ from those that `migrate` creates; "" if none does."""
    found = _definitions(db)
    wrong = [name for name, sql in _expected(version(db)).items() if found.get(name) != sql]
    return f"the definition of {', '.join(wrong)} has changed" if wrong else ""


def version(db: sqlite3.Connection) -> int:
    """Return the schema version; 0 if there are no tables."""
    return int(pragma(db, "user_version"))


def is_ours(db: sqlite3.Connection) -> bool:
    return _application(db) == APPLICATION_ID


def migrate(db: sqlite3.Connection) -> None:
    """Upgrade a checked or empty database to `VERSION`, in one transaction."""
    if version(db) < VERSION:
        db.execute("BEGIN IMMEDIATE")
        upgrade(db, version(db), VERSION)
        db.execute("COMMIT")


def upgrade(db: sqlite3.Connection, found: int, wanted: int) -> None:
    """Upgrade tables of version `found`, or create them if that is 0, within the open transaction."""
    for statement in chain(*MIGRATIONS[found:wanted]):
        db.execute(statement)
    pragma(db, f"application_id = {APPLICATION_ID}")
    pragma(db, f"user_version = {wanted}")


def recompute_sum(db: sqlite3.Connection, table: str) -> None:
    """Recompute the entry of `table` in `sums`."""
    found = [row[0] for row in db.execute(f"SELECT sum FROM {table}")]
    db.execute("INSERT OR REPLACE INTO sums VALUES (?, ?, ?)", (table, len(found), reduce(xor, found, 0)))


@cache
def _expected(version: int) -> dict[str, str]:
    """Return the definitions in a database of this version."""
    with closing(sqlite3.connect(":memory:")) as db:
        upgrade(db, 0, version)
        return _definitions(db)


def _definitions(db: sqlite3.Connection) -> dict[str, str]:
    """Return the SQL of all tables and triggers, by name."""
    return dict(db.execute("SELECT name, sql FROM sqlite_schema WHERE sql IS NOT NULL"))


def _application(db: sqlite3.Connection) -> object:
    return pragma(db, "application_id")
