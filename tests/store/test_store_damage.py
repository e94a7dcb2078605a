"""A database that is not as ringipam left it is refused and not changed. The error says what to do, in one line."""

import re
import shutil
import sqlite3
from contextlib import suppress
from pathlib import Path

import pytest
from support.damaged_stores import (
    DEFINITIONS,
    ME,
    directory,
    fill,
    forge,
    loaded,
    spoil,
)

from ringipam.core.durable import (
    PutAnswered,
    PutMeta,
    PutTokens,
    Stored,
)
from ringipam.core.wire.claims import NOBODY, Claim
from ringipam.errors import StoreError
from ringipam.node.store import schema
from ringipam.node.store.store import Store
from ringipam.node.store.tables import TABLES

pytestmark = pytest.mark.long


__all__ = ["directory"]  # the fixture


def files(directory: Path) -> dict[str, bytes]:
    """Return the contents of the files that must not be changed."""
    kept = (directory / "ringipam.db", directory / "ringipam.db-wal")
    return {path.name: path.read_bytes() for path in kept if path.exists() and path.stat().st_size}


def refusal(directory: Path) -> str:
    """Return why the directory is refused. Checks that its files stay unchanged and that its lock is released."""
    before = files(directory)
    with pytest.raises(StoreError) as caught:
        loaded(directory)
    with pytest.raises(StoreError):
        loaded(directory)
    assert files(directory) == before
    assert "\n" not in caught.value.message
    return caught.value.message


# ── missing files ─────────────────────────────────────────────────────────────────────────────────


def test_a_database_that_has_vanished_is_not_begun_anew(directory: Path) -> None:
    (directory / "ringipam.db").unlink()

    assert "is missing" in refusal(directory)
    assert not (directory / "ringipam.db").exists()


def test_a_database_that_was_emptied_is_not_begun_anew(directory: Path) -> None:
    (directory / "ringipam.db").write_bytes(b"")

    assert f"move {directory} away" in refusal(directory)
    assert "If there is no other host, claim all addresses" in refusal(directory)


def test_a_copy_of_a_database_in_use_without_its_log_is_not_begun_anew(tmp_path: Path) -> None:
    """Everything that was committed may still be in the log."""
    store = Store.open(tmp_path / "running")
    store.commit([PutMeta("peer", "host1.3f9a")])
    copied = tmp_path / "copied"
    copied.mkdir()
    for name in ("initialised", "ringipam.db"):
        shutil.copyfile(tmp_path / "running" / name, copied / name)
    store.close()

    assert "it is empty, but was in use before" in refusal(copied)


def test_a_host_that_ended_before_its_directory_was_marked_is_not_begun_anew_either(tmp_path: Path) -> None:
    store = Store.open(tmp_path)
    store.commit([PutMeta("peer", "host1.3f9a")])
    store.close()
    (tmp_path / "initialised").unlink()
    Store.open(tmp_path).close()

    (tmp_path / "ringipam.db").unlink()

    assert "is missing" in refusal(tmp_path)


@pytest.mark.parametrize("database", [None, b""])
def test_a_log_without_its_database_is_kept(tmp_path: Path, database: bytes | None) -> None:
    """SQLite deletes the log of an empty database when it opens it."""
    (tmp_path / "ringipam.db-wal").write_bytes(b"x" * 5000)
    if database is not None:
        (tmp_path / "ringipam.db").write_bytes(database)

    refusal(tmp_path)

    assert (tmp_path / "ringipam.db-wal").read_bytes() == b"x" * 5000


def test_a_first_start_that_was_interrupted_is_taken_up(tmp_path: Path) -> None:
    """A directory whose first start was interrupted can be used."""
    empty, blank, unmarked = tmp_path / "empty", tmp_path / "blank", tmp_path / "unmarked"
    empty.mkdir()
    (empty / "ringipam.db").touch()
    blank.mkdir()
    spoil(blank, "PRAGMA journal_mode = WAL")
    Store.open(unmarked).close()

    for one in (empty, blank, unmarked):
        assert loaded(one) == Stored()
        store = Store.open(one)
        store.commit([PutMeta("peer", "host1.3f9a")])
        store.close()
        assert (one / "initialised").exists(), "from now on it must not be empty"


