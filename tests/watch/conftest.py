"""Fixtures for the watcher's rules: an engine, leases in memory, and a clock that jumps."""

import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import trio.testing

sys.path.insert(0, str(Path(__file__).parent.parent / "server"))

from asking import FakeNode
from playing import FakeEngine

from ringipam.runtimes import engine as engine_module


@pytest.fixture(autouse=True)
def processes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Replaces /proc, as the containers of other tests have the same addresses."""
    monkeypatch.setattr(engine_module, "PROC", tmp_path / "proc")
    monkeypatch.setattr("ringipam.runtimes.leases.addresses_behind_veths", set)
    return tmp_path / "proc"


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> trio.testing.MockClock:
    """A clock that jumps ahead when no task has anything to do. It would not wait for threads, so there are none.

    Each test must request it itself, as pytest-trio looks for a clock only among a test's own arguments.
    """

    async def at_once(function, *arguments, **_):
        await trio.lowlevel.checkpoint()
        return function(*arguments)

    monkeypatch.setattr(trio.to_thread, "run_sync", at_once)
    return trio.testing.MockClock(autojump_threshold=0.01)


@pytest.fixture
def book() -> FakeNode:
    return FakeNode()


@pytest.fixture
async def engine(tmp_path: Path, clock: trio.testing.MockClock) -> AsyncIterator[FakeEngine]:
    player = FakeEngine(tmp_path / "engine.sock")
    async with player.playing():
        yield player
