"""A host's first promise raises the schema of its database, in the same commit."""

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from support.damaged_stores import ME, directory, loaded

from ringipam.core import keys
from ringipam.core.durable import PutDocument, PutMeta
from ringipam.core.wire.gossip import DocumentVersion
from ringipam.errors import StoreError
from ringipam.node.store import schema
from ringipam.node.store.inspection import inspect
from ringipam.node.store.repair import _write_anew
from ringipam.node.store.store import Store

__all__ = ["directory"]

PROMISE = PutMeta(keys.PROMISED_FLOOR.name, "7")


def version(directory: Path) -> int:
    with closing(sqlite3.connect(directory / "ringipam.db")) as db:
        return schema.version(db)


def test_only_a_promise_that_is_stored_raises_the_schema(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail() -> None:
        raise OSError("the disk has gone")

    with closing(Store.open(directory)) as store:
        monkeypatch.setattr(store, "verify_files", fail)
        with pytest.raises(StoreError):
            store.commit([PROMISE])
    assert version(directory) == schema.VERSION

    with closing(Store.open(directory)) as store:
        store.commit([PROMISE])
    assert version(directory) == schema.AFTER_PROMISE
    assert keys.PROMISED_FLOOR.read(loaded(directory).meta) == 7


def test_a_repair_keeps_the_schema(directory: Path) -> None:
    with closing(Store.open(directory)) as store:
        store.commit([PROMISE])

    with closing(sqlite3.connect(directory / "ringipam.db", isolation_level=None)) as db:
        _write_anew(db)

    assert version(directory) == schema.AFTER_PROMISE
    assert not inspect(directory).unusable


def test_a_forgotten_document_leaves_the_database(directory: Path) -> None:
    with closing(Store.open(directory)) as store:
        store.commit([PutDocument("pool/red", (DocumentVersion("pool/red", 2, ME, ""),))])
        store.commit([PutDocument("pool/red", ())])

    assert "pool/red" not in loaded(directory).documents
