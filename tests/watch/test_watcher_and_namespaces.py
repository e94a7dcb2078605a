"""The watcher keeps a lease while one of its addresses is still in a namespace (docs/watcher.md)."""

from pathlib import Path
from unittest.mock import patch

import pytest
import trio
from asking import FakeNode
from msgspec.structs import replace
from playing import FakeEngine
from support.watching import LONG, C, D, allocate, held, started, watching
from trio.testing import MockClock

from ringipam.api.leases import AllocateBlock, ClaimAddress, Leased
from ringipam.errors import InUseError
from ringipam.model.address import address_text
from ringipam.runtimes.watch.watcher import open_watcher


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


def put_into_a_process(book: FakeNode, processes: Path) -> None:
    (shown := processes / "4514/net/fib_trie").parent.mkdir(parents=True)
    shown.write_text("".join(f"     |-- {one.address}\n        /32 host LOCAL\n" for one in book.leases.values()))


@pytest.mark.parametrize("holder", [C, C[:12]])
async def test_without_events_a_stopped_container_is_refused_the_address_that_its_sidecar_has(
    clock: MockClock, engine: FakeEngine, book: FakeNode, processes: Path, holder: str
) -> None:
    engine.instead["/events"] = (200, b"")
    async with watching(book, engine) as watcher:
        engine.states[C] = "running"
        await allocate(watcher, holder)
        put_into_a_process(book, processes)
        await allocate(watcher, holder)  # it is running
        engine.states[C] = "exited"

        with pytest.raises(InUseError, match="stop its sidecars"):
            await allocate(watcher, holder)


async def test_while_an_engine_is_down_only_its_own_containers_are_refused_an_address_in_use(
    clock: MockClock, engine: FakeEngine, book: FakeNode, processes: Path
) -> None:
    async with watching(book, engine) as watcher:
        await started(engine, watcher)
        await allocate(watcher, D)
    put_into_a_process(book, processes)
    engine.instead = dict.fromkeys(["/info", f"/containers/{C}/json", f"/containers/{D}/json"], (503, b""))

    async with open_watcher(book, [engine.path], engine.path.parent) as watcher:
        await allocate(watcher, D)
        with pytest.raises(InUseError, match="when that engine answers"):
            await allocate(watcher, C)


async def test_a_claim_that_is_refused_for_a_sidecar_does_not_reach_the_node(
    clock: MockClock, engine: FakeEngine, book: FakeNode, processes: Path
) -> None:
    async with watching(book, engine) as watcher:
        await started(engine, watcher)
        put_into_a_process(book, processes)
        await engine.happen(C, "die", "exited")
        await trio.sleep(1)
        (lease,) = book.leases.values()
        claim = ClaimAddress(C, lease.at, lease.prefix_len, 1_000)

        with patch.object(book, "ask", wraps=book.ask) as asked, pytest.raises(InUseError):
            await watcher.ask(claim)

    assert claim not in [call.args[0] for call in asked.call_args_list]


async def test_a_socket_that_cannot_be_looked_at_fails_no_request(
    clock: MockClock, book: FakeNode, tmp_path: Path
) -> None:
    async with open_watcher(book, [tmp_path / ("x" * 300)], tmp_path) as watcher:
        await allocate(watcher, C)
        await allocate(watcher, C)

    assert held(book) == {C}


async def test_a_stopped_container_is_refused_the_block_that_its_sidecar_uses(
    clock: MockClock, engine: FakeEngine, book: FakeNode, processes: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def with_blocks(verb, ask=book.ask):
        return Leased(block, new=False) if isinstance(verb, AllocateBlock) else await ask(verb)

    behind: set[int] = set()
    monkeypatch.setattr("ringipam.runtimes.leases.addresses_behind_veths", behind.copy)
    monkeypatch.setattr(book, "ask", with_blocks)
    async with watching(book, engine) as watcher:
        await started(engine, watcher)
        ((key, lease),) = book.leases.items()
        book.leases[key] = block = replace(lease, class_="block", address=lease.subnet.network_address)
        behind.add(block.at + 2)
        again = AllocateBlock(C, block.prefix_len, None, 5_000)
        await watcher.ask(again)  # it is running

        await engine.happen(C, "die", "exited")
        await trio.sleep(LONG)
        with pytest.raises(InUseError, match="stop its sidecars"):
            await watcher.ask(again)
        behind.clear()
        await watcher.ask(again)
