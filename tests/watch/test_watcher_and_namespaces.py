"""The watcher keeps a lease while one of its addresses is still in a namespace (docs/watcher.md)."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio
from asking import FakeNode
from msgspec.structs import replace
from playing import FakeEngine
from test_watcher import LONG, C, held, started, watching
from trio.testing import MockClock

from ringipam.model.address import address_text


@pytest.mark.parametrize(("is_block", "user"), [(False, "veth"), (True, "veth"), (True, "process")])
async def test_the_lease_of_a_removed_container_stays_until_its_address_is_gone(
    clock: MockClock,
    engine: FakeEngine,
    book: FakeNode,
    processes: Path,
    monkeypatch: pytest.MonkeyPatch,
    is_block: bool,
    user: str,
) -> None:
    behind: set[int] = set()
    monkeypatch.setattr("ringipam.runtimes.leases.addresses_behind_veths", behind.copy)
    async with watching(book, engine) as watcher:
        await started(engine, watcher)
        ((key, lease),) = book.leases.items()
        if is_block:
            book.leases[key] = lease = replace(lease, class_="block", address=lease.subnet.network_address)
        address = lease.span.end - 1
        (shown := processes / "4514/net/fib_trie").parent.mkdir(parents=True)
        shown.write_text(f"     |-- {address_text(address)}\n        /32 host LOCAL\n" if user == "process" else "")
        behind.update([address] if user == "veth" else [])

        await engine.happen(C, "destroy", None)
        await trio.sleep(LONG)
        before = held(book)
        shown.unlink()
        behind.clear()
        await trio.sleep(LONG)

    assert before == {C}
    assert held(book) == set()
