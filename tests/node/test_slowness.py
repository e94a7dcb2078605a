"""A slow disk is reported while a commit waits, and for a minute after that. A daemon without CPU blames no disk."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
import trio
from trio.testing import MockClock

from ringipam.node.slowness import REMEMBERED_S, Slowness


@pytest.fixture(autouse=True)
def idle_process(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ringipam.node.slowness.process_time", lambda: 0.0)


@asynccontextmanager
async def watched() -> AsyncIterator[tuple[Slowness, list[str]]]:
    slowness = Slowness()
    logged: list[str] = []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(slowness.watch, logged.append)
        yield slowness, logged
        nursery.cancel_scope.cancel()


async def commit(slowness: Slowness, seconds: float) -> None:
    slowness.begin()
    await trio.sleep(seconds)
    slowness.end()


async def test_the_longest_slow_commit_of_the_last_minute_is_reported(autojump_clock: MockClock) -> None:
    seen = []
    async with watched() as (slowness, logged):
        for commit_s in (0.5, 4, 2):
            await commit(slowness, commit_s)
            seen.append(slowness.slow_commit_s)
        for wait_s in (REMEMBERED_S - 1, 2):
            await trio.sleep(wait_s)
            seen.append(slowness.slow_commit_s)

    assert seen == [0, 4, 4, 2, 0]
    assert [text.partition(":")[0] for text in logged] == ["the disk is slow"]


async def test_a_commit_that_never_ends_is_logged(autojump_clock: MockClock) -> None:
    async with watched() as (slowness, logged):
        slowness.begin()
        await trio.sleep(2)

    assert logged[0].startswith("the disk is slow")


async def test_a_daemon_that_is_paused_in_a_commit_blames_no_disk(autojump_clock: MockClock) -> None:
    async with watched() as (slowness, logged):
        slowness.begin()
        for _ in range(5):
            autojump_clock.jump(1.5)
            await trio.sleep(0.01)
        slowness.end()

        assert (slowness.slow_commit_s, slowness.warnings(), logged) == (0, [], [])


async def test_a_daemon_that_computes_during_a_commit_blames_no_disk(
    monkeypatch: pytest.MonkeyPatch, autojump_clock: MockClock
) -> None:
    monkeypatch.setattr("ringipam.node.slowness.process_time", trio.current_time)
    async with watched() as (slowness, logged):
        await commit(slowness, 4)

        assert (slowness.warnings(), logged) == ([], [])


async def test_after_a_stall_of_the_loop_only_the_next_slow_commit_blames_the_disk(autojump_clock: MockClock) -> None:
    async with watched() as (slowness, logged):
        slowness.note_blocking(1.5)
        await trio.sleep(1)
        assert (slowness.slow_commit_s, slowness.warnings()) == (1.5, logged)

        await commit(slowness, 2)

    assert [text.partition(":")[0] for text in logged] == ["the daemon stood still for 1.5 s", "the disk is slow"]
