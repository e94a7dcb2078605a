"""What the watcher remembers in `watched.json`."""

from pathlib import Path

import pytest
import trio
from asking import FakeNode
from playing import FakeEngine
from support.watching import AT_ONCE, LONG, C, D, held, started, watching
from trio.testing import MockClock


@pytest.mark.parametrize(
    "content",
    [
        b"",
        b"{",
        b"\xff",
        b"[]",
        b'{"version": 2, "seen": {}}',
        b'{"version": 1, "seen": {"e": ["web"]}}',
        b'{"version": 1, "seen": {"e": [[]]}}',
        b'{"version": 1, "seen": {"e": {}}}',
        b"[" * 100_000,
    ],
)
async def test_a_damaged_memory_is_named_and_releases_nothing(
    clock: MockClock,
    engine: FakeEngine,
    book: FakeNode,
    tmp_path: Path,
    caplog: pytest.LogCaptureFixture,
    content: bytes,
) -> None:
    async with watching(book, engine) as watcher:
        await started(engine, watcher)
        await started(engine, watcher, D)

    (tmp_path / "watched.json").write_bytes(content)
    del engine.states[C]
    async with watching(book, engine) as watcher:
        await trio.sleep(LONG)
        await engine.happen(D, "destroy")
        await trio.sleep(AT_ONCE)

    assert held(book) == {C}
    assert f"{tmp_path}/watched.json is not used" in caplog.text


async def test_the_memory_is_no_larger_than_what_has_leases(
    clock: MockClock, engine: FakeEngine, book: FakeNode, tmp_path: Path
) -> None:
    engine.states[D] = "running"  # has no lease
    async with watching(book, engine) as watcher:
        for number in range(20):
            container = f"{number:064x}"
            await started(engine, watcher, container)
            await engine.happen(container, "destroy")
        await started(engine, watcher)

    assert (tmp_path / "watched.json").read_text() == (
        f'{{"version": 1, "seen": {{"{engine.path} /var/lib/docker": ["{C}"]}}}}'
    )


async def test_a_container_whose_lease_somebody_released_is_forgotten(
    clock: MockClock, engine: FakeEngine, book: FakeNode, tmp_path: Path
) -> None:
    async with watching(book, engine) as watcher:
        await started(engine, watcher)
        await started(engine, watcher, D)
        book.leases = {number: lease for number, lease in book.leases.items() if lease.id == D}
        await trio.sleep(LONG)

    remembered = (tmp_path / "watched.json").read_text()
    assert D in remembered
    assert C not in remembered


async def test_a_memory_that_cannot_be_written_is_named_and_written_later(
    clock: MockClock, engine: FakeEngine, book: FakeNode, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with watching(book, engine) as watcher:
        (tmp_path / "watched.json").mkdir()
        await started(engine, watcher)
        with trio.fail_after(LONG):
            while "cannot write" not in caplog.text:
                await trio.sleep(1)
            (tmp_path / "watched.json").rmdir()
            while not (tmp_path / "watched.json").exists():
                await trio.sleep(1)

        assert C in (tmp_path / "watched.json").read_text()
    assert f"cannot write {tmp_path}/watched.json: Is a directory" in caplog.text
