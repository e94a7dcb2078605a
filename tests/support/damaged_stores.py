"""Fills a database, and damages it."""

import sqlite3
from datetime import UTC, datetime
from ipaddress import IPv4Network
from pathlib import Path

import pytest

from ringipam.core.durable import (
    Change,
    Conflict,
    Pledge,
    PutAcceptor,
    PutAnswered,
    PutAwaited,
    PutBoot,
    PutConflict,
    PutDocument,
    PutLease,
    PutMember,
    PutMeta,
    PutPledge,
    PutPosition,
    PutPublished,
    PutRange,
    PutRegistration,
    PutReplica,
    PutRound,
    PutTokens,
    Record,
    Recorded,
    Replica,
    Round,
    Stored,
    Suspensions,
)
from ringipam.core.ring.quarantine import Resting, Rows
from ringipam.core.wire.claims import NOBODY, Claim
from ringipam.core.wire.election import Ballot, FirstRing
from ringipam.core.wire.gossip import DocumentVersion
from ringipam.core.wire.leases import Registration
from ringipam.core.wire.links import Position
from ringipam.model.address import Range, parse_cidr
from ringipam.model.lease import Lease
from ringipam.node.store import schema
from ringipam.node.store.connection import prepare_to_write
from ringipam.node.store.store import Store
from ringipam.node.store.tables import TABLES, row_sum

SUBNET = IPv4Network("10.32.0.0/12")
RANGE = parse_cidr(str(SUBNET))
START = RANGE.start
ME = "host1.3f9a"


def lease(number: int) -> Lease:
    since = datetime(2026, 11, 21, 9, tzinfo=UTC)
    return Lease(f"L{number:05}", f"c{number}", SUBNET[number + 1], 12, SUBNET, "container", "host1", since, {"a": "b"})


CLAIM = Claim(0, 1, ME, ME)
COMMITS: tuple[tuple[Change, ...], ...] = (
    (PutMeta("peer", ME), PutMeta("commit", "5")),
    (
        *(PutMeta("cluster", "6f1c"), PutRange(RANGE), PutRange(parse_cidr("fd00::/64"))),
        PutTokens((), ((0, NOBODY), *((START + 16 * i, Claim(0, i % 2, ME, ME)) for i in range(100)))),
    ),
    tuple(PutLease(lease(i)) for i in range(200)),
    (PutMember("host2.77c1", "host2:6783"), PutAnswered("host2.77c1", 4)),
    (PutAcceptor(Ballot(3, ME), Ballot(2, ME), FirstRing("6f1c", (ME,), (RANGE,))),),
    (Rows((), (Resting(START + 1000, START + 1003, 1_800_000_000_000),)),),
    (PutConflict(Conflict(START, START + 5, (ME,), 1_800_000_000_000, "host2.77c1")),),
    (PutBoot("n1", 1), PutPublished(1, 99), PutPosition("host2.77c1", Position("n7", 12, 77))),
    (PutAwaited("host2.77c1", Pledge(7, ("host3.aaaa",))),),
    (PutRegistration(Registration(lease(1).at, Claim(0, 1, "host1.3f9a", "host1.3f9a"), 1, lease(1), True)),),
    (PutDocument("pool/pods", (DocumentVersion("pool/pods", 1, ME, "{}"),)),),
    (PutPledge("host2.77c1", Pledge(7, ("host3.aaaa",))),),
    (PutRound(6, Round(("host4.bbbb",), True, (Range(START, START + 8),))),),
    (Record(tuple(Recorded(1_800_000_000_000 + i, START, START + 16, "", CLAIM, ME) for i in range(20))),),
    (Suspensions((), (Range(START + 32, START + 48),)),),
    (PutReplica("host2.77c1", Replica(1, 2, "boot", 1_800_000_000_000), tuple(map(lease, range(20))), ()),),
)
"""Changes of every kind, on several pages."""


def fill(store: Store) -> None:
    for changes in COMMITS:
        store.commit(changes)


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    """The data directory of a node that has stopped."""
    store = Store.open(tmp_path / "data")
    fill(store)
    store.close()
    return tmp_path / "data"


def loaded(directory: Path) -> Stored:
    store = Store.open(directory)
    try:
        return store.load()
    finally:
        store.close()


def spoil(directory: Path, statement: str, *values: object) -> None:
    db = sqlite3.connect(directory / "ringipam.db", isolation_level=None)
    db.execute(statement, values)
    db.close()


def forge(directory: Path, table: str, statement: str) -> None:
    """Change rows like `spoil`, but also update their checksums and sums."""
    db = sqlite3.connect(directory / "ringipam.db", isolation_level=None)
    prepare_to_write(db)
    db.create_function("row_sum", -1, lambda name, *values: row_sum(name, values))
    db.execute(statement)
    columns = ", ".join(row[1] for row in db.execute(f"PRAGMA table_info({table})") if row[1] != "sum")
    db.execute(f"UPDATE {table} SET sum = row_sum('{table}', {columns})")
    schema.recompute_sum(db, table)
    db.close()


DEFINITIONS = {
    f"{table}_row_gone": statement
    for table in TABLES
    for migration in schema.MIGRATIONS
    for statement in migration
    if statement.startswith(f"CREATE TRIGGER {table}_row_gone")
}
"""The triggers as the last migration defined them."""