# ── other programs and versions ───────────────────────────────────────────────────────────────────


@pytest.mark.parametrize("marked", [True, False])
def test_a_file_that_is_no_database_is_refused(directory: Path, marked: bool) -> None:
    (directory / "ringipam.db").write_bytes(b"These are somebody's notes. " * 400)
    if not marked:
        (directory / "initialised").unlink()

    assert "is damaged" in refusal(directory)


@pytest.mark.parametrize("statement", ["CREATE TABLE notes (text)", "PRAGMA user_version = 1"])
def test_a_database_of_another_program_is_refused(tmp_path: Path, statement: str) -> None:
    spoil(tmp_path, statement)

    assert "not a ringipam database" in refusal(tmp_path)


def test_a_newer_schema_is_refused(directory: Path) -> None:
    spoil(directory, f"PRAGMA user_version = {schema.newest() + 1}")

    assert "newer ringipam" in refusal(directory)


def test_an_older_schema_is_brought_up_to_date(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    before = loaded(directory)
    monkeypatch.setattr(schema, "MIGRATIONS", (*schema.MIGRATIONS, ("CREATE TABLE promises (x TEXT) STRICT",)))
    # The cache would keep this table for later tests.
    monkeypatch.setattr(schema, "_expected", schema._expected.__wrapped__)
    monkeypatch.setattr(schema, "VERSION", schema.VERSION + 1)

    assert loaded(directory) == before
    assert loaded(directory) == before
    spoil(directory, "INSERT INTO promises VALUES ('kept')")


# ── damaged contents ──────────────────────────────────────────────────────────────────────────────

BAD_ROWS = {
    "a token that is no address": ("tokens", "UPDATE tokens SET first = 'ten' WHERE first = '10.32.0.16'"),
    "no token at the first address": ("tokens", "DELETE FROM tokens WHERE first = '::'"),
    "no tokens": ("tokens", "DELETE FROM tokens"),
    "a claim of a negative version": ("tokens", "UPDATE tokens SET version = -1 WHERE first = '10.32.0.16'"),
    "a claim without an owner": ("tokens", "UPDATE tokens SET owner = '' WHERE first = '10.32.0.16'"),
    "a range that is no address": ("ranges", "UPDATE ranges SET first = 'ten' WHERE first = '10.32.0.0'"),
    "a range with bits after the prefix": ("ranges", "UPDATE ranges SET prefix_len = 8 WHERE first = '10.32.0.0'"),
    "a range of an impossible prefix": ("ranges", "UPDATE ranges SET prefix_len = 33 WHERE first = '10.32.0.0'"),
    "a range too small for an address": ("ranges", "UPDATE ranges SET prefix_len = 31 WHERE first = '10.32.0.0'"),
    "a lease without an address": ("leases", "UPDATE leases SET address = '' WHERE lease = 'L00007'"),
    "a lease of an impossible prefix": ("leases", "UPDATE leases SET prefix_len = 33 WHERE lease = 'L00007'"),
    "a lease of a subnet with host bits": ("leases", "UPDATE leases SET subnet = '10.0.0.1/8' WHERE lease = 'L00007'"),
    "a lease without an id": ("leases", "UPDATE leases SET id = '' WHERE lease = 'L00007'"),
    "a lease of no time": ("leases", "UPDATE leases SET since = 'today' WHERE lease = 'L00007'"),
    "a lease of local time": ("leases", "UPDATE leases SET since = '2026-11-21T09:00:00' WHERE lease = 'L00007'"),
    "labels that are a list": ("leases", "UPDATE leases SET labels = '[]' WHERE lease = 'L00007'"),
    "labels that are no JSON": ("leases", "UPDATE leases SET labels = '{' WHERE lease = 'L00007'"),
    "half a Paxos value": ("paxos", "UPDATE paxos SET cluster = NULL"),
    "Paxos members that are numbers": ("paxos", "UPDATE paxos SET members = '[1]'"),
    "Paxos ranges that are none": ("paxos", """UPDATE paxos SET ranges = '["ten"]'"""),
    "a rest neither strict nor not": ("quarantine", "UPDATE quarantine SET strict = 2"),
    "a rest that ends before it begins": ("quarantine", "UPDATE quarantine SET last = '10.0.0.0'"),
    "a standing that is none": ("peers", "UPDATE peers SET standing = 'gone'"),
    "a round neither done nor not": ("rounds", "UPDATE rounds SET done = 2"),
    "a round that took no ranges": ("rounds", "UPDATE rounds SET taken = '[[1]]'"),
    "a suspension that ends before it begins": ("suspended", "UPDATE suspended SET last = '10.0.0.0'"),
    "a lasting lease of another address": ("register", "UPDATE register SET address = '10.9.9.9'"),
    "a lasting lease without a holder": ("register", "UPDATE register SET lease = '{}'"),
    "a conflict of no peers": ("conflicts", "UPDATE conflicts SET peers = 'host1'"),
}


@pytest.mark.parametrize(("table", "statement"), BAD_ROWS.values(), ids=BAD_ROWS.keys())
def test_a_row_that_ringipam_never_wrote_is_named(directory: Path, table: str, statement: str) -> None:
    forge(directory, table, statement)

    message = refusal(directory)

    assert f"table {table}" in message or "table tokens: there is no token at the first address" in message
    assert "is damaged" in message
    assert "checksum" not in message


CHANGED_VALUES = {
    "meta": "UPDATE meta SET value = 'host1.3f9b' WHERE key = 'peer'",
    "ranges": "UPDATE ranges SET prefix_len = 16 WHERE first = '10.32.0.0'",
    "tokens": "UPDATE tokens SET owner = 'host2.77c1' WHERE first = '10.32.0.16'",
    "leases": "UPDATE leases SET address = '10.32.0.9' WHERE lease = 'L00007'",
    "peers": "UPDATE peers SET standing = 'left'",
    "paxos": "UPDATE paxos SET promised_round = 4",
    "answered": "UPDATE answered SET number = 5",
    "quarantine": "UPDATE quarantine SET until_ms = 0",
    "conflicts": "UPDATE conflicts SET since_ms = 0",
    "boots": "UPDATE boots SET first = 2",
    "published": "UPDATE published SET head = 2",
    "positions": "UPDATE positions SET number = 2",
    "pledges": "UPDATE pledges SET epoch = 2",
    "rounds": "UPDATE rounds SET done = 0",
    "suspended": "UPDATE suspended SET last = '10.32.0.40'",
    "replicas": "UPDATE replicas SET number = 3",
    "awaited": "UPDATE awaited SET epoch = 2",
    "register": "UPDATE register SET held = 0",
    "documents": "UPDATE documents SET versions = '[]'",
    "copies": "UPDATE copies SET id = 'c9' WHERE lease = 'L00007'",
}


@pytest.mark.parametrize(("table", "statement"), CHANGED_VALUES.items(), ids=CHANGED_VALUES.keys())
def test_a_value_that_still_reads_well_but_is_not_what_was_written_is_noticed(
    directory: Path, table: str, statement: str
) -> None:
    spoil(directory, statement)

    message = refusal(directory)

    assert f"table {table}, row" in message
    assert "checksum does not match" in message


@pytest.mark.parametrize("table", [*CHANGED_VALUES])
def test_a_row_that_was_lost_is_noticed(directory: Path, table: str) -> None:
    spoil(directory, f"DROP TRIGGER {table}_row_gone")
    spoil(directory, f"DELETE FROM {table} WHERE sum = (SELECT min(sum) FROM {table})")
    spoil(directory, DEFINITIONS[f"{table}_row_gone"])

    assert re.search(rf"table {table}: it has \d+ of \d+ rows?, according to its checksum", refusal(directory))


def test_every_table_of_the_state_is_watched() -> None:
    assert CHANGED_VALUES.keys() == TABLES.keys()


def test_definitions_that_were_changed_are_refused(directory: Path) -> None:
    spoil(directory, "DROP TRIGGER leases_row_gone")

    assert "the definition of leases_row_gone has changed" in refusal(directory)


def test_a_table_somebody_made_for_himself_does_no_harm(directory: Path) -> None:
    spoil(directory, "CREATE TABLE notes (text TEXT)")

    assert len(loaded(directory).leases) == 200


def test_two_spellings_of_one_address_are_refused(tmp_path: Path) -> None:
    claim = Claim(0, 1, ME, ME)
    store = Store.open(tmp_path)
    store.commit([PutTokens((), ((0, NOBODY), (1, claim)))])
    store.close()
    forge(
        tmp_path,
        "tokens",
        "INSERT INTO tokens SELECT '0:0::1', epoch, version, owner, writer, 0 FROM tokens WHERE first = '::1'",
    )

    with pytest.raises(StoreError, match="it is a duplicate"):
        Store.open(tmp_path)


def test_text_that_is_no_text_is_refused(directory: Path) -> None:
    spoil(directory, "UPDATE peers SET address = CAST(x'ff41' AS TEXT)")

    assert "is damaged" in refusal(directory)


@pytest.mark.parametrize("size", [1, 15, 16, 99, 100, 511, 512, 4095, 4096, 4097, 8192, 20480, -4096, -1])
def test_a_truncated_database_is_refused(directory: Path, size: int) -> None:
    whole = (directory / "ringipam.db").read_bytes()
    (directory / "ringipam.db").write_bytes(whole[:size])

    refusal(directory)


def running(tmp_path: Path) -> Path:
    """Return the files that a power cut would leave of a running node. Most of what it wrote is in the log."""
    store = Store.open(tmp_path / "running")
    fill(store)
    shutil.copytree(tmp_path / "running", tmp_path / "cut", ignore=shutil.ignore_patterns("*-shm"))
    store.close()
    return tmp_path / "cut"


def test_the_log_of_a_node_that_was_cut_off_is_read(tmp_path: Path) -> None:
    directory = running(tmp_path)

    assert loaded(directory) == loaded(tmp_path / "running")


@pytest.mark.parametrize("keep", [-4096, 8192, 100])
def test_a_damaged_database_with_a_log_is_left_as_it_is(tmp_path: Path, keep: int) -> None:
    """A connection that may write would checkpoint the log into the damaged file when it is closed."""
    store = Store.open(tmp_path / "running")
    fill(store)
    store.reopen()  # checkpoints the log, which then contains only what follows
    store.commit([PutAnswered("host2.77c1", 5)])
    shutil.copytree(tmp_path / "running", tmp_path / "cut", ignore=shutil.ignore_patterns("*-shm"))
    store.close()
    database = tmp_path / "cut" / "ringipam.db"
    database.write_bytes(database.read_bytes()[:keep])

    refusal(tmp_path / "cut")

    assert files(tmp_path / "cut").keys() == {"ringipam.db", "ringipam.db-wal"}


def test_a_torn_log_gives_what_was_committed_before_it_or_a_refusal(tmp_path: Path) -> None:
    directory = running(tmp_path)
    log = (directory / "ringipam.db-wal").read_bytes()
    database = (directory / "ringipam.db").read_bytes()
    leases = []
    for size in range(0, len(log), 5_000):
        (directory / "ringipam.db").write_bytes(database)
        (directory / "ringipam.db-wal").write_bytes(log[:size])
        with suppress(StoreError):  # the log may end before the ring was formed
            leases.append(len(loaded(directory).leases))

    assert set(leases) == {0, 200}


def test_addresses_and_times_are_text_for_the_shell(directory: Path) -> None:
    db = sqlite3.connect(directory / "ringipam.db")
    row = db.execute("SELECT id, address, subnet, since, labels FROM leases WHERE lease = 'L00000'").fetchone()
    rest = db.execute("SELECT first, last FROM quarantine").fetchone()
    db.close()

    assert row == ("c0", "10.32.0.1", "10.32.0.0/12", "2026-11-21T09:00:00Z", '{"a": "b"}')
    assert rest == ("10.32.3.232", "10.32.3.234")
